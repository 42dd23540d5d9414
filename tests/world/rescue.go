package world

import (
	"context"
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
)

// rescueTimeout bounds a rescue, as `sheep cluster rescue` does.
const rescueTimeout = 2 * time.Minute

// Rescue is `sheep cluster rescue -f` on the machine. It returns when the node is in service in the
// rescued cluster. The survivors restart meanwhile, so Machine.Node and Machine.Gateway change.
func (m *Machine) Rescue() (rescue.Preview, error) {
	ctx, cancel := context.WithTimeout(m.w.Ctx, rescueTimeout)
	defer cancel()
	p, err := m.Admin().RescuePreview(ctx)
	if err == nil {
		err = m.Admin().Rescue(ctx, p)
	}
	if err == nil {
		err = m.Admin().AwaitRescue(ctx, p.Cluster)
	}
	return p, err
}

// Superseded reports whether the machine's node runs and waits for Rejoin.
func (m *Machine) Superseded() bool {
	n := m.Node()
	return n != nil && n.RescuePending().Successor != nil && n.Err() == nil
}

// Rejoin is `sheep cluster rescue --join -f` on the machine. It returns when the node serves.
func (m *Machine) Rejoin() error {
	ctx, cancel := context.WithTimeout(m.w.Ctx, rescueTimeout)
	defer cancel()
	n := m.Node()
	if n == nil {
		return errors.New("no daemon runs on " + m.Host)
	}
	if err := m.Admin().RescueJoin(ctx); err != nil {
		return err
	}
	return m.Admin().AwaitRescue(ctx, n.Cluster())
}

// UndoRescue is `sheep cluster rescue --undo -f` on the machine. It returns when the node serves in
// the old cluster. From then on World.Map is that cluster's, so call it for all rescued machines.
func (m *Machine) UndoRescue() (rescue.Undo, error) {
	ctx, cancel := context.WithTimeout(m.w.Ctx, rescueTimeout)
	defer cancel()
	u, err := m.Admin().RescueUndo(ctx)
	if err == nil {
		m.leadWorld()
	}
	return u, err
}

// leadWorld has World.Map go by this machine's map, although a higher index was seen before.
func (m *Machine) leadWorld() {
	now := m.Node().Map()
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	m.w.newest = now
}

package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

const (
	livePeriod = 100 * time.Millisecond
	// refusalMax is how long a refusal lasts when it is final. It also counts as one if the node
	// meets another cluster alone.
	refusalMax = 3 * time.Second
	// registerTimeout is how long a registration waits for its outcome before live looks at
	// everything again.
	registerTimeout = 10 * time.Second
)

// live walks through the node's life: admission, registration, a new incarnation when this one has
// ended.
func (j *joiner) live() {
	var refusedSince time.Time
	t := beat.NewTicker(livePeriod)
	for {
		err := j.liveOnce(&refusedSince)
		if j.record.lacks(err, j.dir.path, j.log) || vfs.Shortage(err) {
			wait.Sleep(j.life.ctx, recordPause)
			continue
		}
		if err != nil && j.life.ctx.Err() == nil {
			j.service.fail(err)
			return
		}
		if j.Self().Node == state.NoNode || j.registering != nil {
			t.Rouse()
		}
		select {
		case <-t.C:
			t.Next()
		case <-j.wake:
		case <-j.life.ctx.Done():
			return
		}
	}
}

// liveOnce takes the next step; an error is final.
func (j *joiner) liveOnce(refusedSince *time.Time) error {
	if j.leaving.Load() {
		return nil
	}
	if j.Cluster() == "" {
		j.meetCluster()
	}
	if j.levels.stale.Swap(false) {
		j.levels.note(j.gossip.Met())
	}
	if j.Cluster() == "" {
		return nil
	}
	if j.Self().Node == state.NoNode {
		replacing := j.dir.get().Replacing
		if !replacing {
			j.preparing.Store(true)
			err := j.stores.open(j.Cluster())
			if j.preparing.Store(false); err != nil {
				return err
			}
		}
		if final := j.admission(refusedSince); final != nil {
			return final
		}
		if uuid, _ := j.cons.Leader(); uuid == "" || j.cons.Fetching() {
			return nil
		}
		if served, err := j.levelServed(); !served {
			return err
		}
		if replacing {
			return j.replaceOld()
		}
		return j.register()
	}
	if j.registering != nil { // perhaps it is agreed: the map's word on this node is of no use yet
		return j.register()
	}
	self, m := j.Self(), j.Map()
	me, farewell := m.Node(self.Node), j.farewell.Load()
	switch {
	case me == nil || m.Index == 0:
	case m.Outdated(): // an older program has formatted the cluster
		return state.ErrOutdated
	case me.Removed:
		return fmt.Errorf("this node (%d) was removed from the cluster: %s", me.ID, state.AfterRemoval)
	case me.Inc != self.Inc && !j.knows(me.Inc):
		return fmt.Errorf("node %d was started on a copy of this directory, so this node stops", me.ID)
	case me.Inc == self.Inc && farewell != nil && farewell.of == self:
		if j.sayFarewell(farewell); j.Map().Intact(self) {
			return nil
		}
		return j.register()
	case me.Inc == self.Inc && me.Ended:
		j.log.Warn("this node's lease expired; rejoining with a new incarnation", "node", me.ID, "incarnation", fmt.Sprintf("%x", self.Inc),
			"next", "check this node's network and load")
		j.expiries.note(self.Inc)
		j.service.holder.Drop()
		return j.register()
	}
	j.noteLevel(m)
	j.tellStoresLevel()
	return j.noteFormatted(m)
}

// noteFormatted makes it durable that the directory's cluster is formatted, and whether it has
// other nodes.
func (j *joiner) noteFormatted(m *state.Map) error {
	alone := len(j.cons.Servers()) == 1
	if id := j.dir.get(); !m.Formatted() || id.Formatted && id.Alone == alone {
		return nil
	}
	return j.dir.change(func(id *identity) { id.Formatted, id.Alone = true, alone })
}

// registration is one that has no outcome yet.
type registration struct {
	id  string // of the command: the same for every try, so that a repeat is harmless
	cmd state.Register
}

// register makes a new incarnation durable on every disk, then known to the cluster (R5, store rule
// 21), and begins to ask for its lease. If the cluster gives no answer, the caller tries again.
func (j *joiner) register() error {
	if j.registering == nil {
		r, err := j.newRegistration()
		if err != nil {
			return err
		}
		j.registering = r
	}
	r := j.registering
	ctx, cancel := context.WithTimeout(j.life.ctx, registerTimeout)
	defer cancel()
	res, err := j.Propose(ctx, &state.Command{ID: r.id, Time: time.Now(), Register: &r.cmd})
	switch {
	case err != nil:
		j.log.Info("waiting for the cluster", "err", err)
		return nil
	case res.Code == state.Busy: // the former incarnation may have a lease
		r.id = consensus.NewID()
		return nil
	case res.Code == state.Stale: // this incarnation ended before it began: another
		j.registering = nil
		return nil
	case res.Code != state.OK:
		return fmt.Errorf("the cluster refuses this node: %w", errors.New(res.Error))
	}
	// Before it serves: if it then loses raft's log, it must know that it was a member.
	if err := j.noteFormatted(j.Map()); err != nil {
		return err
	}
	j.registering = nil
	if err := j.checkWriteCount(res.Node); err != nil {
		return err
	}
	// Before the first write of this incarnation: no image from before it contains this point.
	j.rescuer.applied.save(j.Map())
	j.outdateSeconds()
	j.registered(state.Member{Node: res.Node, Inc: r.cmd.Inc})
	return nil
}

func (j *joiner) newRegistration() (*registration, error) {
	known := j.dir.get()
	inc, err := j.stores.newIncarnation()
	if err != nil {
		return nil, err
	}
	r := state.Register{UUID: known.UUID, Addr: j.addr, Gossip: j.cfg.gossipAddr(), NBD: j.cfg.NBD, Zone: j.cfg.Zone, VNodes: j.cfg.VNodes,
		Disk: j.stores.bytes(), Disks: registered(j.stores.disks()), Inc: inc, Boot: j.cfg.BootID, History: known.Incarnations}
	if vnodes := j.vnodes.Load(); vnodes != 0 {
		r.VNodes = int(vnodes)
	}
	if k := len(known.Incarnations); k > 0 {
		r.PrevInc = known.Incarnations[k-1]
	}
	if k := len(known.Former); k > 0 {
		r.Replaces = known.Former[k-1]
	}
	if known.Formatted {
		r.Cluster = known.Cluster
	}
	if id := j.dir.get(); id.Format >= state.OldestLevel { // an unformatted cluster lacks these fields
		r.Kept, r.Diverged = id.kept(), j.rescuer.file.Load().Diverged
	}
	return &registration{id: consensus.NewID(), cmd: r}, nil
}

// registered has the node be m. It serves as soon as it has a lease.
func (j *joiner) registered(m state.Member) {
	j.log.Info("registered", "node", m.Node, "incarnation", fmt.Sprintf("%x", m.Inc))
	j.warnOfFormer(m.Node)
	j.self.Store(&m)
	j.service.holder.Begin(m)
	j.service.use(j.Map())
	j.gossip.Update(j.meta(j.Cluster()))
}

// warnOfFormer warns if another node had this one's address. If it ran on this machine, its first
// directory is not there.
func (j *joiner) warnOfFormer(self state.NodeID) {
	if len(j.dir.get().Incarnations) > 1 {
		return
	}
	for _, o := range j.Map().Nodes {
		if o.ID != self && !o.Removed && !o.Up && o.Addr == j.addr {
			j.log.Warn("this node is new, and another one had its address. "+health.ForNewAtOld, "this", self, "other", o.ID, "directory", j.dir.path,
				"next", "see `sheep node list`")
		}
	}
}

// noteAgain is the pause before a failure to note the cluster's level is followed by another try.
const noteAgain = 10 * time.Second

// noteLevel makes it durable that the cluster is at a level, so that an older program does not
// start on this directory. Only live calls it.
func (j *joiner) noteLevel(m *state.Map) {
	if m.Level() <= j.dir.get().Format || time.Since(j.levels.tried) < noteAgain {
		return
	}
	j.levels.tried = time.Now()
	if err := j.dir.change(func(id *identity) { id.Format = m.Level() }); err != nil {
		j.log.Warn("cannot save the cluster's level", "level", m.Level(), "err", err,
			"next", "check the drive of the node's first directory")
	}
}

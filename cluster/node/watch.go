package node

import (
	"errors"
	"fmt"
	"sync"
	"time"
	"weak"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// startWatch begins to send the map, and then the commands that change it. The meta is a
// wire.Watch.
func (k *control) startWatch(c *wire.Conn, f *wire.Frame, b *wire.Batch, watch func(*wire.Conn, watchRequest) error) {
	if f.Flags&wire.FlagAwait != 0 {
		k.disks.await(c, f.Meta)
		return
	}
	var theirs wire.Watch
	var scope *state.Scope
	err := theirs.Parse(f.Meta)
	if err == nil && f.Flags&wire.FlagScope != 0 {
		scope = new(state.Scope)
		*scope, err = wire.ParseScope(f.Data)
	}
	if err != nil {
		reply(c, f.Header, wire.StatusInvalid, []byte(err.Error()), b)
		return
	}
	from, m := theirs.History.Index, k.n.Map()
	switch {
	case state.RescueFrom(m.Rescues, theirs.Cluster) != nil, theirs.Cluster == m.Cluster && m.History().Conflicts(theirs.History):
		from = 0 // the client decides by the whole map whether it may continue
	case state.Related(theirs.Cluster, m.Cluster):
		reply(c, f.Header, wire.StatusInvalid, fmt.Appendf(nil, "node %s is on the other side of a rescue; if that was undone, restart this program", k.n.addr), b)
		return
	case theirs.Cluster != "" && theirs.Cluster != m.Cluster:
		reply(c, f.Header, wire.StatusInvalid, fmt.Appendf(nil, "node %s belongs to cluster %q, not to %q", k.n.addr, m.Cluster, theirs.Cluster), b)
		return
	}
	if k.n.Outdated() {
		reply(c, f.Header, wire.StatusBusy, []byte(state.ErrOutdated.Error()), b)
		return
	}
	err = k.n.service.outdated()
	if err == nil && theirs.Cluster == m.Cluster && !k.n.Leased() && !m.History().Contains(theirs.History) {
		// It may be forked. Only a node in service may make a client give up its history.
		err = fmt.Errorf("node %s has no lease, and lacks this client's cluster map", k.n.addr)
	}
	if err != nil {
		status := wire.StatusBusy
		if k.n.RescuePending().Successor != nil { // its clients need not wait for it
			status = wire.StatusGone
		}
		reply(c, f.Header, status, []byte(err.Error()), b)
		return
	}
	level := f.Level()
	if err := k.n.Map().CheckProgram("this client", level); err != nil {
		reply(c, f.Header, wire.StatusInvalid, []byte(err.Error()), b)
		return
	}
	if !k.watchers.take(c.Account()) {
		reply(c, f.Header, wire.StatusBusy, fmt.Appendf(nil, "%d clients already watch the cluster map through this node, which is the limit for one user", watchersMax), b)
		return
	}
	h := f.Header
	if !k.n.life.spawn(func() {
		defer k.watchers.give(c.Account())
		defer k.n.levels.watching(c, level, scope)()
		if err := watch(c, watchRequest{from, scope}); err != nil {
			reply(c, h, wire.StatusInvalid, []byte(err.Error()), nil)
		}
	}) {
		k.watchers.give(c.Account())
	}
}

// watch sends the commands that the watcher lacks, or the whole map if the history does not have
// them all. What waits for a watcher waits in its connection alone. A connection that takes nothing
// is ended (package wire). An error is for the watcher, which gets nothing more.
func (k *control) watch(c *wire.Conn, r watchRequest) error {
	switch scoped, err := r.byScope(k.n.Map()); {
	case err != nil:
		return err
	case scoped:
		return k.watchDisks(c, *r.scope, func(*state.Map) (*state.User, error) { return nil, nil })
	}
	return k.watchWhile(c, r, func() bool { return true })
}

var (
	errTwoWatches = errors.New("a connection carries only one watch")
	errOutgrown   = errors.New("the cluster was formatted: watch again, for a disk's view")
)

// watchWhile is watch for as long as the watcher has the right.
func (k *control) watchWhile(c *wire.Conn, r watchRequest, allowed func() bool) error {
	at := r.at
	sub := k.n.cons.Subscribe()
	defer sub.Cancel()
	first := at == 0
	for {
		list, ok := k.n.cons.Since(at)
		if !allowed() {
			return errRightsChanged
		}
		if r.outgrown(k.n.Map()) {
			return errOutgrown
		}
		if first || !ok {
			m, err := k.encoded.since(k.n.cons)
			if err != nil {
				c.Close(err)
				return nil
			}
			m.Send(c)
			at, first = m.Index, false
		} else {
			for _, cmd := range list {
				c.Send(&wire.Header{Kind: wire.KindCommand}, wire.AppendCommand(nil, cmd.Index, cmd.Encoded), nil, nil)
				at = cmd.Index
			}
		}
		c.Flush()
		if !k.nextLook(c, sub.C) {
			return nil
		}
	}
}

// nextLook waits for a new map, or for a second. It says whether the watcher's connection goes on.
func (k *control) nextLook(c *wire.Conn, changed <-chan struct{}) bool {
	select {
	case <-changed:
	case <-beat.After(time.Second):
	case <-c.Ended():
		return false
	case <-k.n.life.ctx.Done():
		c.Close(errStopping)
		return false
	}
	err := k.n.service.outdated()
	if err != nil {
		c.Close(err)
	}
	return err == nil
}

// encodedMap keeps the last map that was encoded, as long as it is being sent to a watcher. After a
// restart of the cluster all watchers come at once, and it takes seconds to encode a map of a
// million VDIs.
type encodedMap struct {
	mu   sync.Mutex // held while one is encoded, which others wait for
	last weak.Pointer[wire.EncodedMap]
}

// since returns a map that is at least as new as the node's own is now. So it has everything that
// the watcher heard from this node before, such as that a snapshot was taken.
func (e *encodedMap) since(cons *consensus.Consensus) (*wire.EncodedMap, error) {
	asked := cons.Map().Index
	e.mu.Lock()
	defer e.mu.Unlock()
	if m := e.last.Value(); m != nil && m.Index >= asked {
		return m, nil
	}
	m, err := wire.EncodeMap(cons.Map())
	if err == nil {
		e.last = weak.Make(m)
	}
	return m, err
}

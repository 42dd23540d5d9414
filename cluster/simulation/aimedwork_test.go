package simulation

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// What the clients of TestAimedFaults do, and what is compared after each episode.

// An aimed volume has its registers in the first blocks of a few objects.
const aimedObjects, aimedBlocks = 4, 12

func aimedRegisters() (list []register) {
	for i := range uint64(aimedObjects * aimedBlocks) {
		list = append(list, register{off: i/aimedBlocks*objectBytes + i%aimedBlocks*blockBytes, len: blockBytes})
	}
	return list
}

// living are the sessions of a volume that can make requests.
func living(v *volume) []*session {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(v.sessions), func(s *session) bool { return s.over.Load() || s.p.dead.Load() })
}

func (a *aimer) attached() bool { return len(living(a.volume)) == int(a.volume.users.Load()) }

// attend takes the volume from a client that was killed, so that the next one need not wait.
func (a *aimer) attend() {
	if a.volume.shared || a.attached() || a.w.Now()-a.unlockedAt < time.Second || len(a.w.Map().Sessions) == 0 {
		return
	}
	a.unlockedAt = a.w.Now()
	a.w.wg.Go(a.w.slots[0].unlock)
}

// request begins one on the registers from first to before last, if a client has the volume. The
// channel is closed when it has ended.
func (a *aimer) request(v *volume, kind wire.Kind, first, last int) <-chan struct{} {
	done, sessions := make(chan struct{}), living(v)
	if len(sessions) == 0 {
		close(done)
		return done
	}
	s := sessions[a.below(len(sessions))]
	a.w.wg.Go(func() {
		defer close(done)
		s.do(kind, first, last, false, false)
	})
	return done
}

// change begins to change one register, or rarely all those of an object.
func (a *aimer) change() <-chan struct{} {
	i := a.r.IntN(len(a.volume.regs))
	switch k := a.r.IntN(20); k {
	case 0:
		first := i / aimedBlocks * aimedBlocks
		return a.request(a.volume, wire.KindTrim, first, first+aimedBlocks)
	case 1:
		return a.request(a.volume, wire.KindZero, i, i+1)
	}
	return a.request(a.volume, wire.KindWrite, i, i+1)
}

// changes makes up to n, and waits a moment for each.
func (a *aimer) changes(n int) {
	for range a.r.IntN(n + 1) {
		within(10*time.Millisecond, a.change())
	}
}

// trickle writes a few blocks beside a protocol that has just begun.
func (a *aimer) trickle() {
	for range a.below(8) {
		time.Sleep(time.Duration(a.below(2000)) * time.Microsecond << a.below(8))
		i := a.below(len(a.volume.regs))
		a.request(a.volume, wire.KindWrite, i, i+1)
	}
}

// order has an administrator give a command while a client writes. done reports that it has ended.
func (a *aimer) order(command func()) (done func() bool) {
	var ended atomic.Bool
	a.admins.Go(a.trickle)
	a.admins.Go(func() {
		command()
		ended.Store(true)
	})
	return ended.Load
}

// within reports whether done is closed in time.
func within(limit time.Duration, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

// finish waits for a request in a cluster that is well.
func (a *aimer) finish(what string, done <-chan struct{}) bool {
	if within(healTime, done) {
		return true
	}
	a.w.Dump()
	a.w.t.Errorf("%s is not answered, although nothing is wrong", what)
	return false
}

// fill writes all registers of a volume, and flushes them.
func (a *aimer) fill(v *volume) {
	for first := 0; first < len(v.regs); first += aimedBlocks {
		a.finish("a write", a.request(v, wire.KindWrite, first, first+aimedBlocks))
	}
	a.flush(v)
}

func (a *aimer) flush(v *volume) (ok bool) {
	for _, s := range living(v) {
		done := make(chan struct{})
		a.w.wg.Go(func() { defer close(done); s.flush() })
		if !a.finish("a flush", done) {
			return false
		}
	}
	return true
}

// prepare gives the objects data, and often a further layer.
func (a *aimer) prepare() {
	if a.w.done.ops.Load() == 0 || a.r.IntN(3) == 0 {
		a.fill(a.volume)
	}
	if len(a.w.snapshots) < 2 && a.r.IntN(2) == 0 {
		a.snapshot()
	}
}

// snapshot takes one, reads it, and gives the next layer data.
func (a *aimer) snapshot() {
	a.w.takeSnapshot(a.volume)
	a.holdSnapshots()
	if a.r.IntN(2) == 0 {
		a.fill(a.volume)
	} else { // a merge has blocks to move then
		a.changes(tailMax)
		a.flush(a.volume)
	}
}

func (a *aimer) holdSnapshots() {
	for _, s := range a.w.snapshots {
		if !a.w.hold(s, healTime) {
			a.w.t.Errorf("snapshot %s cannot be read", s.tag)
		}
	}
}

// junk makes a VDI with data, and returns the command that deletes it.
func (a *aimer) junk() *state.Command {
	name := a.w.name("junk", a.w.seq.Add(1))
	if v := a.w.create(name, false); v != nil {
		a.w.useVolume(v)
		a.w.until(healTime, name+" has a client", func() bool { return len(living(v)) > 0 })
		a.fill(v)
		v.close()
		a.w.idle(v, time.Second)
	}
	return &state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Force: true, Purge: true}}
}

// message is the world's Intercept.
func (a *aimer) message(m *world.Message) world.Fate {
	if deaf := a.deaf.Load(); deaf != nil && m.Kind == wire.KindAppend && !m.Answer && slices.Contains(*deaf, m.To) {
		return world.Lost
	}
	if a.trap.Load() != nil {
		s := &sign{host: m.From, peer: m.To, message: m}
		if m.Answer || m.Kind == wire.KindAcks {
			s.host, s.peer = m.To, m.From
		}
		if t := a.offer(s); t != nil && t.loses {
			return world.Breaks
		}
	}
	switch {
	case m.Answer:
	case m.Kind == wire.KindRenew && a.slowLeases.Load():
		return world.Fate(150 * time.Millisecond)
	case m.Kind == wire.KindCopyData && a.isAhead(m):
		return a.meddle(m, 500*time.Millisecond) // the client may still be looking for the primary
	case m.Kind == wire.KindCopyData && a.meddles.Load() && a.percent(50):
		return a.meddle(m, 5*time.Millisecond)
	}
	return world.Arrives
}

// isAhead reports whether the object that is being copied is ahead of its source's log. That is
// rare, and the next write then lowers its version.
func (a *aimer) isAhead(m *world.Message) bool {
	key, _ := wire.EachCopyItem(m.Meta, func(wire.CopyItem) error { return nil })
	for _, x := range a.present() {
		if n := x.Node(); n != nil && x.Host == m.From {
			for _, st := range n.Stores() {
				if id := objstore.GroupID(m.Group); slices.Contains(st.Groups(), id) {
					return st.Group(id).VersionOf(objstore.Key(key)).LSN > st.Group(id).Last().LSN
				}
			}
		}
	}
	return false
}

// meddle overwrites and flushes a block that is on its way to a replica.
func (a *aimer) meddle(m *world.Message, delay time.Duration) world.Fate {
	var blocks []int
	key, _ := wire.EachCopyItem(m.Meta, func(it wire.CopyItem) error {
		blocks = append(blocks, int(it.Block))
		return nil
	})
	object := int(objstore.Key(key).Index())
	if len(blocks) == 0 || object >= aimedObjects || !a.served() {
		return world.Arrives
	}
	i := object*aimedBlocks + blocks[a.below(len(blocks))]%aimedBlocks
	written := a.request(a.volume, wire.KindWrite, i, i+1)
	a.w.wg.Go(func() {
		<-written
		a.request(a.volume, wire.KindFlush, 0, 0)
	})
	return world.Fate(delay)
}

// compare reads every register and snapshot, and compares all replicas, before anything is written
// again. The histories judge what was read.
func (a *aimer) compare() bool {
	w := a.w
	if !a.flush(a.volume) {
		return false
	}
	for first := 0; first < len(a.volume.regs); first += aimedBlocks {
		if !a.finish("a read", a.request(a.volume, wire.KindRead, first, first+aimedBlocks)) {
			return false
		}
	}
	a.holdSnapshots()
	w.equal()
	for _, g := range w.Map().Groups {
		if len(g.Disputed) > 0 {
			w.t.Errorf("group %d is disputed by %v, although no file was damaged", g.ID, g.Disputed)
		}
	}
	a.tell()
	return !w.t.Failed()
}

// tell adds the state of the volume's first group to the story.
func (a *aimer) tell() {
	g := a.group()
	var copies []string
	for _, m := range a.present() {
		if n := m.Node(); n != nil {
			if c, ok := n.Engine().Copy(g.ID, false); ok {
				copies = append(copies, fmt.Sprintf("%s at %v%s", m.Host, c.Last, map[bool]string{true: " (mixture)"}[c.Syncing]))
			}
		}
	}
	var set []string
	for _, m := range a.members(g) {
		set = append(set, m.Host)
	}
	a.w.event("  group %d has term %d and the set %v; resume %d of %d recovered %d; %s",
		g.ID, g.Term, set, g.RecoveredAt, g.Resumes, g.Recovered, strings.Join(copies, ", "))
}

// group is that of the volume's first object.
func (a *aimer) group() *state.Group {
	m := a.w.Map()
	return m.Group(m.GroupFor(m.Working(a.volume.name), 0))
}

package simulation

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// How TestAimedFaults sets each protocol of triggers_test.go going.

// tailMax bounds the writes that are answered and not flushed, and those that are not answered.
const tailMax = 20

// beginTakeover leaves the members of a group with logs of different lengths, and ends them all.
// Sometimes it ends only the primary.
func (a *aimer) beginTakeover(aim func()) func() bool {
	var deletion *state.Command
	if a.r.IntN(4) == 0 {
		deletion = a.junk()
	}
	members := a.members(a.group())
	a.writeTails(members)
	if deletion != nil || a.r.IntN(3) > 0 {
		a.writeUnanswered(members, deletion)
	}
	if a.r.IntN(3) == 0 {
		a.w.slots[0].killClient()
	}
	if a.r.IntN(8) == 0 {
		members = members[:1]
	}
	a.w.event("%d members end", len(members))
	var finishes []func()
	for _, m := range members {
		finishes = append(finishes, a.w.strike([]world.Way{world.Power, world.Vanish}[a.r.IntN(8)/7], m))
	}
	for _, finish := range finishes {
		finish()
	}
	a.deaf.Store(nil)
	down := a.stopped()
	for _, m := range down[min(a.r.IntN(2), max(0, len(down)-2)):] {
		a.start(m)
	}
	aim()
	began := a.group().Term
	return func() bool { return a.group().Term > began && a.served() }
}

// writeTails makes changes that are answered and not flushed. Each member's kernel writes its pages
// back at another moment, or never.
func (a *aimer) writeTails(members []*machine) {
	n, keeps := a.r.IntN(tailMax+1), make([]int, len(members))
	for i := range keeps {
		keeps[i] = a.r.IntN(n + 2)
	}
	for done := 1; done <= n; done++ {
		a.finish("a write", a.change())
		for i, m := range members {
			if keeps[i] == done {
				writeBack(m)
			}
		}
	}
}

// writeUnanswered has the primary number entries that reach only some members: changes, and those
// of the collector.
func (a *aimer) writeUnanswered(members []*machine, deletion *state.Command) {
	var deaf []string
	for _, m := range members[1:] {
		if a.r.IntN(4) > 0 {
			deaf = append(deaf, m.Host)
		}
	}
	a.deaf.Store(&deaf)
	switch {
	case deletion != nil:
		a.w.must(deletion)
		time.Sleep(time.Second)
	case len(a.w.snapshots) > 0 && a.r.IntN(3) == 0:
		a.w.deleteSnapshot(a.r.IntN(len(a.w.snapshots)), true)
		time.Sleep(time.Second)
	}
	for range a.r.IntN(tailMax+1) * min(1, a.r.IntN(5)) {
		a.change()
	}
	time.Sleep(10 * time.Millisecond)
	if a.r.IntN(4) > 0 {
		writeBack(members[0])
	}
}

func writeBack(m *machine) {
	if n := m.Node(); n != nil {
		for _, st := range n.Stores() {
			st.SyncWait()
		}
	}
}

// wholeAfter is over when the cluster has been whole for a moment, which lets its last step come.
func (a *aimer) wholeAfter(moment time.Duration, done func() bool) func() bool {
	since := a.w.Now()
	return func() bool {
		if !done() || !a.w.WholeNow() {
			since = a.w.Now()
		}
		return a.w.Now()-since > moment
	}
}

func always() bool { return true }

// beginResync has a member miss changes and a deletion, and return.
func (a *aimer) beginResync(aim func()) func() bool {
	var deletion *state.Command
	if a.r.IntN(2) == 0 {
		deletion = a.junk()
	}
	members := a.members(a.group())
	m := members[a.r.IntN(len(members))]
	a.writeTails(members)
	a.w.event("%s is away", m.Host)
	a.w.end(way(a.r.IntN(2) == 0), m)
	within(5*time.Second, a.change())
	if deletion != nil {
		a.w.try(deletion)
		time.Sleep(time.Second)
	}
	a.changes(tailMax)
	a.start(m)
	aim()
	return a.wholeAfter(0, always)
}

// drain begins to move everything off a node. The end of the episode takes that back.
func (a *aimer) drain(id state.NodeID, aim func()) func() bool {
	a.changes(tailMax)
	a.w.event("drain node %d", id)
	aim()
	a.admins.Go(func() { a.w.try(&state.Command{NodeOut: &state.NodeOut{Node: id, Out: true, Drain: true}}) })
	a.undo = append(a.undo, func() {
		a.admins.Wait()
		a.w.must(&state.Command{NodeOut: &state.NodeOut{Node: id}})
	})
	return a.wholeAfter(1500*time.Millisecond, func() bool { return a.w.Map().Node(id).Draining })
}

// storing is how many nodes may store data.
func (a *aimer) storing() (n int) {
	for _, x := range a.w.Map().Nodes {
		if x.VNodes > 0 {
			n++
		}
	}
	return n
}

func (a *aimer) beginNodeMove(aim func()) func() bool {
	set := a.group().InSync
	if a.storing() <= max(len(set), len(a.group().Holders)) {
		return nil
	}
	return a.drain(set[a.r.IntN(len(set))].Node, aim)
}

// beginRebuild replaces a holder of shards, which has died in half of the episodes.
func (a *aimer) beginRebuild(aim func()) func() bool {
	holders := a.group().Holders
	if len(holders) == 0 || a.storing() <= len(holders) {
		return nil
	}
	a.fill(a.volume)
	time.Sleep(2 * time.Second) // the blocks are encoded
	id := holders[a.r.IntN(len(holders))]
	for _, m := range a.present() {
		if m.Node().Self().Node == id && a.r.IntN(2) == 0 {
			a.w.end(world.Kill, m)
		}
	}
	return a.drain(id, aim)
}

// beginDriveMove removes a second drive that has a copy of the group.
func (a *aimer) beginDriveMove(aim func()) func() bool {
	id := objstore.GroupID(a.group().ID)
	members := slices.DeleteFunc(a.members(a.group()), func(m *machine) bool {
		stores := m.Node().Stores()
		return len(stores) < 2 || !stores[1].Holds(id)
	})
	if len(members) == 0 {
		return nil
	}
	m := members[a.r.IntN(len(members))]
	a.changes(tailMax)
	a.mover = m.Host
	a.removeDisk(m)
	aim()
	a.admins.Go(a.trickle)
	return a.wholeAfter(0, func() bool { n := m.Node(); return n != nil && len(n.Stores()) == 1 })
}

// beginTransfer gives the volume another number of copies, or another code.
func (a *aimer) beginTransfer(aim func()) func() bool {
	m := a.w.Map()
	cmd := &state.AlterCopy{Name: a.volume.name, Copies: a.w.copies}
	switch d := m.Working(a.volume.name); {
	case a.w.code.Encodes() && m.CodeOf(a.group().ID).Encodes():
		cmd.Code = &state.Coding{}
	case a.w.code.Encodes():
		cmd.Code = &a.w.code
	case m.Pool(d.Pool).Copies != a.w.copies:
	case a.storing() > a.w.copies:
		cmd.Copies++
	default:
		cmd.Copies--
	}
	a.changes(tailMax)
	aim()
	over := a.order(func() {
		_, err := a.w.try(&state.Command{AlterCopy: cmd})
		a.w.event("%d copies and the code %v for %s: %v", cmd.Copies, cmd.Code, cmd.Name, err)
	})
	return func() bool { return over() && len(a.w.Map().Transfers) == 0 }
}

func (a *aimer) beginMerge(aim func()) func() bool {
	if len(a.w.snapshots) == 0 {
		a.snapshot()
	}
	if len(a.w.snapshots) == 0 {
		return nil
	}
	a.flush(a.volume)
	i := a.r.IntN(len(a.w.snapshots))
	aim()
	over := a.order(func() { a.w.deleteSnapshot(i, true) })
	return func() bool {
		return over() && !slices.ContainsFunc(a.w.Map().VDIs, func(d *state.VDI) bool { return d.State == state.Deleted })
	}
}

func (a *aimer) beginSnapshot(aim func()) func() bool {
	a.writeTails(a.members(a.group()))
	aim()
	return a.order(func() { a.w.takeSnapshot(a.volume) })
}

// beginEncoding overwrites the volume, so that new stripes replace the old ones.
func (a *aimer) beginEncoding(aim func()) func() bool {
	a.fill(a.volume)
	aim()
	a.changes(2)
	return a.wholeAfter(2*time.Second, always)
}

// beginElection ends the leader while it has a command, or has a voter miss an election.
func (a *aimer) beginElection(aim func()) func() bool {
	leader := a.w.Leader()
	i := slices.IndexFunc(a.present(), func(m *machine) bool { return m.Machine == leader })
	if i < 0 {
		return nil
	}
	a.writeTails(a.members(a.group()))
	over := a.order(func() { a.w.takeSnapshot(a.volume) })
	a.w.pass(500 * time.Microsecond)
	if how := a.r.IntN(4); how < 2 {
		a.w.event("the leader %s ends", leader.Host)
		a.w.end(way(how == 0), a.present()[i])
	} else {
		a.missElection(a.present()[(i+1)%len(a.present())])
	}
	aim()
	return func() bool { return over() && a.w.Leader() != nil && a.served() }
}

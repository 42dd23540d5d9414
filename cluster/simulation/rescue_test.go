package simulation

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// rescuesMax bounds the rescues of one run, since each may bring new machines.
const rescuesMax = 2

// rescue destroys a majority of the voters and continues from the survivors, as an operator does.
// Before that, one survivor's raft log is mostly held back while the cluster changes its VDIs.
// aftermath_test.go has what must have survived.
func (d *driver) rescue() {
	w := d.w
	d.skip() // unless it comes to the destruction
	if w.copies < 2 || w.code.Encodes() && w.code.Parity < 2 || len(w.Map().Rescues) >= rescuesMax {
		return
	}
	if d.r.IntN(3) > 0 {
		w.upgrade(d.r) // which may fail among the other faults
	}
	if (w.code.Encodes() || d.r.IntN(3) > 0) && !d.wellAgain() {
		return
	}
	first := d.machine()
	if n := first.Node(); n != nil && n.IsLeader() { // whose log holds everybody back
		first = d.machine()
	}
	if _, serves := first.Serves(); !serves {
		return
	}
	release := func() {}
	// A survivor that has left a set would name stripes whose shards are deleted.
	if !w.code.Encodes() && d.r.IntN(5) > 0 {
		release = d.holdBack(first)
	}
	survivors, lost := d.divide(first)
	if len(lost) == 0 || w.code.Encodes() && !w.decodable(lost) {
		release()
		return
	}
	if d.skipped = false; w.code.Encodes() {
		w.seen.add("codes: a rescue")
	}
	w.done.faults.Add(3) // it takes as long as four others
	c := d.destroy(survivors, lost)
	if d.r.IntN(3) > 0 { // the entry that hangs is lost too
		w.event("%s ends", first.Host)
		time.AfterFunc(time.Millisecond, release)
		d.down(way(d.r.IntN(2) == 0), first)
		time.Sleep(2 * time.Millisecond)
	} else {
		release()
	}
	d.undoAll()
	w.withoutAdministrators(func() { d.recoverFrom(c) })
}

// holdBack lets a node's raft log hang for up to some seconds, in which administrators are busy.
// Mostly the hang begins before the freeze of a snapshot, so that new writes go to a layer that the
// node does not know, or before the deletion of one, whose layer is then merged.
func (d *driver) holdBack(m *machine) (release func()) {
	w, n := d.w, m.Node()
	hang := sync.OnceFunc(func() {
		w.event("the raft log of %s hangs behind index %d", m.Host, n.Map().Index)
		release = sync.OnceFunc(m.Log().Hang())
	})
	w.withoutAdministrators(func() {
		open := w.open()
		if len(open) == 0 {
			return
		}
		switch v, k := open[d.r.IntN(len(open))], d.r.IntN(5); {
		case k < 2:
			stop := whenClosing(n, hang)
			// Among other faults the hang can cost the quorum, and then the snapshot never ends.
			limit := time.AfterFunc(30*time.Second, func() { hang(); release() })
			w.takeSnapshot(v)
			limit.Stop()
			stop()
		case k < 4:
			w.takeSnapshot(v)
			w.pass(time.Second)
			if last := len(w.snapshots) - 1; last >= 0 && w.hold(w.snapshots[last], 5*time.Second) {
				hang()
				w.deleteSnapshot(last, true)
			}
		}
	})
	hang()
	w.busy.Store(true)
	w.pass([]time.Duration{time.Second, 2 * time.Second, 5 * time.Second}[d.r.IntN(3)])
	w.busy.Store(false)
	return release
}

// whenClosing calls f as soon as a node's map shows that a snapshot is being taken, unless stop is
// called before.
func whenClosing(n *daemon.Node, f func()) (stop func()) {
	sub, stopped := n.Subscribe(), make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		defer sub.Cancel()
		for !slices.ContainsFunc(n.Map().VDIs, func(v *state.VDI) bool { return v.State == state.Closing }) {
			select {
			case <-sub.C:
			case <-stopped:
				return
			}
		}
		f()
	})
	return func() { close(stopped); wg.Wait() }
}

// divide chooses survivors that have no majority, by any node's list of voters. No machine is lost
// if the first has a majority alone.
func (d *driver) divide(first *machine) (survivors, lost []*machine) {
	list := d.present()
	majority := func(of []*machine) bool {
		return slices.ContainsFunc(list, func(m *machine) bool {
			n := m.Node()
			if n == nil {
				return false
			}
			voters := n.Voters()
			voting := slices.DeleteFunc(slices.Clone(of), func(s *machine) bool { return !slices.Contains(voters, s.uuid) })
			return 2*len(voting) > len(voters)
		})
	}
	survivors = []*machine{first}
	if first.Node() == nil || majority(survivors) {
		return survivors, nil
	}
	for _, m := range list {
		if m == first {
			continue
		}
		known := first.Node().Map().NodeByUUID(m.uuid) != nil
		if known && (d.w.code.Encodes() || d.r.IntN(3) == 0) && !majority(append(slices.Clip(survivors), m)) {
			survivors = append(survivors, m)
		} else {
			lost = append(lost, m)
		}
	}
	return survivors, lost
}

// destroy ends the lost machines in one instant, with all that they had sent.
func (d *driver) destroy(survivors, lost []*machine) *disaster {
	w := d.w
	w.event("%s are destroyed at index %d, %s survive", hosts(lost), w.Map().Index, hosts(survivors))
	w.stranded.Store(true)
	c := &disaster{survivors: survivors, lost: lost, began: w.seq.Add(1)}
	for _, m := range survivors {
		if n := m.Node(); n != nil {
			c.known = max(c.known, n.Map().Index)
		}
	}
	w.mu.Lock()
	for _, m := range lost {
		m.gone = true
	}
	w.mu.Unlock()
	w.end(way(d.r.IntN(2) == 0), lost...)
	for _, m := range lost {
		m.Scrap()
		for _, s := range survivors {
			w.Net.Reset(m.Host, s.Host)
		}
	}
	return c
}

// recoverFrom follows the manual: rescue, force the groups without a survivor, and then let each
// lost node rejoin or replace it.
func (d *driver) recoverFrom(c *disaster) {
	w := d.w
	w.pass(3 * time.Second)
	if !w.rescueOn(c.survivors[d.r.IntN(len(c.survivors))], c) {
		w.abandoned = true
		return
	}
	returning := slices.Clone(c.lost)
	if k := d.r.IntN(3); k < 2 {
		returning = slices.DeleteFunc(returning, func(*machine) bool { return k == 0 || d.r.IntN(2) == 0 })
	}
	early := d.r.IntN(3) == 0
	if early {
		d.rejoin(returning)
	}
	// If only gateways are left, a force has no node to give the groups to.
	if !slices.ContainsFunc(w.Map().Nodes, func(n *state.Node) bool { return n.VNodes > 0 && !n.Out && !n.Draining && !n.Removed }) {
		m := w.addMachine("", 64)
		w.event("%s joins", m.Host)
		m.run()
	}
	if !w.resumeGroups(c) {
		w.abandoned = true
		return
	}
	w.reconcile(c)
	w.stranded.Store(false)
	w.reopenAll()
	if d.r.IntN(2) == 0 {
		w.must(&state.Command{Set: &state.Set{Key: "min-copies", Value: "1"}})
	}
	w.pass(2 * time.Second)
	if !early {
		d.rejoin(returning)
	}
	d.replaceLost()
}

// rescueOn gives the command on one survivor. It is refused until the leases have ended.
func (w *sim) rescueOn(m *machine, c *disaster) bool {
	var err error
	if !w.until(time.Minute, "the rescue succeeds", func() bool {
		c.last = w.Map()
		if _, err = m.Rescue(); err != nil {
			time.Sleep(500 * time.Millisecond)
		}
		return err == nil
	}) {
		w.t.Errorf("rescue on %s: %v", m.Host, err)
		return false
	}
	c.rescued, c.ended = m.Node().Map(), w.seq.Add(1)
	w.event("rescued on %s, from a log that ends at %d and is sure up to %d", m.Host, c.record().End.Index, c.record().Sure)
	return w.checkRescued(c)
}

// resumeGroups waits for the groups that have a survivor in sync, and forces the others.
func (w *sim) resumeGroups(c *disaster) bool {
	return w.until(healTime, "every group is served after the rescue", func() bool {
		m := w.Map()
		var force []state.GroupTerm
		for _, g := range m.Groups {
			if (g.Primary.Node == state.NoNode || g.Lost()) && len(c.inSync(c.rescued.Group(g.ID))) == 0 {
				force = append(force, state.GroupTerm{Group: g.ID, Term: g.Term})
			}
		}
		if len(force) > 0 {
			_, err := w.Try(time.Second, &state.Command{Force: &state.Force{Groups: force}})
			w.event("force %v: %v", force, err)
			w.seen.add("rescue: groups forced")
			w.forced.Store(true)
			time.Sleep(200 * time.Millisecond)
		}
		return !slices.ContainsFunc(m.Groups, func(g *state.Group) bool { return !w.serves(g) })
	})
}

// serves says that a group's primary has found a copy and takes requests.
func (w *sim) serves(g *state.Group) bool {
	return slices.ContainsFunc(w.Machines(), func(m *world.Machine) bool {
		n := m.Node()
		if n == nil || n.Self() != g.Primary {
			return false
		}
		c, ok := n.Engine().Copy(g.ID, false)
		return ok && c.Serves
	})
}

// rejoin starts lost nodes again, all at once or one by one. They must stop by themselves, and are
// then joined to the rescued cluster.
func (d *driver) rejoin(list []*machine) {
	w := d.w
	// The rescued cluster has no number for a node that joined in the lost history.
	list = slices.DeleteFunc(slices.Clone(list), func(m *machine) bool { return w.Map().NodeByUUID(m.uuid) == nil })
	start := func(m *machine) {
		w.mu.Lock()
		m.gone = false
		w.mu.Unlock()
		d.start(m)
	}
	if d.r.IntN(2) == 0 {
		for _, m := range list {
			start(m)
		}
	}
	for _, m := range list {
		start(m)
		if !w.until(time.Minute, m.Host+" knows that it is superseded", m.Superseded) {
			continue
		}
		w.pass(500 * time.Millisecond)
		if err := m.Rejoin(); err != nil {
			w.t.Errorf("rejoin %s: %v", m.Host, err)
		}
		w.event("%s has rejoined", m.Host)
		w.seen.add("rescue: old node rejoined")
	}
}

// replaceLost removes the nodes that did not return, and adds new ones until enough store data.
func (d *driver) replaceLost() {
	w := d.w
	storing := 0
	for _, n := range w.Map().Nodes {
		present := slices.ContainsFunc(d.present(), func(m *machine) bool { return m.uuid == n.UUID })
		switch {
		case n.Removed:
			continue
		case !present:
			w.event("remove node %d", n.ID)
			w.must(&state.Command{NodeOut: &state.NodeOut{Node: n.ID, Remove: true}})
			continue
		case n.Draining: // the command that took it back may be lost
			w.must(&state.Command{NodeOut: &state.NodeOut{Node: n.ID}})
		}
		if n.VNodes > 0 {
			storing++
		}
	}
	for ; storing < max(3, w.code.Shards()); storing++ {
		m := w.addMachine("", 64)
		w.event("%s joins", m.Host)
		m.run()
	}
	w.until(healTime, "every group is whole after the rescue", w.WholeNow)
}

// must proposes a command that a cluster without faults has to accept.
func (w *sim) must(cmd *state.Command) {
	if _, err := w.Try(time.Minute, cmd); err != nil {
		text, _ := json.Marshal(cmd)
		w.t.Errorf("%s: %v", text, err)
	}
}

func hosts(list []*machine) string {
	var names []string
	for _, m := range list {
		names = append(names, m.Host)
	}
	return fmt.Sprint(names)
}

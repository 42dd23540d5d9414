package node_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/lease"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Failures by their number in FAILURES.md.

// holds counts the groups of which a machine's disks have copies.
func holds(m *world.Machine) (groups int) {
	for _, st := range m.Node().Stores() {
		groups += len(st.Groups())
	}
	return groups
}

// TestFailure07NodeReturnsAfterManyEpochs: a node comes back when the others have long given it up,
// agreed on thousands of things, and thrown away the log that it would need. It begins anew:
// nothing that it held counts for anything before it was brought up to date, and what is no longer
// its to hold is dropped.
func TestFailure07NodeReturnsAfterManyEpochs(t *testing.T) {
	tier.Long(t)
	run(t, 5, func(t *testing.T, w *world.World) {
		set(w, "rebuild-after", "5s")
		late := follower(w)
		was, had, logAt := late.Node().Self(), holds(late), w.Map().Index
		w.Kill(world.Vanish, late)
		w.Until(10*time.Second, "it is missed", ended(w, was))
		w.Until(60*time.Second, "its groups are given to others", w.WholeNow)
		others := w.Others(late)
		for i := range 6 { // epochs go by
			m := others[i%4]
			gone := m.Node().Self()
			w.Kill(world.Vanish, m)
			w.Until(20*time.Second, "it is missed", func() bool { return ended(w, gone)() && w.Served() })
			m.Start()
			w.Until(20*time.Second, "it is back", func() bool { return w.AllServe(others...) && w.WholeNow() })
		}
		for i := range 6500 {
			set(w, "scrub-speed", fmt.Sprint(1000000+i))
		}
		w.Until(10*time.Minute, "the log it needs is gone everywhere", func() bool {
			return !slices.ContainsFunc(others, func(m *world.Machine) bool { return firstIndex(m) <= logAt })
		})
		epochs := w.Map().Epoch
		late.Start()
		for range 200 {
			for _, g := range w.Map().Groups {
				if slices.Contains(g.InSync, was) || g.Primary == was {
					t.Fatalf("group %d counts on what the node held when it left: %+v", g.ID, g)
				}
			}
			w.Pass(10 * time.Millisecond)
		}
		back(w, 30*time.Second)
		w.Until(5*time.Second, "all agree", w.Agree)
		self := late.Node().Self()
		held := 0
		for _, g := range w.Map().Groups {
			if slices.Contains(g.InSync, self) {
				held++
			}
		}
		w.Until(10*time.Second, "it holds what it shall hold and nothing else", func() bool { return holds(late) == held })
		if got := w.Map().Epoch; got != epochs+1 {
			t.Errorf("epoch %d became %d when one node returned", epochs, got)
		}
		t.Logf("had %d groups, now %d; raft's log begins at %d, the node left at %d", had, held, firstIndex(others[0]), logAt)
	})
}

// firstIndex is where raft's log begins on a machine.
func firstIndex(m *world.Machine) uint64 {
	first, err := m.Log().Store.FirstIndex()
	if err != nil {
		panic(err)
	}
	return first
}

// TestFailure09EmptyDirectory: a node's disk is lost and replaced by an empty one. What starts
// there is a new node: it has no old vote, no old place in a set. The old one is missed until it is
// given up or removed.
func TestFailure09EmptyDirectory(t *testing.T) {
	run(t, 3, func(t *testing.T, w *world.World) {
		set(w, "rebuild-after", "5s")
		m := follower(w)
		old, uuid := m.Node().Self(), m.Node().UUID()
		m.Replace()
		w.Until(10*time.Second, "it is missed", ended(w, old))
		m.Start()
		w.Until(20*time.Second, "it serves as a new node", func() bool { return w.AllServe() })
		if self := m.Node().Self(); self.Node == old.Node || m.Node().UUID() == uuid {
			t.Fatalf("an empty directory came back as %+v, which it was", self)
		}
		w.Until(20*time.Second, "the groups have three copies again", func() bool { return fewest(w) == 3 })
		if !empty(w, old.Node) {
			t.Fatal("a group still names the node that is lost")
		}
		// Said to be lost for good, it loses its vote too.
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: old.Node, Remove: true}})
		w.Until(10*time.Second, "three vote, the lost one does not", func() bool {
			v := w.Leader().Node().Voters()
			return len(v) == 3 && !slices.Contains(v, uuid)
		})
	})
}

// TestFailure16GossipGoesOnDataDoesNot: the network for data is gone while gossip goes on saying
// that all is well. That helps nobody: the node is replaced as if it were dead.
func TestFailure16GossipGoesOnDataDoesNot(t *testing.T) {
	run(t, 4, func(t *testing.T, w *world.World) {
		m := follower(w)
		was := m.Node().Self()
		m.Isolate()
		if got := len(w.Leader().Node().Met()); got != 4 {
			t.Fatalf("gossip knows %d nodes", got)
		}
		d := w.Until(5*time.Second, "its groups go on without it", func() bool { return w.Served() && ended(w, was)() })
		t.Logf("replaced after %s", d)
	})
}

// lonely is gossip that can forget everybody.
type lonely struct {
	node.Finder
	alone *atomic.Bool
}

func (l lonely) Met() []gossip.Meta {
	if l.alone.Load() {
		return nil
	}
	return l.Finder.Met()
}

func (l lonely) Addr(uuid string) string {
	if l.alone.Load() {
		return ""
	}
	return l.Finder.Addr(uuid)
}

// TestFailure48GossipIsWrong is the reverse: gossip says that everybody is dead, or knows nobody.
// Data, leases and raft go on: nothing changes.
func TestFailure48GossipIsWrong(t *testing.T) {
	var alone atomic.Bool
	var news []func()
	o := world.Options{Nodes: 4, Groups: 64, Setup: func(_ *world.Machine, o *daemon.Options) {
		find := o.Node.Finder
		o.Node.Finder = func(self gossip.Meta, changed func()) (node.Finder, error) {
			news = append(news, changed)
			f, err := find(self, changed)
			return lonely{f, &alone}, err
		}
	}}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		w.Pass(3 * time.Second)
		before := w.Map()
		alone.Store(true)
		for _, changed := range news {
			changed()
		}
		for range 2000 {
			w.Pass(10 * time.Millisecond)
			if !w.AllServe() || !w.Served() {
				t.Fatal("somebody does not serve because gossip is wrong")
			}
		}
		if m := w.Map(); m.Epoch != before.Epoch || m.Index != before.Index {
			t.Errorf("epoch %d and index %d became %d and %d", before.Epoch, before.Index, m.Epoch, m.Index)
		}
	})
}

// TestFailure43JoinStormRemovalDrainTakenBack: ten nodes join at once; three are removed at once;
// one is drained, and taken back in the middle. Nothing that is moved ever has fewer copies than
// before.
func TestFailure43JoinStormRemovalDrainTakenBack(t *testing.T) {
	run(t, 3, func(t *testing.T, w *world.World) {
		noFewer := func(d time.Duration, what string, ok func() bool) {
			t.Helper()
			w.Until(d, what, func() bool {
				if n := fewest(w); n < 3 {
					t.Fatalf("%s: a group has %d copies in sync", what, n)
				}
				return ok()
			})
		}
		for range 10 {
			w.Add().Start()
		}
		noFewer(60*time.Second, "ten join at once", func() bool { return w.AllServe() && len(w.Map().Nodes) == 13 && w.WholeNow() })

		three := w.Machines()[3:6]
		var ids []state.NodeID
		for _, m := range three {
			id := m.Node().Self().Node
			ids = append(ids, id)
			drain(w, id, true)
		}
		noFewer(60*time.Second, "three are drained at once", func() bool { return empty(w, ids[0]) && empty(w, ids[1]) && empty(w, ids[2]) && w.WholeNow() })
		w.Kill(world.Vanish, three...)
		w.Until(10*time.Second, "they have ended", func() bool {
			return !slices.ContainsFunc(ids, func(i state.NodeID) bool { return w.Map().Node(i).Up })
		})
		for _, i := range ids {
			w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: i, Remove: true}})
		}
		noFewer(10*time.Second, "they are removed", w.WholeNow)

		id := w.Machine(6).Node().Self().Node
		had := len(targets(w, id))
		drain(w, id, true)
		w.Pass(3 * time.Millisecond)
		drain(w, id, false) // in the middle
		noFewer(60*time.Second, "the drain is taken back", func() bool { return w.WholeNow() && len(targets(w, id)) > 0 })
		if got := len(targets(w, id)); got < had-1 || got > had+1 {
			t.Errorf("it shall hold %d groups, it was %d before the drain", got, had)
		}
		w.Until(5*time.Second, "all agree", w.Agree)
	})
}

// drain has a node emptied, or takes that back.
func drain(w *world.World, id state.NodeID, out bool) {
	w.T.Helper()
	w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Out: out, Drain: out}})
}

// targets are the groups that a node shall hold.
func targets(w *world.World, id state.NodeID) (list []state.GroupID) {
	for _, g := range w.Map().Groups {
		if slices.Contains(g.Target, id) {
			list = append(list, g.ID)
		}
	}
	return list
}

// TestFailure45DeadVotersAreReplaced: nodes die and are removed one after the other. With each,
// votes go to those who are there, so that three of what were seven still decide. And a change of
// voters under way when the network parts is carried out or given up, not half done.
func TestFailure45DeadVotersAreReplaced(t *testing.T) {
	run(t, 7, func(t *testing.T, w *world.World) {
		set(w, "rebuild-after", "3s")
		w.Until(10*time.Second, "five vote", func() bool { return len(w.Machine(0).Node().Voters()) == 5 })
		left := w.Machines()
		for len(left) > 3 {
			gone := left[rand.IntN(len(left))]
			self, uuid := gone.Node().Self(), gone.Node().UUID()
			w.Kill(world.Vanish, gone)
			left = slices.DeleteFunc(slices.Clone(left), func(m *world.Machine) bool { return m == gone })
			w.Until(30*time.Second, "it is given up and the groups are whole", func() bool { return ended(w, self)() && w.WholeNow() })
			w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: self.Node, Remove: true}})
			if len(left) == 5 { // the change of voters meets a partition
				left[rand.IntN(len(left))].Isolate()
				w.Pass(5 * time.Second)
				w.Net.HealAll()
			}
			w.Until(30*time.Second, "the living vote, and only they", func() bool {
				l := w.Leader()
				if l == nil {
					return false
				}
				v := l.Node().Voters()
				return !slices.Contains(v, uuid) && (len(v) == min(5, len(left)|1) || len(v) == 3 && len(left) == 4)
			})
			w.Until(30*time.Second, "all serve", func() bool { return w.AllServe(left...) && w.Served() && w.WholeNow() })
		}
		w.Until(5*time.Second, "all agree", w.Agree)
	})
}

// TestFailure46ZoneThenOneMore: a whole zone fails, then one node more. With a copy in each of
// three zones and min-copies 2 the first costs a copy of everything and stops nothing. The second
// stops the writes of the groups that it held, and only those; reads go on.
func TestFailure46ZoneThenOneMore(t *testing.T) {
	o := world.Options{Nodes: 6, Groups: 64, Setup: func(m *world.Machine, o *daemon.Options) {
		o.Node.Zone = map[string]string{"n0": "a", "n1": "a", "n2": "b", "n3": "b", "n4": "c", "n5": "c"}[m.Host]
	}}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		for _, g := range w.Map().Groups {
			zones := map[string]bool{}
			for _, b := range g.InSync {
				zones[w.Map().Node(b.Node).Zone] = true
			}
			if len(zones) != 3 {
				t.Fatalf("group %d lies in zones %v", g.ID, zones)
			}
		}
		w.Until(10*time.Second, "five vote, in three zones", func() bool { return len(w.Machine(0).Node().Voters()) == 5 })
		more := w.Machine(2)
		w.Kill(world.Vanish, w.Machines()[:2]...)
		w.Until(10*time.Second, "all groups go on with two copies", func() bool { return w.Served() && fewest(w) == 2 })
		m := w.Map()
		for _, g := range m.Groups {
			if !writable(w, g) {
				t.Fatalf("writes to group %d wait: %+v", g.ID, g)
			}
		}
		// Votes of nodes that are away for a minute go to others, as far as there are any.
		w.Pass(70 * time.Second)
		gone := more.Node().Self()
		w.Kill(world.Vanish, more)
		w.Until(10*time.Second, "its groups are read, by the last copies", func() bool { return w.Served() && ended(w, gone)() })
		paused := 0
		for _, g := range w.Map().Groups {
			had := slices.Contains(m.Group(g.ID).InSync, gone)
			if had == writable(w, g) {
				t.Errorf("group %d, held by the dead node: %v, writable: %v (%+v)", g.ID, had, !had, g)
			}
			if had {
				paused++
			}
		}
		t.Logf("writes to %d of %d groups wait", paused, len(m.Groups))
		more.Start()
		w.Until(10*time.Second, "it returns and nothing waits", func() bool {
			return !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool { return !writable(w, g) })
		})
		for _, m := range w.Machines()[:2] {
			m.Start()
		}
		back(w, 20*time.Second)
	})
}

// writable says that enough members of a group are in service for a write, and all that it names.
func writable(w *world.World, g *state.Group) bool {
	m := w.Map()
	return g.Primary.Node != state.NoNode && len(g.InSync) >= m.Pools[g.ID.Pool()].MinCopies &&
		!slices.ContainsFunc(g.InSync, func(b state.Member) bool { return !m.InService(b) })
}

// TestTwoNodesWait: of two nodes alone one is gone, and the other has no majority. It stops within
// a lease (nobody can tell a dead peer from a cut cable), and goes on when the peer is back.
func TestTwoNodesWait(t *testing.T) {
	run(t, 2, func(t *testing.T, w *world.World) {
		for _, m := range []*world.Machine{w.Leader(), follower(w)} {
			left := w.Others(m)[0].Node()
			w.Kill(world.Vanish, m)
			d := w.Until(lease.Length+100*time.Millisecond, "the one that is left serves nothing", func() bool { return !left.Leased() })
			t.Logf("stopped after %s", d)
			for range 1000 {
				w.Pass(10 * time.Millisecond)
				if left.Leased() {
					t.Fatal("it serves, alone")
				}
			}
			m.Start()
			back(w, 15*time.Second)
		}
	})
}

// TestTwoDisksAndAVoter: there are two disks in two zones, and a third node in a third zone that
// stores nothing but votes. Either disk node may die, and the other goes on, for writes too; so
// does the pair without the third.
func TestTwoDisksAndAVoter(t *testing.T) {
	o := world.Options{Copies: 2, Groups: 64, Setup: func(m *world.Machine, o *daemon.Options) {
		o.Node.Zone = "room " + m.Host
		if m.Host == "n2" {
			o.Node.VNodes = 0
		}
	}}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		for _, m := range append(slices.Clone(w.Machines()), w.Leader()) {
			gone := m.Node().Self()
			w.Kill(world.Vanish, m)
			w.Until(5*time.Second, "the others go on", func() bool { return w.Served() && ended(w, gone)() })
			for _, g := range w.Map().Groups {
				if !writable(w, g) {
					t.Fatalf("without %s writes to group %d wait: %+v", m.Host, g.ID, g)
				}
			}
			m.Start()
			back(w, 15*time.Second)
		}
		if got := holds(w.Machine(2)); got != 0 {
			t.Errorf("the third node stores %d groups", got)
		}
	})
}

// TestServiceWithoutALeader: leases are granted by raft's leader. While one is elected (a second)
// nobody's lease lapses and nothing is noticed. If there is none for longer, because no majority of
// voters answers, all service ends with the leases, within their length.
func TestServiceWithoutALeader(t *testing.T) {
	run(t, 5, func(t *testing.T, w *world.World) {
		for range 5 {
			w.Pass(time.Duration(rand.IntN(500)) * time.Millisecond)
			m := w.Leader()
			start := time.Now()
			w.Kill(world.Vanish, m)
			led := time.Duration(-1)
			for ; time.Since(start) < 4*time.Second; w.Pass(5 * time.Millisecond) {
				now := time.Since(start)
				if led < 0 && w.Leader() != nil {
					led = now
				}
				for _, o := range w.Others(m) {
					switch {
					case o.Node().Leased():
					case now < lease.Length-3*lease.Period-50*time.Millisecond:
						t.Fatalf("%s after the leader's death %s has lost its lease", now, o.Host)
					case led >= 0 && now-led > 200*time.Millisecond:
						t.Fatalf("%s has no lease %s after another leader's election, %s after the leader's death", o.Host, now-led, now)
					default:
						// votes were split: rare, and then service pauses for as long as that takes
						t.Logf("%s after the leader's death there is no other yet", now)
					}
				}
			}
			m.Start()
			back(w, 20*time.Second)
		}
		voters := w.Machine(0).Node().Voters()
		for _, m := range w.Machines() { // no two voters reach each other
			if slices.Contains(voters, m.Node().UUID()) {
				m.Isolate()
			}
		}
		d := w.Until(lease.Length+50*time.Millisecond, "nobody serves", func() bool {
			return !slices.ContainsFunc(w.Machines(), func(m *world.Machine) bool { return m.Node().Leased() })
		})
		if d < lease.Length-3*lease.Period-50*time.Millisecond {
			t.Errorf("service ended after %s", d)
		}
		t.Logf("service ended %s after the voters lost each other", d)
		w.Net.HealAll()
		w.Until(15*time.Second, "all serve again", func() bool { return w.AllServe() && w.Served() })
	})
}

// TestFailure19Flapping: the network of one node comes and goes every five seconds for ten minutes.
// Each time costs two epochs at most, its going and its coming. Nothing is given to others, and
// when it stays it is well.
func TestFailure19Flapping(t *testing.T) {
	tier.Long(t)
	run(t, 4, func(t *testing.T, w *world.World) {
		m := follower(w)
		id := m.Node().Self().Node
		before, had := w.Map(), targets(w, id)
		const flaps = 60
		for range flaps {
			m.Isolate()
			w.Pass(5 * time.Second)
			w.Net.HealAll()
			w.Pass(5 * time.Second)
		}
		back(w, 20*time.Second)
		now := w.Map()
		if n := now.Epoch - before.Epoch; n > 2*flaps {
			t.Errorf("%d epochs for %d flaps", n, flaps)
		}
		if !slices.Equal(had, targets(w, id)) {
			t.Error("groups were given to others")
		}
		t.Logf("%d epochs, %d entries of the log for %d flaps", now.Epoch-before.Epoch, now.Index-before.Index, flaps)
	})
}

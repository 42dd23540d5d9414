package node_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// written creates a VDI with random data, and returns a function that checks it.
func written(w *world.World, name string) (check func(when string)) {
	w.Create(name, 8<<20)
	want := make([]byte, 8<<20)
	guest := w.Program("guest")
	d := guest.Disk(name)
	d.Exercise(want, 30, 1)
	d.Close()
	return func(when string) {
		d := guest.Disk(name)
		defer d.Close()
		d.Holds(want, 0, when)
	}
}

func metadataStatus(t *testing.T, w *world.World, asked *world.Machine) (manage.Status, string) {
	t.Helper()
	st, err := asked.Admin().Status(w.Ctx)
	if err != nil || len(st.Metadata) != 1 {
		t.Fatalf("the status of %s has metadata %+v: %v", asked.Host, st.Metadata, err)
	}
	problem, _ := st.Metadata[0].Text()
	return st, problem
}

func TestDamagedRaftLogIsFetched(t *testing.T) {
	for name, o := range map[string]world.Options{"three": {}, "two": {Nodes: 2}, "six": {Nodes: 6},
		"secure": {Secure: true}, "two, secure": {Nodes: 2, Secure: true}} {
		t.Run(name, func(t *testing.T) {
			world.Run(t, o, func(t *testing.T, w *world.World) {
				check, rng := written(w, "vm"), rand.New(rand.NewPCG(1, 2))
				for i, m := range []*world.Machine{w.Machine(0), w.Others(w.Machine(0))[len(w.Machines())-2]} {
					was := m.Node().Self().Node
					m.Kill()
					if i == 0 {
						m.Log().Flip(rng)
					} else {
						m.Log().Lose()
					}
					m.Start()
					if !m.Node().Fetching() {
						t.Fatalf("%s uses its damaged log", m.Host)
					}
					w.Whole()
					if now, md := m.Node().Self().Node, m.Node().Metadata(); now != was || md.Files != 1 {
						t.Errorf("node %d came back as node %d, with %+v", was, now, md)
					}
					check("after the repair of " + m.Host)
				}
			})
		})
	}
}

// Two nodes commit a command that the third never gets. One of the two loses its log, and the other
// is down. If the node without its log voted, the third would lead and the command would be lost.
func TestNodeWithoutItsLogDoesNotVote(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		leader := w.Leader()
		forgets, behind := w.Others(leader)[0], w.Others(leader)[1]
		behind.Kill()
		w.Create("committed", 4<<20)
		w.Kill(world.Vanish, leader, forgets)
		forgets.Log().Lose()
		forgets.Start()
		behind.Start()
		for range 60 {
			if w.Pass(time.Second); w.Leader() != nil || forgets.Node().Leased() || behind.Node().Leased() {
				t.Fatal("the cluster goes on without the only log that is complete")
			}
		}
		if _, problem := metadataStatus(t, w, forgets); !strings.Contains(problem, "is fetching raft's log") {
			t.Errorf("the node says %q", problem)
		}
		forgets.Kill() // it still knows after a restart
		forgets.Start()
		if w.Pass(10 * time.Second); w.Leader() != nil {
			t.Fatal("the node votes after a restart")
		}
		leader.Start()
		w.Whole()
		w.Program("guest").Disk("committed").Close()
		if md := forgets.Node().Metadata(); md.Files != 1 || md.Refetch {
			t.Errorf("one loss is recorded as %+v", md)
		}
	})
}

// The node that lost its log has voted for a new leader, and has forgotten it. The deposed leader
// must not commit with its help.
func TestNodeWithoutItsLogDoesNotHelpADeposedLeader(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		old := w.Leader()
		old.Pause()
		w.Until(time.Minute, "another node leads", func() bool {
			return w.Others(old)[0].Node().IsLeader() || w.Others(old)[1].Node().IsLeader()
		})
		w.Create("committed", 4<<20)
		forgets, away := w.Others(old)[0], w.Others(old)[1]
		w.Kill(world.Vanish, forgets, away)
		forgets.Log().Lose()
		forgets.Start()
		index := old.Node().Map().Index
		old.Resume()
		w.Pass(time.Minute)
		if now := old.Node().Map().Index; now != index || !forgets.Node().Fetching() {
			t.Errorf("the deposed leader went from index %d to %d", index, now)
		}
		if st, _ := metadataStatus(t, w, old); st.Is != manage.NoMajority || !strings.Contains(st.Next, away.Host) {
			t.Errorf("the status is %q, next %q", st.Text, st.Next)
		}
		away.Start()
		w.Whole()
		w.Program("guest").Disk("committed").Close()
	})
}

func TestOnlyNodeRefusesADamagedLog(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		m := w.Machine(0)
		w.Pass(time.Second)
		m.Stop()
		m.Log().Flip(rand.New(rand.NewPCG(1, 2)))
		for range 2 {
			if err := m.TryStart(); err == nil || !strings.Contains(err.Error(), "damaged") || !strings.Contains(err.Error(), "no other node") {
				t.Fatalf("start: %v", err)
			}
		}
	})
}

// The only node has no peers to fetch from, but while it runs it has everything in memory.
func TestScrubRepairsMetadataFromMemory(t *testing.T) {
	o := world.Options{Nodes: 1, Secure: true, Setup: func(_ *world.Machine, o *daemon.Options) { o.Node.Store.ScrubPeriod = time.Minute }}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		m, check := w.Machine(0), written(w, "vm")
		w.Pass(40 * time.Second) // until the write count rests: saving it would repair node.json
		m.Log().Flip(rand.New(rand.NewPCG(1, 2)))
		for _, name := range []string{"node.json", "keys.json", "keys.json.new"} {
			f, err := m.FS().Open("/disk0/epoch/" + name)
			if err != nil {
				t.Fatal(err)
			}
			f.WriteAt([]byte("rot"), 40)
			f.Datasync()
			f.Close()
		}
		w.Until(3*time.Minute, "the scrub finds all four", func() bool { return m.Node().Metadata().Files == 4 })
		if _, problem := metadataStatus(t, w, m); !strings.Contains(problem, "repaired its metadata") {
			t.Errorf("the status says %q", problem)
		}
		m.CutPower()
		m.Start()
		w.Whole()
		check("after the scrub")
		if md := m.Node().Metadata(); md.Files != 4 {
			t.Errorf("the start found more: %+v", md)
		}
	})
}

// corruptMemory changes a node's cluster map in place, as a bad memory module would.
func corruptMemory(w *world.World, m *world.Machine) {
	w.Until(time.Minute, "all have the newest map", w.Agree)
	synctest.Wait()
	m.Node().Map().Settings.CollectSpeed ^= 1 << 10
}

func TestNodeWithAnotherMapTakesTheMajoritys(t *testing.T) {
	for _, c := range []struct {
		name        string
		leads, busy bool
		options     world.Options
	}{{name: "follower"}, {name: "leader", leads: true}, {name: "busy", busy: true},
		{name: "secure", options: world.Options{Secure: true}}} {
		t.Run(c.name, func(t *testing.T) {
			world.Run(t, c.options, func(t *testing.T, w *world.World) {
				check, m := written(w, "vm"), w.Leader()
				if !c.leads {
					m = w.Others(m)[0]
				}
				witness, first := w.Others(m)[0], m.Node()
				corruptMemory(w, m)
				w.Create("next", 4<<20)
				w.Until(time.Minute, "the node notices", func() bool {
					if c.busy {
						w.Try(time.Second, &state.Command{})
						w.Pass(100 * time.Millisecond)
					}
					return first.Err() != nil
				})
				if first.Leased() {
					t.Error("it serves by the wrong map")
				}
				w.Until(time.Minute, "it starts again", func() bool { return m.Node() != nil && m.Node() != first })
				w.Until(time.Minute, "it serves", func() bool { return w.AllServe() })
				w.Whole()
				check("after the repair")
				if st, problem := metadataStatus(t, w, witness); st.Metadata[0].MapFaults != 1 || st.Metadata[0].FileFaults != 0 ||
					!strings.Contains(problem, "cluster map at index") {
					t.Errorf("the status says %q: %+v", problem, st.Metadata)
				}
			})
		})
	}
}

func TestNodeWhoseMapDiffersAgainStaysOutOfService(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		m := w.Machine(1)
		for faults := 1; faults <= 2; faults++ {
			w.Whole()
			corruptMemory(w, m)
			w.Create("vm"+string(rune('0'+faults)), 4<<20)
			w.Until(time.Minute, "the node notices", func() bool { return m.Node() != nil && m.Node().Metadata().Maps == faults })
			w.Pass(20 * time.Second)
		}
		if _, problem := metadataStatus(t, w, w.Machine(0)); m.Node().Leased() || m.Node().IsLeader() || !strings.Contains(problem, "does not serve") {
			t.Errorf("the status says %q", problem)
		}
		m.Stop() // the manual's recipe
		m.Log().Lose()
		m.Start()
		w.Whole()
	})
}

// Two nodes cannot tell which of them is wrong. They report it, and neither discards its log.
func TestTwoNodesReportDifferentMaps(t *testing.T) {
	world.Run(t, world.Options{Nodes: 2}, func(t *testing.T, w *world.World) {
		corruptMemory(w, w.Machine(1))
		w.Create("vm", 4<<20)
		w.Pass(time.Minute)
		for _, m := range w.Machines() {
			if md := m.Node().Metadata(); len(md.Different) != 1 || md.Outvoted || !m.Node().Leased() {
				t.Errorf("%s: %+v", m.Host, md)
			}
		}
		w.Machine(1).Stop() // its log is intact
		w.Machine(1).Start()
		w.Until(2*time.Minute, "the report ends", func() bool { return len(w.Machine(0).Node().Metadata().Different) == 0 })
	})
}

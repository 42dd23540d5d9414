package world

import (
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// detours lists the ends of all detours.
func detours(w *World) (addrs []string) {
	for _, m := range w.Machines() {
		if n := m.Node(); n != nil {
			addrs = append(addrs, n.Detours()...)
		}
	}
	return addrs
}

func ownZones(m *Machine, o *daemon.Options) { o.Node.Zone = m.Host }

func cutApart(w *World, a, b *Machine) {
	w.Net.Cut(a.Host, b.Host)
	w.Net.Cut(b.Host, a.Host)
}

// Nodes of one zone without peer addresses do not probe their route until an answer is overdue.
func TestCutInOneZoneTakesNoReplicaOut(t *testing.T) {
	leaderAndFollower := func(w *World) (a, b *Machine) { return w.Leader(), w.Others(w.Leader())[0] }
	followers := func(w *World) (a, b *Machine) { return w.Others(w.Leader())[0], w.Others(w.Leader())[1] }
	servers := func(w *World) (a, b *Machine) {
		w.Net.Latency(farFrom("n2"))
		return w.Machine(0), w.Machine(1)
	}
	oneWay := func(w *World, a, b *Machine) { w.Net.Cut(a.Host, b.Host) }
	for _, c := range []struct {
		name string
		Options
		pair func(*World) (a, b *Machine)
		cut  func(w *World, a, b *Machine)
	}{
		{"two followers", Options{}, followers, cutApart},
		{"one direction", Options{}, followers, oneWay},
		{"the leader and a follower", Options{Secure: true}, leaderAndFollower, cutApart},
		{"two servers with a far witness", Options{Secure: true, Copies: 2, Setup: Witnesses("n2")}, servers, cutApart},
	} {
		t.Run(c.name, func(t *testing.T) {
			Run(t, c.Options, func(t *testing.T, w *World) {
				a, b := c.pair(w)
				w.Pass(3 * time.Second)
				defer undisturbed(t, w)()
				d := pause(t, w, func() { c.cut(w, a, b) })
				if t.Logf("the longest pause: %v", d); d > 2*time.Second || len(detours(w)) == 0 {
					t.Errorf("want at most 2s, and detours: %v", detours(w))
				}
				w.Net.HealAll()
				w.Until(15*time.Second, "the detours end", func() bool { return len(detours(w)) == 0 })
			})
		})
	}
}

// The first request after the cut finds connections that are open and dead.
func TestCutWhileIdleTakesNoReplicaOut(t *testing.T) {
	for _, o := range []Options{{}, {Setup: ownZones}} {
		Run(t, o, func(t *testing.T, w *World) {
			w.Create("alpha", roomsDiskBytes)
			g := &writer{disk: w.Program("guest").Disk("alpha")}
			g.run(t, time.Second)
			w.Pass(15 * time.Second)
			defer undisturbed(t, w)()
			pair := w.Others(w.Leader())
			cutApart(w, pair[0], pair[1])
			w.Pass(time.Second)
			g.run(t, 4*time.Second)
			g.check(t)
			w.Net.HealAll()
		})
	}
}

// Two nodes can use a detour through any of the three others, and two of those end in turn.
func TestDetourMovesToAnotherNode(t *testing.T) {
	for first := range 2 {
		Run(t, Options{Nodes: 5, Setup: ownZones, Secure: first == 1}, func(t *testing.T, w *World) {
			w.Until(time.Minute, "all nodes vote", func() bool { return len(w.Leader().Node().Voters()) == 5 })
			leader := w.Leader()
			lonely := w.Others(leader)[0]
			self := lonely.Node().Self()
			check := undisturbed(t, w)
			if d := pause(t, w, func() { cutApart(w, leader, lonely) }); d > time.Second {
				t.Errorf("a request took %v", d)
			}
			check()
			for _, m := range w.Others(leader, lonely)[first:][:2] {
				for _, o := range w.Others(m) {
					cutApart(w, m, o)
				}
				w.Kill(Power, m)
				w.Pass(5 * time.Second)
			}
			if !w.Map().InService(self) || !slices.Contains(lonely.Node().Detours(), leader.Host+Port) {
				t.Errorf("%s has lost its lease, or has detours to %v", lonely.Host, lonely.Node().Detours())
			}
		})
	}
}

// A wrong MTU between two nodes is a reason for a detour.
func TestDetourAroundAWrongMTU(t *testing.T) {
	for _, o := range []Options{{}, {Setup: ownZones}} {
		Run(t, o, func(t *testing.T, w *World) {
			leader := w.Leader()
			other := w.Others(leader)[0]
			w.Net.Narrow(leader.Host, other.Host, 1200)
			w.Net.Narrow(other.Host, leader.Host, 1200)
			w.Pass(time.Minute)
			if len(detours(w)) != 2 || !w.AllServe() || !w.WholeNow() {
				t.Errorf("detours to %v; all serve: %v", detours(w), w.AllServe())
			}
		})
	}
}

func TestStalledProcessCausesNoDetour(t *testing.T) {
	for name, o := range map[string]Options{"own zones": {Setup: ownZones}, "one zone": {}} {
		t.Run(name, func(t *testing.T) {
			Run(t, o, func(t *testing.T, w *World) {
				for _, d := range []time.Duration{200, 300, 700, 1500, 3100} {
					for _, m := range w.Machines() {
						m.Pause()
						w.Pass(d * time.Millisecond)
						m.Resume()
						w.Pass(3 * time.Second)
					}
				}
				if n := switches(w); n != 0 {
					t.Errorf("%d switches", n)
				}
			})
		})
	}
}

// The third node stalls for longer than a probe waits.
func TestDetourOutlastsItsProbe(t *testing.T) {
	Run(t, Options{Setup: ownZones}, func(t *testing.T, w *World) {
		a, b, third := w.Machine(0), w.Machine(1), w.Machine(2)
		cutApart(w, a, b)
		w.Pass(3 * time.Second)
		c, err := wire.DialCaller(a.Node().Net(), b.Host+Port, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		third.Pause()
		w.Pass(5 * time.Second)
		third.Resume()
		w.Pass(3 * time.Second)
		if _, _, _, err := c.Do(w.Ctx, wire.Header{Kind: wire.KindPing}, nil, nil); err != nil {
			t.Error(err)
		}
	})
}

// A node restarts while it reaches the leader only through a third one, with or without probes.
func TestRestartBehindADetour(t *testing.T) {
	for _, o := range []Options{{}, {Setup: ownZones, Secure: true}} {
		Run(t, o, func(t *testing.T, w *World) {
			leader := w.Leader()
			cutApart(w, leader, w.Others(leader)[0])
			for _, m := range w.Others(leader) {
				w.Pass(10 * time.Second)
				m.Kill()
				w.Pass(5 * time.Second)
				m.Start()
				w.Until(30*time.Second, "all serve again", func() bool { return w.AllServe() && w.WholeNow() })
			}
			w.Net.HealAll()
			w.Until(30*time.Second, "the detours end", func() bool { return len(detours(w)) == 0 })
		})
	}
}

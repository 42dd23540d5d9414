package world

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// onPeerNetwork reports whether each of these machines reaches each other one at its peer address.
func onPeerNetwork(machines ...*Machine) bool {
	for _, m := range machines {
		paths, _ := m.Node().Paths()
		paths = slices.DeleteFunc(paths, func(p wire.PathInfo) bool { return !p.InUse || p.To == p.Node })
		if len(paths) != len(machines)-1 {
			return false
		}
	}
	return true
}

func switches(w *World) (sum uint64) {
	for _, m := range w.Machines() {
		_, n := m.Node().Paths()
		sum += n
	}
	return sum
}

// twoNetworks runs f once all connections between nodes have moved to the peer network.
func twoNetworks(t *testing.T, o Options, f func(t *testing.T, w *World)) {
	t.Helper()
	o.PeerNetwork = true
	Run(t, o, func(t *testing.T, w *World) {
		w.Until(time.Minute, "the nodes use the peer network", func() bool { return onPeerNetwork(w.Machines()...) })
		time.Sleep(7 * time.Second)
		w.Whole()
		f(t, w)
	})
}

// undisturbed returns a function that fails if a lease has ended or an in-sync set has changed.
func undisturbed(t testing.TB, w *World) func() {
	before := w.Map()
	return func() {
		t.Helper()
		now := w.Map()
		if now.Epoch != before.Epoch {
			t.Error("a node has left or entered service")
		}
		for i, g := range before.Groups {
			if now.Groups[i].Term != g.Term {
				t.Fatalf("group %d had %v, and has %v in a later term", g.ID, g.InSync, now.Groups[i].InSync)
			}
		}
	}
}

// pause breaks something under a flushing writer, and returns how long a request took at most.
func pause(t *testing.T, w *World, breaks func()) time.Duration {
	w.Create("alpha", roomsDiskBytes)
	g := &writer{disk: w.Program("guest").Disk("alpha")}
	time.AfterFunc(time.Second, breaks)
	g.run(t, 8*time.Second)
	g.check(t)
	return g.longest
}

func pathFindings(t *testing.T, w *World, unreachable ...*Machine) []health.Finding {
	t.Helper()
	st, err := w.Others(unreachable...)[0].Admin().Status(w.Ctx)
	if err != nil || st.State != "running" {
		t.Fatalf("the status is %q: %v", st.Text, err)
	}
	return slices.DeleteFunc(st.Findings, func(f health.Finding) bool { return f.Code != health.PathDown })
}

func TestPeerNetworkFails(t *testing.T) {
	tier.Long(t)
	follower := func(w *World) *Machine { return w.Others(w.Leader())[0] }
	between := func(w *World, f func(from, to string)) {
		for _, a := range w.Machines() {
			for _, b := range w.Others(a) {
				f(a.PeerHost(), b.PeerHost())
			}
		}
	}
	for _, c := range []struct {
		name   string
		limit  time.Duration
		breaks func(w *World)
	}{
		{"one node", time.Second, func(w *World) { w.Net.Unplug(follower(w).PeerHost()) }},
		{"the leader", time.Second, func(w *World) { w.Net.Unplug(w.Leader().PeerHost()) }},
		{"one direction", time.Second, func(w *World) { w.Net.Cut(w.Leader().PeerHost(), follower(w).PeerHost()) }},
		{"all", time.Second, func(w *World) { between(w, w.Net.Cut) }},
		{"large packets", 2 * time.Second, func(w *World) { between(w, func(a, b string) { w.Net.Narrow(a, b, 1200) }) }},
		{"large packets one way", 2 * time.Second, func(w *World) { w.Net.Narrow(w.Leader().PeerHost(), follower(w).PeerHost(), 1200) }},
	} {
		for name, o := range map[string]Options{"open": {}, "secure": {Secure: true}} {
			t.Run(c.name+", "+name, func(t *testing.T) {
				twoNetworks(t, o, func(t *testing.T, w *World) {
					defer undisturbed(t, w)()
					d := pause(t, w, func() { c.breaks(w) })
					if t.Logf("the longest pause: %v", d); d >= c.limit {
						t.Errorf("want less than %v", c.limit)
					}
					if len(pathFindings(t, w)) == 0 {
						t.Error("no finding")
					}
					w.Net.HealAll()
					time.Sleep(25 * time.Second)
					if onPeerNetwork(w.Machines()...) || len(pathFindings(t, w)) > 0 {
						t.Errorf("after the repair: %v, or the path is in use too early", pathFindings(t, w))
					}
					w.Until(15*time.Second, "the nodes return", func() bool { return onPeerNetwork(w.Machines()...) })
					w.Pass(5 * time.Second)
					w.Whole()
				})
			})
		}
	}
}

// The path over the clients' network is not in use between nodes, and its failure is reported too.
func TestClientLinkOfANodeFails(t *testing.T) {
	for i := range 3 {
		twoNetworks(t, Options{}, func(t *testing.T, w *World) {
			defer undisturbed(t, w)()
			m := w.Machine(i)
			d := pause(t, w, func() { w.Net.Unplug(m.Host) })
			if t.Logf("the longest pause: %v", d); d > 5*time.Second {
				t.Error("want at most 5s")
			}
			if all := pathFindings(t, w, m); len(all) != 1 || all[0].Subject != health.OfNode(m.Node().Self().Node) {
				t.Errorf("findings: %+v", all)
			}
			if n := switches(w); n != 0 {
				t.Errorf("%d switches", n)
			}
		})
	}
}

func TestStalledProcessCausesNoSwitch(t *testing.T) {
	twoNetworks(t, Options{}, func(t *testing.T, w *World) {
		for _, d := range []time.Duration{200, 300, 700, 1500, 2900, 3100, 8000} {
			for _, m := range w.Machines() {
				m.Pause()
				w.Pass(d * time.Millisecond)
				m.Resume()
				w.Pass(3 * time.Second)
			}
		}
		w.Whole()
		if n := switches(w); n != 0 || !onPeerNetwork(w.Machines()...) {
			t.Errorf("%d switches", n)
		}
	})
}

func TestFlappingLinkCausesFewSwitches(t *testing.T) {
	twoNetworks(t, Options{}, func(t *testing.T, w *World) {
		defer undisturbed(t, w)()
		m := w.Machine(1)
		for range 12 { // each time for longer than the first hold
			w.Net.Unplug(m.PeerHost())
			time.Sleep(5 * time.Second)
			w.Net.Plug(m.PeerHost())
			time.Sleep(45 * time.Second)
		}
		if _, n := m.Node().Paths(); n != 2*3 {
			t.Errorf("%d switches, want three for each other node: away, back, and away", n)
		}
	})
}

func TestRestartsDuringACut(t *testing.T) {
	for name, link := range map[string]func(*Machine) string{"peer": (*Machine).PeerHost, "client": func(m *Machine) string { return m.Host }} {
		t.Run(name, func(t *testing.T) {
			twoNetworks(t, Options{}, func(t *testing.T, w *World) {
				for _, m := range w.Machines() {
					w.Net.Unplug(link(m))
				}
				for _, down := range [][]*Machine{{w.Leader()}, w.Machines()} {
					w.Pass(3 * time.Second)
					w.Kill(Vanish, down...)
					w.Pass(time.Second)
					for _, m := range down {
						m.Start()
					}
					w.Until(20*time.Second, "all serve again", func() bool { return w.AllServe() && w.WholeNow() })
				}
			})
		})
	}
}

// A restart is no failure of a path: the nodes return to the peer network at once.
func TestRestartCausesNoSwitch(t *testing.T) {
	twoNetworks(t, Options{Secure: true}, func(t *testing.T, w *World) {
		for i, m := range w.Machines() {
			m.Kill()
			w.Pass(time.Duration(i) * 4 * time.Second)
			m.Start()
			w.Until(time.Minute, "all serve again", func() bool { return w.AllServe() })
			w.Whole()
			if n := switches(w); n != 0 || !onPeerNetwork(w.Machines()...) {
				t.Fatalf("%d switches", n)
			}
		}
	})
}

func TestPeerAddressesAreAdoptedAndGivenUp(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		restart := func(m *Machine, setup func(*daemon.Options)) {
			m.Stop()
			m.Setup = setup
			m.Start()
			w.Until(time.Minute, "all serve again", func() bool { return w.AllServe() })
			w.Whole()
		}
		for _, m := range w.Machines() {
			restart(m, func(o *daemon.Options) { o.Node.PeerListen = m.PeerListen() })
		}
		w.Until(5*time.Second, "the nodes use the peer network", func() bool { return onPeerNetwork(w.Machines()...) })
		report := expectDoctor(t, w, "all nodes have a peer address")
		if links := report.Nodes[0].Links; len(links) != 4 || links[0].Path == "" || links[1].Path != "" || links[0].BytesPerSec == 0 {
			t.Errorf("the doctor has measured %+v", links)
		}
		restart(w.Machine(2), nil)
		w.Until(5*time.Second, "the map forgets the address", func() bool { return onPeerNetwork(w.Machines()[:2]...) })
		expectDoctor(t, w, "for lack of a peer address")
		if all := pathFindings(t, w); len(all) > 0 {
			t.Errorf("findings: %+v", all)
		}
	})
}

func expectDoctor(t *testing.T, w *World, words string) manage.DoctorReport {
	t.Helper()
	report, err := w.Machine(0).Admin().Doctor(w.Ctx, manage.DoctorRequest{})
	if err != nil {
		t.Fatal(err)
	}
	c := report.Checks[slices.IndexFunc(report.Checks, func(c manage.DoctorCheck) bool { return c.Name == "networks" })]
	if !strings.Contains(c.Summary, words) && (len(c.Findings) != 1 || !strings.Contains(c.Findings[0].Text, words)) {
		t.Errorf("the doctor says %+v, want %q", c, words)
	}
	return report
}

func TestMissingPeerAddressIsBoundLater(t *testing.T) {
	late := func(m *Machine, o *daemon.Options) {
		if o.Node.PeerListen = []netip.Prefix{netip.MustParsePrefix(m.PeerHost() + "/32")}; m.Host != "n1" {
			m.PeerListen()
		}
	}
	Run(t, Options{Setup: late}, func(t *testing.T, w *World) {
		if all := pathFindings(t, w); len(all) != 1 || !strings.Contains(all[0].Text, "cannot listen on 10.1.0.2") {
			t.Errorf("findings: %+v", all)
		}
		w.Machine(1).PeerListen()
		w.Until(5*time.Second, "the nodes use the peer network", func() bool { return onPeerNetwork(w.Machines()...) })
		if all := pathFindings(t, w); len(all) > 0 {
			t.Errorf("findings: %+v", all)
		}
	})
}

func TestResyncKeepsToItsFloorOnTheClientsNetwork(t *testing.T) {
	twoNetworks(t, Options{}, func(t *testing.T, w *World) {
		allowed := func() int64 {
			w.Create("v"+w.Now().String(), 4<<20) // wakes the engine
			w.Pass(2 * time.Second)
			return w.Machine(0).Node().Engine().Stats.ResyncAllowed.Load()
		}
		before := allowed()
		w.Net.Unplug(w.Machine(0).PeerHost())
		w.Pass(3 * time.Second)
		if now, floor := allowed(), w.Map().Settings.RecoveryFloor; now != floor || before <= floor {
			t.Errorf("resyncs may copy %d bytes a second, and %d before; the floor is %d", now, before, floor)
		}
	})
}

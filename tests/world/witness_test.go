package world

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// farFrom is the latency of a network in which one host is 30 ms away from the others.
func farFrom(host string) func(from, to string) time.Duration {
	return func(from, to string) time.Duration {
		if from != to && (from == host || to == host) {
			return 30 * time.Millisecond
		}
		return 50 * time.Microsecond
	}
}

// withWitness runs f on two nodes with a cable between them, and a witness that is 30 ms away. The
// first machine leads.
func withWitness(t *testing.T, witness, copies int, f func(t *testing.T, w *World, a, b, witness *Machine)) {
	host := fmt.Sprint("n", witness)
	setup := func(m *Machine, o *daemon.Options) {
		if m.Host == host {
			o.Node.VNodes = 0
		} else if m.index < 3 {
			o.Node.PeerListen = m.PeerListen()
		}
	}
	Run(t, Options{Copies: copies, Setup: setup, LoseUnsynced: true}, func(t *testing.T, w *World) {
		w.Net.Latency(farFrom(host))
		pair := w.Others(w.Machine(witness))
		w.Until(time.Minute, "the nodes use the cable", func() bool { return onPeerNetwork(pair...) })
		time.Sleep(7 * time.Second)
		f(t, w, pair[0], pair[1], w.Machine(witness))
	})
}

func statusOf(t *testing.T, w *World, m *Machine) manage.Status {
	t.Helper()
	st, err := m.Admin().Status(w.Ctx)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

func TestTwoNodesAndAWitnessLoseAnyPart(t *testing.T) {
	for witness := range 2 {
		for lost := range 3 {
			t.Run(fmt.Sprintf("witness n%d, machine n%d", witness, lost), func(t *testing.T) {
				withWitness(t, witness, 2, func(t *testing.T, w *World, _, _, _ *Machine) {
					m := w.Machine(lost)
					d := pause(t, w, func() {
						w.Net.Unplug(m.Host)
						w.Net.Unplug(m.PeerHost())
						w.Kill(Power, m)
					})
					if t.Logf("the longest pause: %v", d); d > 5*time.Second {
						t.Error("want at most 5s")
					}
				})
			})
			if lost == witness {
				continue
			}
			t.Run(fmt.Sprintf("witness n%d, link of n%d", witness, lost), func(t *testing.T) {
				withWitness(t, witness, 2, func(t *testing.T, w *World, _, _, _ *Machine) {
					defer undisturbed(t, w)()
					d := pause(t, w, func() { w.Net.Unplug(w.Machine(lost).Host) })
					if t.Logf("the longest pause: %v", d); d > 5*time.Second {
						t.Error("want at most 5s")
					}
				})
			})
		}
	}
}

func TestStatusOfTwoNodesAndAWitness(t *testing.T) {
	withWitness(t, 2, 2, func(t *testing.T, w *World, a, b, witness *Machine) {
		w.Create("alpha", 64<<20)
		okToStop := func(m *Machine, ok bool, meanwhile string) {
			t.Helper()
			c, err := a.Admin().OKToStop(w.Ctx, manage.StopRequest{Nodes: m.Host + Port})
			if err != nil || c.OK != ok || !strings.Contains(c.Meanwhile, meanwhile) || !ok && c.Meanwhile != "" {
				t.Errorf("ok-to-stop %s: %+v, %v", m.Host, c, err)
			}
		}
		st := statusOf(t, w, a)
		for _, f := range st.Findings {
			if f.Code != health.ClusterOpen {
				t.Errorf("finding: %+v", f)
			}
		}
		if !st.Survives.Node {
			t.Errorf("it survives %+v", st.Survives)
		}
		expectDoctor(t, w, "all nodes that store data have a peer address")
		okToStop(b, true, "single copy")
		okToStop(witness, true, "wait if another node fails")

		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "1m"}})
		b.Kill()
		for _, away := range []time.Duration{5 * time.Second, time.Minute} { // before and after it is given up
			time.Sleep(away)
			if st := statusOf(t, w, a); !strings.Contains(st.Text, "guests run on the single copy") || !strings.HasPrefix(st.Next, "start ") {
				t.Errorf("after %v: %q, next %q", away, st.Text, st.Next)
			}
			okToStop(a, false, "")
			okToStop(witness, false, "")
		}
		b.Start()
		w.Until(time.Minute, "the cluster is healthy", func() bool { return w.AllServe() && w.WholeNow() })
		okToStop(a, true, "single copy")

		witness.Kill()
		time.Sleep(5 * time.Second)
		said := fmt.Sprintf("%+v", statusOf(t, w, a).Findings)
		if !strings.Contains(said, "neither node can fail over") || !strings.Contains(said, "removes the witness") || strings.Contains(said, "its copies") {
			t.Errorf("without the witness: %s", said)
		}
	})
}

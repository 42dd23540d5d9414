package world

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

func named(m *Machine, o *daemon.Options) { o.Node.Name = "host-" + m.Host }

func idOf(m *Machine) state.NodeID { return m.Node().Self().Node }

func awaitNames(w *World) {
	w.Until(5*time.Second, "all nodes have names", func() bool {
		return w.Agree() && !slices.ContainsFunc(w.Map().Nodes, func(n *state.Node) bool { return n.Name == "" })
	})
}

func awaitStatusText(w *World, m *Machine, text, next string) {
	w.T.Helper()
	var st manage.Status
	for range 120 {
		if st, _ = m.Admin().Status(w.Ctx); strings.Contains(st.Text, text) && strings.Contains(st.Next, next) {
			return
		}
		w.Pass(500 * time.Millisecond)
	}
	w.T.Fatalf("the status is %q, next %q; want %q, next %q", st.Text, st.Next, text, next)
}

func TestMaintenanceMovesRolesAndPostponesTheRebuild(t *testing.T) {
	Run(t, Options{Nodes: 4, Setup: named}, func(t *testing.T, w *World) {
		awaitNames(w)
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "5s"}})
		w.Create("vm", 8<<20)
		node := w.Leader()
		id, name, other := idOf(node), "host-"+node.Host, w.Others(node)[0]
		disk := node.Disk("vm")
		check, err := other.Admin().StartMaintenance(w.Ctx, manage.MaintenanceRequest{Node: name, Seconds: 30})
		if err != nil || !check.OK || len(check.Guests) != 1 || check.Guests[0].VDI != "vm" || !check.Guests[0].Served {
			t.Fatalf("%+v, %v", check, err)
		}
		leads := func() bool {
			return slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool { return g.Primary.Node == id })
		}
		if w.Pass(time.Second); leads() || w.Leader() == node {
			t.Fatal("the node keeps a role")
		}
		if check, err = node.Admin().OKToStop(w.Ctx, manage.StopRequest{Nodes: "host-" + other.Host}); err != nil || check.OK {
			t.Errorf("a second node may stop: %+v, %v", check, err)
		}
		if _, err := other.Admin().AwaitStatus(w.Ctx, manage.WaitRequest{Seconds: 1}); !errors.Is(err, manage.ErrNoAnswer) {
			t.Errorf("the cluster counts as healthy: %v", err)
		}
		disk.Close()
		node.Stop()
		awaitStatusText(w, other, name+" is down for maintenance", "start "+name)
		if w.Pass(15 * time.Second); w.Map().Node(id).Out {
			t.Fatal("the node is rebuilt during its maintenance")
		}
		w.Until(20*time.Second, "the maintenance expires, and the node is rebuilt", func() bool { return w.Map().Node(id).Out })
		node.Setup = func(o *daemon.Options) { o.Node.Name = "renamed" }
		node.Start()
		w.Whole()
		w.Until(20*time.Second, "it has its new name, and leads groups again", func() bool { return w.Map().NodeName(id) == "renamed" && leads() })
	})
}

// All nodes ask at the same instant, each through itself.
func TestSimultaneousRestartsTakeTurns(t *testing.T) {
	for _, o := range []Options{{Nodes: 3}, {Nodes: 2}} {
		t.Run(fmt.Sprint(o.Nodes, " nodes"), func(t *testing.T) {
			Run(t, o, func(t *testing.T, w *World) {
				turns := make(chan *Machine, o.Nodes)
				var holders atomic.Int32
				for _, m := range w.Machines() {
					client := m.Admin()
					go func() {
						if _, err := client.StartMaintenance(w.Ctx, manage.MaintenanceRequest{Node: "self", Restart: true, Wait: 300}); err != nil {
							t.Error(err)
						}
						if holders.Add(1) > 1 {
							t.Error("two nodes have the turn")
						}
						turns <- m
					}()
				}
				for range o.Nodes {
					m := <-turns
					if h := manage.HealthOf(m.Node().Map()); o.Nodes > 2 && h.Full != h.Groups {
						t.Errorf("a node has the turn before the last one has resynced: %+v", h)
					}
					w.Pass(2 * time.Second)
					m.Stop()
					w.Pass(5 * time.Second)
					holders.Add(-1)
					m.Start()
				}
				if _, err := w.Machine(0).Admin().AwaitStatus(w.Ctx, manage.WaitRequest{Seconds: 60}); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

func TestRestartDoesNotWaitForAMachineThatIsGone(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		gone, next := w.Others(w.Leader())[0], w.Leader()
		r := manage.MaintenanceRequest{Node: "self", Restart: true, Seconds: 10, Wait: 900}
		if _, err := gone.Admin().StartMaintenance(w.Ctx, r); err != nil {
			t.Fatal(err)
		}
		gone.CutPower()
		began := time.Now()
		_, err := next.Admin().StartMaintenance(w.Ctx, r)
		if took := time.Since(began); !errors.Is(err, manage.ErrUnconfirmed) || !strings.Contains(err.Error(), "is down") || took < 5*time.Second || took > 30*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
		r.Force = true
		if check, err := next.Admin().StartMaintenance(w.Ctx, r); err != nil || check.OK {
			t.Errorf("by force: %+v, %v", check, err)
		}
	})
}

func TestStatusNamesAnUnreachableAddress(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		cut := w.Others(w.Leader())[0]
		cut.Isolate() // gossip goes on
		awaitStatusText(w, w.Leader(), cut.Host+Port+" cannot be used: gossip arrives from there", "firewalls")
		if st, _ := w.Leader().Admin().Status(w.Ctx); strings.Contains(st.Text, "is down") || strings.Contains(st.Next, "start") {
			t.Errorf("%q, next %q", st.Text, st.Next)
		}
		cut.Kill()
		awaitStatusText(w, w.Leader(), cut.Host+Port+" is down", "start "+cut.Host)
	})
}

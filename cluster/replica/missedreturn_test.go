package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// missReturn kills the only whole copy while it makes the other member equal, and restarts that
// member. The leader then writes the whole copy's registration while the command that makes the
// other member primary is still being agreed. So the registration lists no lease for the primary.
func (r layered) missReturn() (whole, half *world.Machine) {
	whole, half = r.primary, r.others[0]
	if r.stopAt(partIsLaid, whole, whole, half) == nil {
		r.T.Fatal("no takeover has copied anything")
	}
	var renews, registers atomic.Bool
	r.when(func(m *world.Message) world.Fate {
		switch {
		case m.From == half.Host && m.Kind == wire.KindRenew && !renews.Load():
			return m.Refuse(wire.StatusBusy)
		case m.From == whole.Host && m.Kind == wire.KindPropose:
			registers.Store(true)
			return world.Fate(500 * time.Millisecond)
		}
		return world.Arrives
	})
	r.Kill(world.Vanish, whole)
	r.Kill(world.Kill, half)
	half.Start()
	r.Until(time.Minute, "the set has no primary, and names a member that has no lease yet", func() bool {
		return r.group().Primary.Node == state.NoNode && slices.Contains(r.group().InSync, half.Node().Self())
	})
	whole.Start()
	r.Until(time.Minute, "the whole copy's node asks to be registered", registers.Load)
	for _, m := range r.Others(r.Leader()) {
		defer m.Log().Hang()()
	}
	renews.Store(true)
	r.Pass(600 * time.Millisecond)
	r.when(nil)
	return whole, half
}

func TestR6WholeCopyReturnsBeforeThePrimaryHasALease(t *testing.T) {
	withLayers(t, world.Options{Copies: 2}, func(t *testing.T, r layered) {
		r.missReturn()
		r.wantFlushedBlocks()
	})
}

func TestR6WholeCopyStopsAgainAfterAMissedReturn(t *testing.T) {
	withLayers(t, world.Options{Copies: 2}, func(t *testing.T, r layered) {
		whole, _ := r.missReturn()
		r.Until(time.Minute, "it is in service", func() bool { return r.AllServe(whole) })
		r.Kill(world.Kill, whole)
		r.Pass(20 * time.Second)
		r.wantFlushedBlocks()
	})
}

// At level 10 the group hangs, which also shows that missReturn finds the right moment. The upgrade
// notes name both ways out.
func TestMissedReturnAtLevel10(t *testing.T) {
	for name, heal := range map[string]func(r layered, primary *world.Machine) error{
		"the level is raised":  func(r layered, _ *world.Machine) error { return r.Raise(11) },
		"the primary restarts": func(_ layered, primary *world.Machine) error { return primary.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			withLayers(t, world.Options{Copies: 2, Level: 10}, func(t *testing.T, r layered) {
				whole, half := r.missReturn()
				r.Pass(time.Minute)
				if g := r.group(); g.Primary != half.Node().Self() || !slices.Contains(g.Back, whole.Node().Self()) {
					t.Fatalf("the group does not wait for the node that has returned: %+v", g)
				}
				if err := heal(r, half); err != nil {
					t.Fatal(err)
				}
				r.wantFlushedBlocks()
			})
		})
	}
}

// The package restarts its node during an upgrade, if the cluster permits that. The request waits
// as long as it may, because a reboot goes ahead after a refusal, also out of turn.
func TestUpgradeStopsNoNodeWhoseReturnWasMissed(t *testing.T) {
	for _, minCopies := range []int{1, 2} {
		t.Run(fmt.Sprint("min-copies ", minCopies), func(t *testing.T) {
			withLayers(t, world.Options{Copies: 2, MinCopies: minCopies, Level: 10}, func(t *testing.T, r layered) {
				whole, half := r.missReturn()
				r.Pass(time.Minute)
				wayOut := "run `systemctl restart sheep` on node " + r.Map().NodeName(half.Node().Self().Node)
				for _, m := range []*world.Machine{whole, half} {
					check, err := m.Admin().OKToStop(r.Ctx, manage.StopRequest{Nodes: m.Host + world.Port})
					if err != nil || check.OK || !strings.Contains(strings.Join(check.Reasons, "; "), wayOut) {
						t.Fatalf("ok-to-stop %s: %+v, %v", m.Host, check, err)
					}
					began := r.Now()
					_, err = m.Admin().StartMaintenance(r.Ctx, manage.MaintenanceRequest{Node: m.Host + world.Port, Restart: true, Wait: 2})
					if err == nil || !strings.Contains(err.Error(), wayOut) || r.Now() < began+2*time.Second {
						t.Fatalf("restart of %s, after %v: %v", m.Host, r.Now()-began, err)
					}
				}
				if err := half.Stop(); err != nil {
					t.Fatal(err)
				}
				r.wantFlushedBlocks()
			})
		})
	}
}

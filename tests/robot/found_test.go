package robot

import (
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// These tests repeat faults that the robot has found. Unlike a seed, they do not change with it.

// TestNodeWithoutDrivesLeadsNoGroup: the in-sync sets resume with a node whose drives have failed.
func TestNodeWithoutDrivesLeadsNoGroup(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes a second")
	}
	run(t, 97, func(r *robot) {
		r.build(plan{nodes: 3, groups: 8})
		for _, c := range r.addGuest(manage.CreateRequest{Name: "single", Copies: 1}).cells {
			r.must(c.restore(), "write")
		}
		r.kill(world.Power, r.machines...)
		for _, d := range r.machines[0].drives {
			d.lost = true
			d.failed.Store(true)
		}
		for _, m := range r.machines {
			r.start(m)
		}
		for c, got := range r.visit(30 * time.Second) {
			if c.guest.name == "main" && got != works {
				r.fatalf("%v %s, although two copies are left", c, got)
			}
		}
		r.operate()
		r.expectHealth()
	})
}

// TestSlowLinkAndFailedDrive: a node keeps losing its lease, and jobs stall on it. Neither waiting
// nor new nodes help, so the remedies must lead to the link.
func TestSlowLinkAndFailedDrive(t *testing.T) {
	tier.Long(t)
	run(t, 28, func(r *robot) {
		r.build(plan{nodes: 6, groups: 8, twoNetworks: true})
		slow := r.machines[1]
		r.w.Net.Slow(slow.Host, slowLinkSpeed)
		slow.slowLink = true
		r.keepBusy(20 * time.Second)
		failed := r.machines[3].drives[0]
		failed.lost = true
		failed.failed.Store(true)
		r.keepBusy(10 * time.Second)
		r.testTruth()
		r.set("min-copies", "3")
		r.operate()
		if !r.idle() {
			r.operate()
		}
		r.expectHealth()
	})
}

// TestSlowLinkBetweenTwoDataNodes: neither has a third node to compare the other with.
func TestSlowLinkBetweenTwoDataNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes a second")
	}
	run(t, 185188121, func(r *robot) {
		r.build(plan{nodes: 3, groups: 8, witness: true})
		slow := r.machines[1]
		r.w.Net.Slow(slow.Host, slowLinkSpeed)
		slow.slowLink = true
		r.keepBusy(30 * time.Second)
		if found := codesOf(r.look(r.machines[0]).Findings); !slices.Contains(found, health.NodeSlow) {
			r.fatalf("guests wait for seconds, and the findings are %v", found)
		}
		r.operate()
		r.expectHealth()
	})
}

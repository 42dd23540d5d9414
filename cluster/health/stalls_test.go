package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Groups wait for a node on a slow link. Another node would change nothing.
func TestH4NewNodeIsNoRemedyForAStall(t *testing.T) {
	c := newModel(t, 5, 8)
	c.do(state.Command{NodeOut: &state.NodeOut{Node: 4, Out: true, Drain: true}})
	for _, g := range c.Map.Groups {
		r := c.Reports[g.Primary.Node]
		r.Stalls = append(r.Stalls, Stall{Job: Resync, Group: g.ID, For: ForNode, On: OfNode(1)})
	}
	k := Key{Code: Moving}
	if got := c.remedies(k); got != "manual" {
		t.Fatalf("the remedies are %q", got)
	}
	if text := Assess(c.Facts).Remedies(k)[0].Text; !strings.Contains(text, "the network and the load of n1") {
		t.Errorf("the remedy is %q", text)
	}
}

// A node has returned, and its resyncs stall. No setting brings the third copies back.
func TestH4SettingIsNoRemedyForAStall(t *testing.T) {
	c := newModel(t, 5, 8)
	for _, g := range c.Map.Groups {
		i := slices.IndexFunc(g.InSync, func(b state.Member) bool { return b != g.Primary })
		r := c.Reports[g.Primary.Node]
		r.Stalls = append(r.Stalls, Stall{Job: Resync, Group: g.ID, For: ForNode, On: OfNode(g.InSync[i].Node)})
		g.InSync = slices.Delete(slices.Clone(g.InSync), i, i+1)
	}
	for _, k := range []Key{{Code: CopiesMissing}, Assess(c.Facts).All(LossNotSurvived)[0].Key} {
		if got := c.remedies(k); got != "manual" {
			t.Errorf("the remedies of %s are %q", k.Code, got)
		}
	}
}

// With min-copies 3, a target whose drive has failed cannot leave its set. Whether a new node would
// replace it depends on that node's identity.
func TestH4NewNodeIsNoRemedyByChance(t *testing.T) {
	for i := range 8 {
		c := newModel(t, 3, 8)
		c.do(state.Command{Set: &state.Set{Key: "min-copies", Value: "3"}})
		g := c.Map.Groups[i]
		r := c.Reports[g.InSync[slices.IndexFunc(g.InSync, func(b state.Member) bool { return b != g.Primary })].Node]
		r.Drives[0].State, r.Lacks = Failed, []state.GroupID{g.ID}
		if got := c.remedies(Key{Code: TooFewCopies}); got != "mount | min-copies" {
			t.Errorf("group %d: the remedies are %q", g.ID, got)
		}
	}
}

// Jobs wait for a node that is down. They continue when the leader gives it up.
func TestH4WaitingEndsTheStallsOfANodeThatIsDown(t *testing.T) {
	c := newModel(t, 5, 8)
	c.kill(2)
	for _, g := range c.Map.Groups {
		r := c.Reports[g.Primary.Node]
		r.Stalls = append(r.Stalls, Stall{Job: Resync, Group: g.ID, For: ForNode, On: OfNode(2)})
	}
	if got := c.remedies(Key{Code: CopiesMissing}); got != "start | wait" {
		t.Errorf("the remedies are %q", got)
	}
}

// Resyncs wait for a node that is slow, and full too. No single step ends both.
func TestH4SeveralObstaclesLeaveARemedy(t *testing.T) {
	c := newModel(t, 3, 8)
	g := c.codedVDI()
	for _, r := range c.Reports {
		for i := range r.Drives {
			r.Drives[i].Size, r.Drives[i].Full, r.Drives[i].Writable = 1<<30, true, -1
		}
	}
	r := c.Reports[g.Primary.Node]
	r.Led = []Led{{Group: g.ID, Missing: 1, Unreadable: 1, Spare: -1, Problem: "the holder does not answer"}}
	r.Stalls = []Stall{{Job: Resync, Group: g.ID, For: ForNode, On: OfNode(1)}}
	if got := c.remedies(Key{Code: CopiesMissing}); got != "manual" {
		t.Errorf("the remedies are %q", got)
	}
}

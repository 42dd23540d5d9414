package health

import (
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

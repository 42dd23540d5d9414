package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestACodeCountsOnlyNodesInService(t *testing.T) {
	c := newModel(t, 6, 8)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "coded", Size: 1 << 30, Code: &state.Coding{Data: 4, Parity: 2}}})
	if got := c.remedies(Key{Code: CodeNoSpare}); got != "add-node | manual" {
		t.Errorf("without a spare node: %s", got)
	}
	c.kill(4)
	c.kill(5)
	lacks := Key{Code: CodeLacksNodes}
	if got := c.remedies(lacks); got != "start start | manual" {
		t.Errorf("with two nodes down: %s", got)
	}
	if v := Assess(c.Facts); !strings.Contains(v.Find(lacks).Text, "needs 6 nodes and has 4 in service") || len(v.All(CodeNoSpare)) > 0 {
		t.Errorf("%+v", v.Findings)
	}
}

func TestOneParityShardIsNoted(t *testing.T) {
	c := newModel(t, 4, 8)
	c.codedVDI()
	if v := Assess(c.Facts); len(v.Findings) != 1 || v.Findings[0].Code != CodeOneParity || v.Findings[0].Severity != Info {
		t.Errorf("%+v", v.Findings)
	}
}

func TestH4ForceIsNoRemedyForASilentHolder(t *testing.T) {
	c := newModel(t, 4, 8)
	g := c.codedVDI()
	silent := g.Holders[slices.IndexFunc(g.Holders, func(id state.NodeID) bool { return id != g.Primary.Node })]
	c.Reports[g.Primary.Node].Led = []Led{{Group: g.ID, Missing: 1, Unreadable: 1, Spare: -1}}
	c.Reports[g.Primary.Node].Stalls = []Stall{{Job: Resync, Group: g.ID, For: ForNode, On: OfNode(silent)}}
	if got := c.remedies(Key{Code: DataAway}); got != "manual" {
		t.Errorf("while a job waits for it, the remedies are %q", got)
	}
	c.Reports[g.Primary.Node].Stalls = nil
	delete(c.Reports, silent)
	if got := c.remedies(Key{Code: DataAway}); got != "manual" {
		t.Errorf("without its report, the remedies are %q", got)
	}
}

package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestOnlyWhatNeedsAPersonIsAWarning(t *testing.T) {
	back := func(c *model) {
		c.do(state.Command{Time: c.Now, Register: &state.Register{UUID: "2", Addr: "n2:7000", Cluster: "c", PrevInc: 1, Inc: 2, VNodes: 128, Leased: inService(c.Map)}})
		self := []state.Member{c.Map.Current(2)}
		c.do(state.Command{Time: c.Now, InService: &state.InService{Members: self, Leased: append(inService(c.Map), self...)}})
		c.Reports[2] = c.Reports[0]
	}
	later := func(c *model) { c.Now = c.Now.Add(2 * time.Hour) }
	for name, x := range map[string]struct {
		nodes    int
		then     func(*model)
		warnings string
	}{
		"a maintenance":           {3, func(*model) {}, ""},
		"that overstays":          {3, later, "copies-missing quorum-at-risk"},
		"the node catches up":     {3, back, ""},
		"too slowly":              {3, func(c *model) { back(c); later(c) }, "copies-missing loss-not-survived"},
		"a drive fails":           {3, func(c *model) { c.Reports[0].Drives[1].State = Failed }, "drive-failed copies-missing quorum-at-risk"},
		"a second node is silent": {5, func(c *model) { delete(c.Reports, 3) }, "node-unknown copies-missing"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newModel(t, x.nodes, 16)
			c.Now = time.Unix(1e9, 0)
			c.do(state.Command{Time: c.Now, StartMaintenance: &state.StartMaintenance{Node: 2, For: time.Hour, Restart: true, Force: true}})
			c.kill(2)
			x.then(c)
			v := Assess(c.Facts)
			var warnings []string
			for _, f := range v.Findings {
				if f.Severity != Info {
					warnings = append(warnings, string(f.Code))
				}
			}
			if got := strings.Join(warnings, " "); got != x.warnings {
				t.Errorf("the warnings are %q, not %q", got, x.warnings)
			}
			if !slices.ContainsFunc(v.Findings, Finding.IsTrouble) || v.Summary().Is != "degraded" {
				t.Errorf("the cluster passes for healthy: %+v", v.Summary())
			}
		})
	}
}

func TestNoRebuildIsPromisedDuringAMaintenance(t *testing.T) {
	c := newModel(t, 4, 16)
	c.Now = time.Unix(1e9, 0)
	c.do(state.Command{Time: c.Now, StartMaintenance: &state.StartMaintenance{Node: 2, For: time.Hour, Restart: true, Force: true}})
	c.kill(2)
	if text := c.waitWords(Op{Kind: Wait}, "", true); !strings.Contains(text, "not during its maintenance") {
		t.Error(text)
	}
}

package health

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A warning means that a person has something to do. What an operator has ordered, and what heals
// by itself in its usual time, is only information.

// catchUpTime is how long a node that has come into service may lack its copies without a warning.
const catchUpTime = 30 * time.Minute

var (
	// ofAbsence are the findings that follow from any node's absence.
	ofAbsence = []Code{CopiesMissing, TrashAway, QuorumAtRisk, LossNotSurvived, CodeLacksNodes, CodeNoSpare}
	// failures are the findings beside which an absence is no longer harmless.
	failures = []Code{NodeDown, NodeUnknown, NodeUnusable, NodeSlow, NodeCrashing, NodeFlapping, Detour, LogFull,
		DriveMissing, DriveFailed, NoSpaceToCopy}
)

func (f *Finding) expect() { f.Severity, f.Expected = Info, true }

// markExpected turns the warnings into information that end when the nodes in maintenance are back
// and have caught up. A trial tells them from those that the cluster has anyway.
func (v *View) markExpected() *View {
	follows := func(f Finding) bool { return slices.Contains(ofAbsence, f.Code) }
	failed := func(f Finding) bool { return f.Severity == Critical || slices.Contains(failures, f.Code) }
	if !slices.ContainsFunc(v.Findings, follows) || slices.ContainsFunc(v.Findings, failed) || !v.onlyExcusedNodesLack() {
		return v
	}
	var steps []Op
	for _, s := range v.down(func(*state.Node) bool { return true }) {
		if !v.excused(s.Node) {
			return v
		}
		steps = append(steps, Op{Kind: Start, Subject: s})
	}
	if steps == nil {
		if v.Find(Key{Code: CopiesMissing}) == nil {
			return v
		}
		steps = []Op{{Kind: Wait}}
	}
	after := v.settled(nil, steps)
	for i, f := range v.Findings {
		if follows(f) && after != nil && after.Find(f.Key) == nil {
			v.Findings[i].expect()
		}
	}
	v.sortFindings()
	return v
}

// excused reports whether a node is down for a maintenance, or has just come into service.
func (v *View) excused(id state.NodeID) bool {
	n := v.Map.Node(id)
	if n != nil && n.Up {
		return v.Now.Sub(n.Since).Abs() < catchUpTime
	}
	return v.Map.InMaintenance(id) && v.Now.Before(n.Maintenance.Until)
}

// onlyExcusedNodesLack reports whether each missing copy and shard is that of an excused node.
func (v *View) onlyExcusedNodesLack() bool {
	unexcused := func(id state.NodeID) bool { return !v.excused(id) }
	for i := range v.groups {
		g := &v.groups[i]
		lacksCopy := func(id state.NodeID) bool { return !slices.Contains(g.copies, id) && unexcused(id) }
		if len(g.copies) < g.pool.Copies && slices.ContainsFunc(g.Target, lacksCopy) ||
			g.led.Missing > 0 && (len(g.led.Lacking) == 0 || slices.ContainsFunc(g.led.Lacking, unexcused)) {
			return false
		}
	}
	return true
}

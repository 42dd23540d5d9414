package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
)

// This file is about nodes with different histories (docs/design/lineage.md).

// histories are the codes whose remedies replace those of lost nodes, the strongest first. The
// nodes of another history look lost, and the usual steps would give up their data.
var histories = []Code{Forked, Split}

// history returns the strongest of these findings, or nil.
func (v *View) history() *Finding {
	for _, code := range histories {
		if all := v.All(code); len(all) > 0 {
			return &all[0]
		}
	}
	return nil
}

// findHistories makes the findings about a split, and about other nodes that are forked.
func (v *View) findHistories() {
	if s := v.Own.Split; s != nil && v.Own.Rescue == (rescue.Pending{}) {
		others := Some(s.Others)
		text, rescued := "the rescued side ("+others+") runs apart from this one", others
		if s.Successor == nil {
			text, rescued = "the old side ("+others+") has continued, and may have newer writes", "each rescued node"
		}
		v.observe(Finding{Key: Key{Code: Split}, Text: "a rescue at " + s.Time.Local().Format(time.DateTime) + " has split the cluster: " + text,
			Remedies: []Remedy{newRemedy(endSplit(rescued), nil, Op{Kind: UndoRescue})}})
	}
	for _, p := range v.peers(func(r *Report) bool { return r.Fork != nil && v.Own.Fork == nil }) {
		fork := p.Report.Fork
		v.observe(Finding{Key: Key{Forked, OfNode(p.ID)}, Remedies: []Remedy{newRemedy(endFork(fork), nil, Op{Kind: KeepSide})},
			Text: fmt.Sprintf("%s is forked: it has changes that %s lacks, so guests may see old data%s", fork.Addr, fork.Other, forkTimes(fork))})
	}
	if own, other := v.Find(Key{Code: v.outage}), v.history(); v.outage.missesNodes() && other != nil {
		// A side of a split needs its own quorum first, but not by a rescue.
		own.Remedies = slices.DeleteFunc(own.Remedies, func(r Remedy) bool { return r.Loses || other.Code == Forked })
		own.Remedies = append(own.Remedies, other.Remedies...)
	}
}

func forkTimes(f *rescue.Fork) string {
	if f.Changed.IsZero() {
		return ""
	}
	text := " (the forked side's last change is from " + f.Changed.Local().Format(time.DateTime)
	if !f.Since.IsZero() {
		text += ", and the other side has continued since " + f.Since.Local().Format(time.DateTime) + " or earlier"
	}
	return text + ")"
}

// endFork names both ways out of a fork, and what each loses.
func endFork(f *rescue.Fork) string {
	return fmt.Sprintf("choose one side, and first save what you need of the other one (see \"Nodes were restored from old images\" in the manual). "+
		"To keep the data of %[1]s: stop all nodes that are not forked, run `sheep cluster rescue` on %[1]s, then start them one by one and run "+
		"`sheep cluster rescue --join` on each; that loses what they have written since the restore. "+
		"To keep the data of %[2]s: stop %[1]s, run `sheep node rm %[1]s` on %[2]s, and start it again with new, empty directories; "+
		"that loses what was written between the images and the restore", f.Addr, f.Other)
}

// endSplit is the advice while both sides of a rescue run. rescued names the rescued nodes.
func endSplit(rescued string) string {
	return "stop the guests of the rescued side, and run `sheep cluster rescue --undo --dry-run` on " + rescued +
		": it lists the VDIs that were written there, which `sheep vdi export` can save. Without --dry-run it returns the node " +
		"to the old cluster and discards those writes. To keep the rescued side instead, see \"If the rescue was a mistake\" in the manual"
}

func keepDivergedWrites(node string) string {
	return "run `sheep status` on " + node + ", which may have writes that this cluster lacks: it names the ways to keep them, or to discard them"
}

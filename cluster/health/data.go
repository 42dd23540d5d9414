package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// findData makes the findings about copies and shards.
func (v *View) findData() {
	var by [lost + 1][]state.GroupID
	var trash []state.GroupID
	for i := range v.groups {
		g := &v.groups[i]
		if s := g.standing(); !g.guests && (s >= stalled || g.led.Unreadable+g.led.Lost > 0) {
			trash = append(trash, g.ID)
		} else {
			by[s] = append(by[s], g.ID)
		}
	}
	find := func(code Code, groups []state.GroupID, format string) {
		if len(groups) > 0 {
			v.add(Key{Code: code}, fmt.Sprintf(format, v.share(groups)), groups...)
		}
	}
	by[lost] = v.findDoubts(by[lost])
	if missing := v.drives(Missing); len(missing) > 0 {
		find(DataLost, by[lost], "%s wait, the drives with their only copies are lost; missing: "+strings.ReplaceAll(v.names(missing), "%", "%%"))
	} else {
		find(DataLost, by[lost], "%s wait, the drives with their only copies have failed")
	}
	if v.allReturn(by[waiting]) {
		find(Returning, by[waiting], "%s wait for the rest of their nodes")
		by[waiting] = nil
	}
	v.findAway(by[waiting], by[undecodable])
	find(TooFewCopies, by[stalled], "writes to %s wait, too few copies are in sync")
	find(TrashAway, trash, "%s, which only deleted VDIs use, are not available")
	v.findMissing(by[degraded], by[fewerShards])
	find(Moving, by[moving], "%s are being moved")
	if groups, stripes := v.ledBy(func(l Led) int { return l.Lost }); stripes > 0 {
		f := v.add(Key{Code: DataDamaged}, units.Count(stripes, "stripe has", "stripes have")+" lost blocks, whose reads fail", groups...)
		f.Extent = stripes
		if _, stuck := v.ledBy(func(l Led) int { return l.Unmovable }); stuck > 0 {
			f.Text += "; the move of shards waits for those blocks"
		}
	}
}

func (v *View) share(groups []state.GroupID) string {
	return fmt.Sprintf("%d of %d groups", len(groups), len(v.groups))
}

// ledBy sums a figure of the primaries' reports over the groups that guests use.
func (v *View) ledBy(figure func(Led) int) (groups []state.GroupID, sum int) {
	for i := range v.groups {
		if g := &v.groups[i]; g.guests && figure(g.led) > 0 {
			groups, sum = append(groups, g.ID), sum+figure(g.led)
		}
	}
	return groups, sum
}

// allReturn reports whether groups without a primary all resume with the nodes in service.
func (v *View) allReturn(groups []state.GroupID) bool {
	if len(groups) == 0 {
		return false
	}
	due := map[state.GroupID]bool{}
	for _, g := range v.Map.ResumeDue(inService(v.Map), func(*state.Group) bool { return true }) {
		due[g.Group] = true
	}
	return !slices.ContainsFunc(groups, func(id state.GroupID) bool { return !due[id] })
}

func inService(m *state.Map) (list []state.Member) {
	for _, n := range m.Nodes {
		if b := m.Current(n.ID); m.InService(b) {
			list = append(list, b)
		}
	}
	return list
}

func (v *View) findAway(noPrimary, fewHolders []state.GroupID) {
	fewShards, stripes := v.ledBy(func(l Led) int { return l.Unreadable })
	var text string
	switch {
	case len(noPrimary) > 0:
		text = v.share(noPrimary) + " wait, no node in service has all their writes"
	case len(fewHolders) > 0:
		text = "reads of encoded data wait in " + v.share(fewHolders) + ", too few of their shards are in service"
	case stripes > 0:
		text = "reads of " + units.Count(stripes, "stripe", "stripes") + " wait, too few of their shards are left"
	default:
		return
	}
	v.add(Key{Code: DataAway}, text, slices.Concat(noPrimary, fewHolders, fewShards)...)
}

func (v *View) findMissing(fewCopies, fewHolders []state.GroupID) {
	fewShards, shards := v.ledBy(func(l Led) int { return l.Missing })
	text := fmt.Sprintf("%s have fewer than %d copies in sync", v.share(fewCopies), v.Groups.Copies)
	switch {
	case len(fewCopies) > 0 && len(fewHolders) > 0:
		text += fmt.Sprintf(", and %d more lack a holder of their shards", len(fewHolders))
	case len(fewCopies) > 0:
	case len(fewHolders) > 0:
		text = v.share(fewHolders) + " lack a holder of their shards"
	case shards > 0:
		text = fmt.Sprintf("%s missing or corrupt in %s; ", units.Count(shards, "shard", "shards"), units.Count(len(fewShards), "group", "groups"))
		if i := slices.IndexFunc(v.groups, func(g group) bool { return g.led.Problem != "" }); i >= 0 {
			text += "the rebuild fails: " + v.groups[i].led.Problem
		} else {
			text += "rebuilding"
		}
	default:
		return
	}
	var incomplete []state.NodeID
	for i := range v.groups {
		incomplete = append(incomplete, v.groups[i].incomplete...)
	}
	if len(incomplete) > 0 {
		text += "; files of objects are missing or damaged on " + v.names(ofNodes(incomplete))
	}
	f := v.add(Key{Code: CopiesMissing}, text, slices.Concat(fewCopies, fewHolders, fewShards)...)
	f.Extent = len(fewShards)
	for i := range v.groups {
		g := &v.groups[i]
		f.Extent += max(0, g.pool.Copies-len(g.copies)) + len(g.Holders) - len(g.holders)
	}
}

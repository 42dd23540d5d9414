package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// This file words the losses that the cluster would not survive, and the layouts that would.

// nodeExceptions has one entry for all nodes whose loss has the same effect.
func (v *View) nodeExceptions(s state.Survival) []Exception {
	m := v.Map
	var list []Exception
	for _, id := range slices.Sorted(maps.Keys(s.Nodes)) {
		effect := effectOf(s.Nodes[id])
		i := slices.IndexFunc(list, func(e Exception) bool { return e.Text == effect })
		if i < 0 {
			i, list = len(list), append(list, Exception{Text: effect, Next: nodeRemedy(m, v.Voters, s.Nodes[id])})
		}
		list[i].Nodes = append(list[i].Nodes, id)
	}
	for i, e := range list {
		var names []string
		for _, id := range e.Nodes {
			names = append(names, m.NodeName(id))
		}
		list[i].Text = fmt.Sprintf("without node %s, %s", someOf(names), e.Text)
	}
	return list
}

// someOf lists alternatives, as far as a line has room.
func someOf(names []string) string {
	last := len(names) - 1
	switch {
	case last == 0:
		return names[0]
	case last > namesMax:
		return fmt.Sprintf("%s or one of %d others", strings.Join(names[:namesMax], ", "), len(names)-namesMax)
	}
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

func effectOf(i state.Impact) string {
	switch {
	case i.NoQuorum && i.Unreadable > 0:
		return "there is no quorum, and some data has no copy"
	case i.NoQuorum:
		return "there is no quorum"
	case i.Unreadable > 0:
		return "some data has no copy"
	case i.Undecodable > 0:
		return "some encoded data has too few shards"
	}
	return "some writes wait for min-copies"
}

const (
	namesMax = 3
	// AddWitness follows the advice to add a node for its vote.
	AddWitness = "one with `--witness` is enough for the quorum"
	moreCopies = "keep more copies, with `sheep cluster alter-copy` and `sheep vdi alter-copy`"
)

func nodeRemedy(m *state.Map, voters []state.NodeID, i state.Impact) string {
	var steps, down []string
	nodes := 0
	for _, n := range m.Nodes {
		if n.Removed {
			continue
		}
		if nodes++; !n.Up && (n.VNodes > 0 && !n.Out || slices.Contains(voters, n.ID) || i.Unreadable+i.Unwritable+i.Undecodable > 0) {
			down = append(down, m.NodeName(n.ID))
		}
	}
	switch {
	case i.NoQuorum && nodes == 1:
		steps = append(steps, "add two nodes")
	case i.NoQuorum && nodes == 2:
		steps = append(steps, "add a third node ("+AddWitness+")")
	}
	if len(down) > 0 {
		steps = append(steps, "start node "+strings.Join(down[:min(len(down), namesMax)], ", "))
	}
	for _, p := range m.LivePools() {
		step := ""
		switch storing := len(m.Weights(p.Class)); {
		case i.Undecodable > 0 && p.Code.Data > 1 && storing < p.Code.Shards() && len(down) == 0:
			step = fmt.Sprintf("add nodes: code %s needs %d", p.Code.Erasure(), p.Code.Shards())
		case i.Unreadable+i.Unwritable == 0:
		case p.Copies == 1:
			step = moreCopies
		case p.MinCopies == p.Copies:
			step = "run `sheep cluster set min-copies default`"
		case storing <= p.MinCopies && len(down) == 0 && nodes > 1:
			step = "add a node that stores data"
			if p.Class != "" {
				step = fmt.Sprintf("add a node with %s drives, or use all drives with `sheep vdi alter-copy NAME --class any`", p.Class)
			} else if storing > 1 {
				step += fmt.Sprintf(", or keep %s with `sheep cluster alter-copy` and `sheep vdi alter-copy`", units.Count(storing, "copy", "copies"))
			}
		}
		if step != "" && !slices.Contains(steps, step) {
			steps = append(steps, step)
		}
	}
	if len(steps) == 0 {
		return "wait until resyncs are complete and votes are assigned"
	}
	return strings.Join(steps, "; ")
}

func zoneRemedy(m *state.Map, i state.Impact) string {
	var all, storing []string
	for _, n := range m.Nodes {
		if n.Up {
			all = append(all, n.Zone)
			if n.VNodes > 0 && !n.Draining {
				storing = append(storing, n.Zone)
			}
		}
	}
	switch copies := i.Unreadable+i.Unwritable > 0; {
	case slices.ContainsFunc(m.Nodes, func(n *state.Node) bool { return !n.Up && !n.Removed }):
		return "start the nodes that are down"
	case copies && CountZones(storing) < 3:
		return "store data in three zones: add nodes with another `--zone`"
	case !copies && i.Undecodable > 0 && TallyOf(m).Full == len(m.Groups):
		return "a zone holds more shards than the code can spare: add nodes with another `--zone`"
	case CountZones(all) < 3:
		return "add a node in a third zone; " + AddWitness
	case copies && TallyOf(m).Full == len(m.Groups):
		return "give every drive class and every copy a zone of its own: add nodes with another `--zone`"
	}
	return "wait until data and votes have moved"
}

// CountZones counts failure domains. A node without a zone is one of its own.
func CountZones(zones []string) int {
	n := 0
	for i, z := range zones {
		if z == "" || !slices.Contains(zones[:i], z) {
			n++
		}
	}
	return n
}

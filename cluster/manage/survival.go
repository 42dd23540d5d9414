package manage

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Survival says which single losses guests would not notice, as voters and copies are now.
type Survival struct {
	Drive      bool        `json:"drive"`
	Node       bool        `json:"node"`
	Zone       bool        `json:"zone" description:"without zones, each node is a zone"`
	Text       string      `json:"text" description:"continues 'Survives the loss of: '"`
	Exceptions []Exception `json:"exceptions,omitempty"`
}

// Exception is a loss that would stop guests.
type Exception struct {
	Nodes []state.NodeID `json:"nodes,omitempty" description:"each of them alone"`
	Zone  string         `json:"zone,omitempty"`
	Text  string         `json:"text"`
	Next  string         `json:"next" description:"the remedy"`
}

// SurvivalOf puts state.Map.Survival into words. voters are the UUIDs of raft's voters.
func SurvivalOf(m *state.Map, voters []string) Survival {
	s := m.Survival(voters)
	out := Survival{Drive: s.AnyNode(), Node: s.AnyNode(), Zone: s.AnyZone()}
	switch {
	case !s.Now.Survived():
		out.Text = "nothing more: some requests wait already"
	case !s.AnyNode():
		out.Text, out.Exceptions = "not every drive or node", nodeExceptions(m, voters, s)
	case !s.Zoned:
		out.Text = "any drive, any node"
	case s.AnyZone():
		out.Text = "any drive, any node, any zone"
	default:
		zones := slices.Sorted(maps.Keys(s.Zones))
		out.Text = "any drive, any node; not zone " + someOf(zones)
		for _, z := range zones {
			text := fmt.Sprintf("without zone %s, %s", z, effectOf(s.Zones[z]))
			out.Exceptions = append(out.Exceptions, Exception{Zone: z, Text: text, Next: zoneRemedy(m, s.Zones[z])})
		}
	}
	return out
}

// nodeExceptions has one entry for all nodes whose loss has the same effect.
func nodeExceptions(m *state.Map, voters []string, s state.Survival) []Exception {
	var list []Exception
	for _, id := range slices.Sorted(maps.Keys(s.Nodes)) {
		effect := effectOf(s.Nodes[id])
		i := slices.IndexFunc(list, func(e Exception) bool { return e.Text == effect })
		if i < 0 {
			i, list = len(list), append(list, Exception{Text: effect, Next: nodeRemedy(m, voters, s.Nodes[id])})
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
	addWitness = "one with `--vnodes 0` is enough for the quorum"
	moreCopies = "keep more copies, with `sheep cluster alter-copy` and `sheep vdi alter-copy`"
)

func nodeRemedy(m *state.Map, voters []string, i state.Impact) string {
	var steps, down []string
	nodes := 0
	for _, n := range m.Nodes {
		if n.Removed {
			continue
		}
		if nodes++; !n.Up && (n.VNodes > 0 && !n.Out || slices.Contains(voters, n.UUID) || i.Unreadable+i.Unwritable+i.Undecodable > 0) {
			down = append(down, m.NodeName(n.ID))
		}
	}
	switch {
	case i.NoQuorum && nodes == 1:
		steps = append(steps, "add two nodes")
	case i.NoQuorum && nodes == 2:
		steps = append(steps, "add a third node ("+addWitness+")")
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
				step += fmt.Sprintf(", or keep %s with `sheep cluster alter-copy` and `sheep vdi alter-copy`", Copies(storing))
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
	case copies && countZones(storing) < 3:
		return "store data in three zones: add nodes with another `--zone`"
	case !copies && i.Undecodable > 0 && HealthOf(m).Full == len(m.Groups):
		return "a zone holds more shards than the code can spare: add nodes with another `--zone`"
	case countZones(all) < 3:
		return "add a node in a third zone; " + addWitness
	case copies && HealthOf(m).Full == len(m.Groups):
		return "give every drive class and every copy a zone of its own: add nodes with another `--zone`"
	}
	return "wait until data and votes have moved"
}

// countZones counts failure domains. A node without a zone is one of its own.
func countZones(zones []string) int {
	n := 0
	for i, z := range zones {
		if z == "" || !slices.Contains(zones[:i], z) {
			n++
		}
	}
	return n
}

// Formatted is the answer of /v1/format.
type Formatted struct {
	OK       bool     `json:"ok"`
	Warnings []string `json:"warnings,omitempty" description:"choices that defeat the layout of the nodes"`
}

// FormatWithWarnings is Format, and returns what the node has to say about the choices.
func (c *Client) FormatWithWarnings(ctx context.Context, r FormatRequest) (Formatted, error) {
	return fetch[Formatted](ctx, c, http.MethodPost, "/v1/format", r)
}

// Warnings names the choices of a format that defeat the layout of the nodes. A single node gets
// none: it is a trial, or the first of more.
func (r FormatRequest) Warnings(nodes []Node) (list []string) {
	var all, storing []string
	for _, n := range nodes {
		if all = append(all, n.Zone); n.VNodes > 0 {
			storing = append(storing, n.Zone)
		}
	}
	if len(all) < 2 || len(storing) == 0 {
		return nil
	}
	warn := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	l, _ := r.Layout()
	if err := l.CheckNodes(storing); err != nil {
		warn("%v. Add nodes, or choose other copies with `sheep cluster alter-copy`.", err)
	} else if r.Code != "" && l.Nodes() == len(storing) {
		warn("code %s uses all %d nodes, so no node can take over the shards of one that fails. Add a node.", r.Code, len(storing))
	}
	r.Copies = l.Copies
	least, copies := r.MinCopies, min(r.Copies, len(storing))
	if least == 0 {
		least = state.DefaultMinCopies(r.Copies)
	}
	switch {
	case r.Copies > len(storing):
		effect := "the cluster stays degraded"
		if copies <= least {
			effect += ", and writes wait unless " + units.Count(least, "storage node is", "storage nodes are") + " up"
		}
		warn("%s need as many nodes that store data, and there are %d: %s. Add nodes, or run `sheep cluster alter-copy -c %d`.",
			Copies(r.Copies), len(storing), effect, copies)
	case r.Copies == 1 && len(storing) > 1:
		warn("with 1 copy, the loss of any drive loses data of all VDIs. `sheep cluster alter-copy -c %d` keeps more.", min(3, len(storing)))
	case least == r.Copies && least > 1:
		warn("min-copies equals the number of copies, so writes wait whenever a node is down. `sheep cluster set min-copies default` changes that.")
	}
	zones, storingZones := countZones(all), countZones(storing)
	switch perZone := (copies + storingZones - 1) / storingZones; {
	case len(all) == 2:
		warn("two nodes have no quorum while either is down. Add a third node; %s.", addWitness)
	case zones == 2:
		warn("with two zones, one holds the majority of the votes, and the cluster stops without it. Add a node in a third zone; %s.", addWitness)
	case zones > 2 && perZone > 1 && copies-perZone < least:
		warn("%d of the %d copies share a zone, and writes wait without it. Add nodes that store data in another zone.", perZone, copies)
	}
	return list
}

package health

import (
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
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

// exception returns the entry for a zone, or the first one for nodes.
func (s *Survival) exception(about Subject) Exception {
	return s.Exceptions[slices.IndexFunc(s.Exceptions, func(e Exception) bool { return e.Zone == about.Name })]
}

// findExposure fills in v.Survives, and makes the findings about what could go wrong.
//
// A node ends when its first drive fails, and keeps at most one copy of a group on all its drives.
// So the cluster survives the loss of any drive exactly if it survives the loss of any node.
func (v *View) findExposure() {
	s := v.survival()
	out := Survival{Drive: s.AnyNode(), Node: s.AnyNode(), Zone: s.AnyZone()}
	switch {
	case !s.Now.Survived() && v.requestsWait():
		out.Text = "nothing more: some requests wait already"
	case !s.Now.Survived():
		out.Text = "not known, since some nodes do not respond"
	case !s.AnyNode():
		out.Text, out.Exceptions = "not every drive or node", v.nodeExceptions(s)
		// Fewer than three voters never have a vote to spare. That is a choice, and no emergency.
		if i := slices.IndexFunc(out.Exceptions, func(e Exception) bool { return s.Nodes[e.Nodes[0]].NoQuorum }); i >= 0 && len(v.Voters) > 2 {
			v.add(Key{Code: QuorumAtRisk}, out.Exceptions[i].Text)
		} else {
			v.add(Key{Code: LossNotSurvived}, out.Exceptions[0].Text)
		}
	case slices.ContainsFunc(v.groups, func(g group) bool { return g.guests && g.unlisted }):
		out = Survival{Text: "not known until the shards have been listed"}
	case len(v.cutApart(v.unknown)) > 0:
		out = Survival{Text: "not known, since some nodes cannot reach each other"}
	case !s.Zoned:
		out.Text = "any drive, any node"
	case s.AnyZone():
		out.Text = "any drive, any node, any zone"
	default:
		zones := slices.Sorted(maps.Keys(s.Zones))
		out.Text = "any drive, any node; not zone " + someOf(zones)
		for _, z := range zones {
			e := Exception{Zone: z, Text: "without zone " + z + ", " + effectOf(s.Zones[z]), Next: zoneRemedy(v.Map, s.Zones[z])}
			out.Exceptions = append(out.Exceptions, e)
			v.add(Key{LossNotSurvived, Subject{Kind: KindZone, Name: z}}, e.Text)
		}
	}
	if out.Node && v.Find(Key{Code: DataDamaged}) != nil {
		out.Text += "; this excludes the blocks that are lost already"
	}
	if filling := v.All(Filling); out.Node && len(filling) > 0 {
		var sources []string
		for _, f := range filling {
			sources = append(sources, f.Subject.Name)
		}
		out.Text += "; not the source " + Some(sources)
	}
	v.Survives = out
	if slices.ContainsFunc(v.Map.LivePools(), func(p *state.Pool) bool { return p.MinCopies < state.DefaultMinCopies(p.Copies) }) {
		v.add(Key{Code: MinCopiesLow}, "with min-copies 1, a write may be stored on one node only, and is lost if that node's drive fails")
	}
}

func (v *View) requestsWait() bool {
	return v.noQuorum(func(state.NodeID) bool { return false }) ||
		slices.ContainsFunc(v.groups, func(g group) bool {
			return g.guests && (g.standing() >= stalled || g.led.Unreadable > 0 || g.Narrowed())
		})
}

// survival tries the loss of each node and each zone. Nodes that did not report count as lost (H2).
func (v *View) survival() state.Survival {
	s := state.Survival{
		Now:   v.impact(v.unknown),
		Zoned: slices.ContainsFunc(v.Map.Nodes, func(n *state.Node) bool { return n.Up && n.Zone != "" }),
		Nodes: impacts(v, func(n *state.Node) state.NodeID { return n.ID }),
	}
	if s.Zoned {
		s.Zones = impacts(v, func(n *state.Node) string { return n.Zone })
		delete(s.Zones, "")
	}
	return s
}

// impact is what guests would notice without the nodes for which gone is true.
func (v *View) impact(gone func(state.NodeID) bool) state.Impact {
	sum := state.Impact{NoQuorum: v.noQuorum(gone)}
	for i := range v.groups {
		if g := &v.groups[i]; g.guests {
			sum = plus(sum, g.without(gone))
		}
	}
	return sum
}

// impacts has the impact of each failure domain whose loss is not survived. It visits each group
// only for the domains that hold a part of it.
func impacts[D comparable](v *View, domain func(*state.Node) D) map[D]state.Impact {
	without := func(d D) func(state.NodeID) bool {
		return func(id state.NodeID) bool { return domain(v.Map.Nodes[id]) == d || v.unknown(id) }
	}
	all := map[D]state.Impact{}
	for _, n := range v.Map.Nodes {
		if n.Up && v.noQuorum(without(domain(n))) {
			all[domain(n)] = state.Impact{NoQuorum: true}
		}
	}
	var seen []D
	for i := range v.groups {
		g := &v.groups[i]
		seen = seen[:0]
		g.involves(func(id state.NodeID) bool {
			if d := domain(v.Map.Nodes[id]); g.guests && !slices.Contains(seen, d) {
				seen = append(seen, d)
				if impact := g.without(without(d)); !impact.Survived() {
					all[d] = plus(all[d], impact)
				}
			}
			return false
		})
	}
	return all
}

func (v *View) noQuorum(gone func(state.NodeID) bool) bool {
	votes := 0
	for _, id := range v.Voters {
		if n := v.Map.Node(id); n != nil && n.Up && !gone(id) {
			votes++
		}
	}
	return votes <= len(v.Voters)/2
}

func plus(a, b state.Impact) state.Impact {
	return state.Impact{NoQuorum: a.NoQuorum || b.NoQuorum, Unreadable: a.Unreadable + b.Unreadable,
		Unwritable: a.Unwritable + b.Unwritable, Undecodable: a.Undecodable + b.Undecodable}
}

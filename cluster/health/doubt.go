package health

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A group may have copies and still wait: they may lack flushed writes (R39), or another copy has
// shown that they do (R40).

// findDoubts makes the findings about such groups, and returns the other lost ones.
func (v *View) findDoubts(lost []state.GroupID) (rest []state.GroupID) {
	var doubted, disputed []state.GroupID
	var damaged []state.NodeID
	inDoubt := v.inDoubt()
	for _, id := range lost {
		switch g := v.Map.Group(id); {
		case len(g.Disputed) > 0 && !g.Narrowed(): // a narrowed one has lost its own copies since
			disputed = append(disputed, id)
		case len(inDoubt[id]) > 0:
			doubted, damaged = append(doubted, id), append(damaged, inDoubt[id]...)
		default:
			rest = append(rest, id)
		}
	}
	if len(doubted) > 0 {
		v.add(Key{Code: DataInDoubt}, fmt.Sprintf("%s wait for a healthy copy, since files on %s are damaged or missing",
			v.share(doubted), v.names(ofNodes(damaged))), doubted...)
	}
	v.findDisputes(disputed)
	return rest
}

// inDoubt has the nodes in service whose copy of a group is in doubt.
func (f *Facts) inDoubt() map[state.GroupID][]state.NodeID {
	nodes := map[state.GroupID][]state.NodeID{}
	for _, n := range f.Map.Nodes {
		if r := f.report(n.ID); r != nil {
			for _, d := range r.Doubts {
				nodes[d.Group] = append(nodes[d.Group], n.ID)
			}
		}
	}
	return nodes
}

func ofNodes(ids []state.NodeID) (list []Subject) {
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		list = append(list, OfNode(id))
	}
	return list
}

// awaitHealthyCopy offers the members that are away before force.
func (p *planner) awaitHealthyCopy() {
	var damaged []state.NodeID
	members, inDoubt := map[state.NodeID]bool{}, p.inDoubt()
	for _, id := range p.Find(p.key).groups {
		damaged = append(damaged, inDoubt[id]...)
		for _, b := range p.Map.Group(id).InSync {
			members[b.Node] = true
		}
	}
	drives := slices.DeleteFunc(p.drives(Missing, Failed), func(s Subject) bool { return !members[s.Node] })
	absent := slices.Concat(drives, p.down(func(n *state.Node) bool { return members[n.ID] }))
	if len(absent) > 0 {
		p.advise(p.bringBack(absent)...)
	} else {
		p.advise(Op{Kind: Manual, Arg: "if another node or drive has a copy, bring it back; the log of " + p.names(ofNodes(damaged)) + " says what is damaged"})
	}
	if !p.giveUpQuarantined(absent) {
		p.offer(absent, Op{Kind: Force})
	}
}

// noteDoubts counts a group that waits because of a dispute or of copies in doubt, and reports
// whether it does. set is with whom it would continue.
func (p *ForcePlan) noteDoubts(g *state.Group, set []state.Member, inDoubt []state.NodeID) bool {
	continues := func(id state.NodeID) bool {
		return slices.ContainsFunc(set, func(b state.Member) bool { return b.Node == id })
	}
	for _, id := range g.Disputed {
		if !continues(id) {
			noteNode(&p.Overruled, id)
		}
	}
	if slices.ContainsFunc(inDoubt, continues) || len(g.Disputed) > 0 && len(set) > 0 && !slices.ContainsFunc(g.Disputed, continues) {
		p.Incomplete++
	}
	return len(g.Disputed)+len(inDoubt) > 0
}

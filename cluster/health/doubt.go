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
	var damaged, disputing []state.NodeID
	inDoubt := v.inDoubt()
	for _, id := range lost {
		switch g := v.Map.Group(id); {
		case len(g.Disputed) > 0:
			disputed, disputing = append(disputed, id), append(disputing, g.Disputed...)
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
	if len(disputed) > 0 {
		v.add(Key{Code: DataDisputed}, fmt.Sprintf("%s wait for a decision, since they have continued without flushed writes that are still on %s",
			v.share(disputed), v.names(ofNodes(disputing))), disputed...)
	}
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

// awaitHealthyCopy offers the members that are away before force, or else the missing files.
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
		p.advise(Op{Kind: Manual, Arg: "if files below obj/ are missing, put them back (look in lost+found), and restart " + p.names(ofNodes(damaged))})
	}
	if !p.giveUpQuarantined(absent) {
		p.offer(absent, Op{Kind: Force})
	}
}

// decideDispute offers both sides. Force takes the disputing copies if their nodes are in service.
func (p *planner) decideDispute() {
	var ids []state.NodeID
	for _, id := range p.Find(p.key).groups {
		ids = append(ids, p.Map.Group(id).Disputed...)
	}
	names, force := p.names(ofNodes(ids)), Op{Kind: Force}
	starts := p.bringBack(p.down(func(n *state.Node) bool { return slices.Contains(ids, n.ID) }))
	p.list = append(p.list,
		newRemedy("stop the guests of these VDIs; to get those writes back, and give up what was written since, run `sheep cluster recover force` with "+
			names+" running", nil, append(starts, force)...),
		newRemedy("to give up those writes instead, stop "+names+" before `sheep cluster recover force`", nil, Op{Kind: Manual, Arg: "stop " + names}, force))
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

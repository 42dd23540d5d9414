package health

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// A dispute (R40) pauses a whole group until it is narrowed, and then only the lost layers. A force
// has a different price in the two cases, so the advice and the preview tell them apart.

const blockBytes = 4096

// narrowed reports whether a group is disputed, and would keep its members in a force.
func (g *group) narrowed() bool { return g.Narrowed() && g.standing() < waiting }

// findDisputes makes the finding. whole are the disputed groups that serve nothing.
func (v *View) findDisputes(whole []state.GroupID) {
	groups, restoring := whole, len(whole) == 0
	v.lostLayers = layerLosses{}
	for i := range v.groups {
		if g := &v.groups[i]; g.narrowed() {
			groups, restoring = append(groups, g.ID), restoring && v.restores(g.Group)
			v.lostLayers.add(v.Map, g.Group, nil)
		}
	}
	format := "some objects in %s wait for a decision, since they lack flushed writes that are still on %s"
	switch {
	case len(groups) == 0:
		return
	case len(whole) > 0:
		format = "%s wait for a decision, since they have continued without flushed writes that are still on %s"
	case restoring:
		format = "some objects in %s wait while their flushed writes are restored from %s"
	}
	v.add(Key{Code: DataDisputed}, fmt.Sprintf(format, v.share(groups), v.names(ofNodes(v.disputing(groups)))), groups...)
}

func (f *Facts) restores(g *state.Group) bool {
	return slices.ContainsFunc(g.Differences, func(d state.Difference) bool {
		return d.Chosen && !d.Absent && f.Map.InService(f.Map.Current(d.Node))
	})
}

func (f *Facts) disputing(groups []state.GroupID) (ids []state.NodeID) {
	for _, id := range groups {
		ids = append(ids, f.Map.Group(id).Disputed...)
	}
	return ids
}

// ofDisputes is the health of a VDI as far as narrowed disputes go.
func (v *View) ofDisputes(vdi *state.VDI) VDIHealth {
	if v.lostLayers.of(v.Map, vdi).givenUp > 0 {
		return VDIPaused
	}
	return VDIHealthy
}

// decideDispute offers both sides. Force takes the disputing copies if their nodes are in service.
// The first remedy never costs a VDI that has lost nothing.
func (p *planner) decideDispute() {
	groups, whole, restoring, absent := p.Find(p.key).groups, false, true, false
	for _, id := range groups {
		g := p.Map.Group(id)
		whole, restoring = whole || !g.Narrowed() || g.Lost(), restoring && p.restores(g)
		absent = absent || slices.ContainsFunc(g.Differences, func(d state.Difference) bool { return d.Absent })
	}
	ids := p.disputing(groups)
	names, force := p.names(ofNodes(ids)), Op{Kind: Force}
	starts := slices.Clip(p.bringBack(p.down(func(n *state.Node) bool { return slices.Contains(ids, n.ID) })))
	remedy := func(text string, steps ...Op) { p.list = append(p.list, newRemedy(text, nil, steps...)) }
	manual := func(text string) { remedy(text, append(starts, Op{Kind: Manual, Arg: text})...) }
	const run, limits = "`sheep cluster recover force`", "which limits the dispute to the blocks that were lost"
	switch {
	case whole:
		manual("keep " + names + " running until the copies are compared, " + limits + "; the primaries log what prevents that")
	case restoring:
		remedy("wait; if this lasts, the primaries log why", Op{Kind: Wait})
		return
	case absent:
		manual("mount or repair the drives of " + names + ", from which those writes cannot be read now")
		remedy("to give up those writes instead, run "+run, force)
		return
	default:
		remedy("stop the guests of these VDIs; to get those writes back, in place of any later ones to the same blocks, run "+
			run+" with "+names+" running", append(starts, force)...)
	}
	remedy("to give up those writes instead, stop "+names+" before "+run, Op{Kind: Manual, Arg: "stop " + names}, force)
	if whole {
		remedy("to get them back, and give up what ALL VDIs have written to these groups since, stop their guests and run "+
			run+" with "+names+" running", append(starts, force)...)
	}
}

// layerLoss is what a force makes of a layer's lost blocks, in bytes. Loss has the same fields.
type layerLoss struct{ restored, replaced, givenUp uint64 }

// layerLosses has them by vid.
type layerLosses map[uint32]layerLoss

// add counts a narrowed group. choice is the result of state.Map.Choice.
func (sums layerLosses) add(m *state.Map, g *state.Group, choice *state.Difference) {
	largest := map[[2]uint32]state.LostLayer{} // several copies may have the same writes
	for _, d := range g.Differences {
		for _, l := range d.Layers {
			if at := [2]uint32{l.Vid, l.Index}; (choice == nil || choice.Node == d.Node) && l.Blocks > largest[at].Blocks {
				largest[at] = l
			}
		}
	}
	for _, l := range largest {
		sum, v := sums[l.Vid], m.VDI(l.Vid)
		if choice == nil || v == nil || m.GroupFor(v, l.Index) != g.ID { // or it has moved to another pool
			sum.givenUp += uint64(l.Blocks) * blockBytes
		} else {
			sum.restored, sum.replaced = sum.restored+uint64(l.Blocks)*blockBytes, sum.replaced+uint64(l.Rewritten)*blockBytes
		}
		sums[l.Vid] = sum
	}
}

// of adds up the layers through which a VDI reads.
func (sums layerLosses) of(m *state.Map, v *state.VDI) (all layerLoss) {
	for ; v != nil && len(sums) > 0; v = m.VDI(v.Parent) {
		l := sums[v.Vid]
		all = layerLoss{all.restored + l.restored, all.replaced + l.replaced, all.givenUp + l.givenUp}
	}
	return all
}

// planDecision adds a narrowed group that keeps its members.
func (p *ForcePlan) planDecision(m *state.Map, g *state.Group) {
	choice := m.Choice(g, inService(m))
	if p.Decided++; p.layers == nil {
		p.layers = layerLosses{}
	}
	if p.layers.add(m, g, choice); choice == nil {
		for _, id := range g.Disputed {
			noteNode(&p.Overruled, id)
		}
	}
}

// decided words what becomes of a VDI's disputed writes.
func (l Loss) decided() (parts []string) {
	switch back := units.Human(l.Restored) + " of lost writes come back"; {
	case l.Replaced > 0:
		parts = append(parts, back+" and REPLACE up to "+units.Human(l.Replaced)+" of later writes")
	case l.Restored > 0:
		parts = append(parts, back+", and all later writes stay")
	}
	if l.GivenUp > 0 {
		parts = append(parts, units.Human(l.GivenUp)+" of lost writes are GIVEN UP")
	}
	return parts
}

package balance

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// DriveMove takes a group to another drive of its node.
type DriveMove struct {
	Group state.GroupID
	To    int // the index in Report.Drives
}

// WithinNode plans the moves between the drives of one node. Groups on a drive of the wrong class
// move first; misplaced are those for which no drive has room. The drives are evened out only if
// the placement follows capacity.
func WithinNode(m *state.Map, r *Report) (moves []DriveMove, misplaced []Shortage) {
	drives := drivesOf(m, r)
	for _, d := range drives { // between drives, a group's shards move with its copy
		for _, c := range d.shards {
			if i := slices.IndexFunc(d.copies, func(o Copy) bool { return o.Group == c.Group }); i >= 0 {
				d.copies[i].Bytes += c.Bytes
			} else {
				d.copies = append(d.copies, c)
			}
		}
	}
	return withinNode(m, drives)
}

func withinNode(m *state.Map, drives []*drive) (moves []DriveMove, misplaced []Shortage) {
	for _, d := range drives {
		// Other copies are about to go, or are being written by a resync.
		d.copies = slices.DeleteFunc(d.copies, func(c Copy) bool {
			g := m.Group(c.Group)
			if g != nil && c.Shards {
				return !slices.Contains(g.Holders, d.node) || !slices.Contains(g.PlannedHolders(), d.node)
			}
			return g == nil || !slices.Contains(g.Target, d.node) || !inSync(m, g, d.node)
		})
		for i, c := range slices.Backward(d.copies) {
			class := classOf(m, c.Group)
			if d.takes(class) {
				continue
			}
			if to := emptiest(drives, class, c.Bytes); to != nil {
				moves = append(moves, DriveMove{d.shift(i, to).Group, to.index})
			} else if c.Bytes > 0 {
				misplaced = append(misplaced, Shortage{c.Group, d.node, c.Bytes})
			}
		}
	}
	if m.Settings.Placement == state.ByCapacity && len(drives) > 1 {
		even(drives, nodeTolerance,
			func(c Copy, _, to *drive) bool { return to.takes(classOf(m, c.Group)) },
			func(c Copy, _, to *drive) { moves = append(moves, DriveMove{c.Group, to.index}) })
	}
	return moves, misplaced
}

func classOf(m *state.Map, id state.GroupID) string { return m.Pools[id.Pool()].Class }

// inSync reports whether the node's present incarnation is in the group's set.
func inSync(m *state.Map, g *state.Group, id state.NodeID) bool {
	b := m.Current(id)
	return m.Intact(b) && slices.Contains(g.InSync, b)
}

package health

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// This file answers "would it fit?", drive by drive and within the fill limit (R33). Every group is
// taken to have its pool's mean size.

// Shortage describes the copies that wait for space on a node, because its drives have reached the
// fill limit and the rules allow no other node that has room.
type Shortage struct {
	Node   state.NodeID `json:"node"`
	Class  string       `json:"class,omitempty" description:"of the drives that they need; absent: any"`
	Groups int          `json:"groups"`
	Bytes  uint64       `json:"bytes" description:"that wait to be copied"`

	// The rest is absent in a node's own report.
	Label   string   `json:"label,omitempty" description:"the node's name and address"`
	Zone    string   `json:"zone,omitempty"`
	Drives  []string `json:"drives,omitempty" description:"the node's working drives of the class"`
	Missing uint64   `json:"missing,omitempty" description:"bytes to free or to add there"`
}

// Text says how much space is missing, and where.
func (s Shortage) Text() string {
	where := titleIn(s.Label)
	if s.Zone != "" {
		where += " in zone " + s.Zone
	}
	drives := strings.Join(s.Drives, ", ")
	if drives == "" {
		drives = strings.Join(strings.Fields("no working "+s.Class+" drive"), " ")
	}
	return fmt.Sprintf("%s on %s (%s), for %s", units.Human(s.Missing), where, drives, groupCount(s.Groups))
}

// SpaceMissing words the first of several shortages.
func SpaceMissing(list []Shortage) string {
	var texts []string
	for _, s := range list {
		texts = append(texts, s.Text())
	}
	return "space is missing: " + Some(texts)
}

func addShortage(list []Shortage, s Shortage) []Shortage {
	i := slices.IndexFunc(list, func(o Shortage) bool { return o.Node == s.Node && o.Class == s.Class })
	if i < 0 {
		return append(list, s)
	}
	list[i].Groups, list[i].Bytes = list[i].Groups+s.Groups, list[i].Bytes+s.Bytes
	return list
}

// reportedShortages sums up the nodes' reports by node and class.
func (f *Facts) reportedShortages() (list []Shortage) {
	for _, n := range f.Map.Nodes {
		if r := f.Reports[n.ID]; r != nil {
			for _, s := range r.Shortages {
				list = addShortage(list, s)
			}
		}
	}
	return list
}

// shortagesOf lists the copies that wait for space. The largest shortage comes first.
func shortagesOf(f Facts) []Shortage {
	list := f.reportedShortages()
	for _, s := range f.foreseen {
		list = addShortage(list, s)
	}
	if len(list) == 0 {
		return nil
	}
	return f.inventory().locate(list)
}

// locate compares what waits with the room on each node's drives, and sorts the list.
func (inv *inventory) locate(list []Shortage) []Shortage {
	for i := range list {
		s := &list[i]
		if s.Label = fmt.Sprint("node ", s.Node); inv.m.Node(s.Node) != nil {
			s.Label, s.Zone = inv.m.NodeLabel(s.Node), inv.m.Node(s.Node).Zone
		}
		for _, d := range inv.receivers(s.Node, s.Class) {
			s.Drives = append(s.Drives, d.Path)
		}
		s.Missing = uint64(max(float64(s.Bytes)-inv.roomFor(*s), float64(s.Bytes)/float64(max(s.Groups, 1))))
	}
	slices.SortStableFunc(list, func(a, b Shortage) int { return cmp.Compare(b.Missing, a.Missing) })
	return list
}

// roomFor is what the drives that could end a shortage may still take. A drive beyond the fill
// limit counts only if all are.
func (inv *inventory) roomFor(s Shortage) (room float64) {
	best, seen := math.Inf(-1), map[*fileSystem]bool{}
	for _, d := range inv.receivers(s.Node, s.Class) {
		if !seen[d.fs] {
			left := d.fs.copyRoom(inv.m.Settings, false)
			seen[d.fs], room, best = true, room+max(left, 0), max(best, left)
		}
	}
	if len(seen) > 0 && room == 0 {
		return best
	}
	return room
}

// receivers are the drives of a node that can get more groups which need a class.
func (inv *inventory) receivers(id state.NodeID, class string) []*drive {
	return slices.DeleteFunc(slices.Clone(inv.byNode[id]), func(d *drive) bool { return !d.takes(class) })
}

// emptiest returns the drive with the most room, if that is enough for need bytes.
func (inv *inventory) emptiest(drives []*drive, need float64, urgent bool) (best *drive) {
	most := need
	for _, d := range drives {
		if room := max(0, d.fs.copyRoom(inv.m.Settings, urgent)); room > most || room == most && best == nil {
			best, most = d, room
		}
	}
	return best
}

// inZone counts the other members of a set that share a zone with a node.
func (inv *inventory) inZone(set []state.NodeID, without state.NodeID, n *state.Node) (count int) {
	for _, id := range set {
		if id != without && id != state.NoNode && n.Zone != "" && inv.m.Node(id).Zone == n.Zone {
			count++
		}
	}
	return count
}

// substitutes are the drives that may take a node's place among a group's targets or holders: on
// other nodes in service, and in the zones that have the fewest of them.
func (inv *inventory) substitutes(class string, set []state.NodeID, of state.NodeID) (list []*drive) {
	fewest := math.MaxInt
	for _, d := range inv.drives {
		if n := d.node; !n.Up || n.Out || n.Draining || n.VNodes == 0 || !d.takes(class) || slices.Contains(set, n.ID) {
			continue
		}
		count := inv.inZone(set, of, d.node)
		if count < fewest {
			fewest, list = count, list[:0]
		}
		if count == fewest {
			list = append(list, d)
		}
	}
	return list
}

// TransferShortages says where space would be missing for a command that moves a family of VDIs to
// another pool. Its data takes before bytes on all drives now, and after bytes then.
func TransferShortages(f Facts, c state.Command, root uint32, before, after uint64) (list []Shortage) {
	next, err := apply(f.Map, c)
	if err != nil || next.TransferOf(root) == nil {
		return nil
	}
	f.Map = next
	from, to := next.Pool(next.TransferOf(root).From), next.Pool(next.TransferOf(root).To)
	inv := f.inventory()
	inv.finishMoves()
	part := func(fs *fileSystem, p *state.Pool) float64 {
		return fs.load[p.ID] / float64(p.PGs) / Overhead(p.Layout())
	}
	seen := map[*fileSystem]bool{}
	for _, d := range inv.drives {
		s := d.shares[to.ID]
		if s.load() == 0 || seen[d.fs] {
			continue
		}
		seen[d.fs] = true
		need := float64(after)*part(d.fs, to) - float64(before)*part(d.fs, from)
		if room := d.fs.copyRoom(next.Settings, false); need > max(room, 0) {
			list = append(list, Shortage{Node: d.node.ID, Class: to.Class, Groups: int(math.Ceil(max(s.groups, s.shards*float64(to.Code.Data)))),
				Bytes: uint64(need), Label: next.NodeLabel(d.node.ID), Zone: d.node.Zone, Drives: []string{d.Path}, Missing: uint64(need - room)})
		}
	}
	slices.SortStableFunc(list, func(a, b Shortage) int { return cmp.Compare(b.Missing, a.Missing) })
	return list
}

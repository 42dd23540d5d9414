package state

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/place"
)

// The values of the setting "placement".
const (
	// ByCapacity gives each node a share by the size of its drives, and has the balancer even out
	// their fullness. Clusters that are formatted at level 3 begin with it.
	ByCapacity = "capacity"
	// ByVNodes gives each node a share by its vnodes alone. Settings.Placement is empty then.
	ByVNodes = "vnodes"
)

const (
	// DefaultVNodes is the weight of a node that was given none.
	DefaultVNodes = 64

	// DefaultFillLimit is how full the cluster's own copying may make a drive, in percent.
	DefaultFillLimit           = 90
	fillLimitMin, fillLimitMax = 50, 99

	// UrgentPart says how much of the guests' reserve an urgent copy leaves: a quarter.
	UrgentPart = 4

	// WriteMargin is the free space of a drive at which writes begin to fail (store rule 19).
	WriteMargin = 64 << 20
	// writeMax is the most data that one entry carries: an object.
	writeMax = 4 << 20
)

// Writable is how many bytes guests can write to a drive that has free bytes left. Primaries refuse
// a write that is larger. It is negative if something else has used a part of the margin.
func Writable(free int64) int64 { return free - WriteMargin }

// Full reports whether some writes are refused at so many writable bytes.
func Full(writable int64) bool { return writable < writeMax }

// FillLimitPercent is the setting "fill-limit".
func (s Settings) FillLimitPercent() int { return cmp.Or(s.FillLimit, DefaultFillLimit) }

// Usable is the space that VDIs can use on a drive which holds data and has free bytes left. Space
// that other programs take does not count.
func Usable(data, free int64) int64 { return data + max(0, Writable(min(free, countMax))) }

// GuestReserve is the part of a drive's usable space that the cluster's own copying leaves to
// guests. It also keeps copying from making a small drive "near full", which would purge the trash.
func (s Settings) GuestReserve(total, data, free int64) int64 {
	return max(Usable(data, free)/100*int64(100-s.FillLimitPercent()), min(2*WriteMargin, total/4)-WriteMargin)
}

// CopyRoom is how many bytes the cluster may still copy to a drive. It is negative if the drive is
// beyond the fill limit.
func (s Settings) CopyRoom(total, data, free int64) int64 {
	if total == 0 { // the file system does not report its size
		return math.MaxInt64 / 2
	}
	return Writable(free) - s.GuestReserve(total, data, free)
}

func (e *edit) setFillLimit(value string) *Error {
	n, err := strconv.Atoi(strings.TrimSuffix(value, "%"))
	switch {
	case value == "default" || err == nil && n == DefaultFillLimit:
		n = 0
	case err != nil || n < fillLimitMin || n > fillLimitMax:
		return refuse(Invalid, "set fill-limit: %.60q is not a percentage from %d to %d, like 85", value, fillLimitMin, fillLimitMax)
	}
	e.m.Settings.FillLimit = n
	return nil
}

func (e *edit) setPlacement(value string) *Error {
	switch value {
	case "default":
		value = ByCapacity
	case ByVNodes:
		value = ""
	case ByCapacity:
	default:
		return refuse(Invalid, "set placement: %.60q is not a placement like %s or %s", value, ByCapacity, ByVNodes)
	}
	if e.m.Settings.Placement != value {
		e.m.Settings.Placement = value
		e.retarget(e.m.Pools...)
	}
	return nil
}

// Capacity estimates the bytes that VDIs can use on the drive. A store needs some space for its
// journal, its reserve and the write margin, which matters on small drives. The estimate is part of
// the plan, so a release must not change it.
func (d Disk) Capacity() uint64 {
	const least = 1 << 20
	overhead := 144<<20 + min(64<<20, d.Bytes/64)
	return max(d.Bytes, overhead+least) - overhead
}

// Capacity is that of the node's drives of a class; of all, if class is empty.
func (n *Node) Capacity(class string) (sum uint64) {
	for _, d := range n.Disks {
		if class == "" || n.ClassOf(d) == class {
			sum += d.Capacity()
		}
	}
	return sum
}

// Overrides reports whether an operator has set the node's share with --vnodes.
func (n *Node) Overrides() bool { return n.FixedVNodes || n.VNodes != DefaultVNodes }

// Weights lists the nodes that get the groups of a pool with this class.
func (m *Map) Weights(class string) []place.Node[NodeID] {
	return m.weights(class, m.Settings.Placement == ByCapacity, (*Node).stores)
}

// weightsByCapacity is Weights as it is, or would be, with the placement ByCapacity.
func (m *Map) weightsByCapacity(class string) []place.Node[NodeID] {
	return m.weights(class, true, (*Node).stores)
}

// ClassExists reports whether a node that stores data has a drive of the class.
func (m *Map) ClassExists(class string) bool {
	return slices.ContainsFunc(m.Nodes, func(n *Node) bool { return n.stores() && n.HasClass(class) })
}

// weights gives a node whose share does not follow its drives one vnode for every 64th of an
// average node. If no node has the class any more, all nodes count, so that groups have targets.
func (m *Map) weights(class string, byCapacity bool, which func(*Node) bool) []place.Node[NodeID] {
	if !m.ClassExists(class) {
		class = ""
	}
	var list []place.Node[NodeID]
	var sizes []uint64 // in MiB; 0: the node's share does not follow its drives
	var sum, sized, largest uint64
	for _, n := range m.Nodes {
		if !which(n) || !n.HasClass(class) {
			continue
		}
		size := uint64(0)
		if byCapacity && !n.Overrides() {
			size = min(n.Capacity(class)>>20, 1<<34)
		}
		if size > 0 {
			sum, sized, largest = sum+size, sized+1, max(largest, size)
		}
		list, sizes = append(list, place.Node[NodeID]{ID: n.ID, Weight: uint64(n.VNodes), Zone: n.Zone}), append(sizes, size)
	}
	if sum == sized*largest { // with equal drives both placements give the same plan
		return list
	}
	for i, size := range sizes {
		list[i].Weight *= cmp.Or(size, sum/sized)
	}
	return list
}

// sharesAnew reports whether this command gives a node a new share of a pool with this class.
//
// A node whose capacity shrinks gets none. Its drive may be missing for a moment only, and the map
// does not say which groups were on it. The balancer moves what is necessary later.
func (e *edit) sharesAnew(id NodeID, class string) bool {
	was, n := e.old.Node(id), e.m.Nodes[id]
	if was == nil || !was.stores() || !was.HasClass(class) || was.Zone != n.Zone || was.VNodes != n.VNodes {
		return true
	}
	before := was.Capacity(class)
	return e.m.Settings.Placement == ByCapacity && (was.Overrides() != n.Overrides() || !n.Overrides() && n.Capacity(class) > before+before/32)
}

// drivesChanged retargets after a node's drives or their classes have changed, if that matters.
func (e *edit) drivesChanged(id NodeID) {
	was, n := e.old.Node(id), e.m.Nodes[id]
	if e.m.AtLevel(3) && was != nil && n.stores() && slices.ContainsFunc(e.m.LivePools(), func(p *Pool) bool {
		return was.HasClass(p.Class) != n.HasClass(p.Class) || n.HasClass(p.Class) && e.sharesAnew(id, p.Class)
	}) {
		e.retarget()
	}
}

package manage

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// New data spreads evenly over a pool's groups, so a drive that holds a tenth of them takes a tenth
// of every byte written. The pool is full when its first drive is. That one rule covers copies,
// zones, classes and uneven drives, because the placement of the groups already reflects them.
// With an erasure code, each holder of a group takes a Kth of its bytes. New data is assumed not to
// compress.

const (
	// lowSpacePercent of a pool's size is left when the warning begins. That is well before the
	// default fill limit stops rebuilds.
	lowSpacePercent = 20
	// forecastWarning leaves time to order and install drives.
	forecastWarning = 30 // days
	// forecastLeast is the history that a forecast needs, so that it covers a daily cycle.
	forecastLeast = 24 * time.Hour
	// A zone is the limit if all its drives together could take at most so much more than the
	// first of them allows.
	zoneSlack = 1.15
)

// SpaceOf computes the space of all pools from the complete map and the nodes' reports.
func SpaceOf(m *state.Map, nodes []Node, now time.Time) Space {
	inv := takeInventory(m, nodes)
	s := Space{Silent: inv.silent, Pools: []PoolSpace{}}
	provisioned := map[uint16]uint64{}
	for _, v := range m.VDIs {
		if v.State == state.Working || v.State == state.Closing {
			provisioned[v.Pool] += v.Size
			s.Provisioned += v.Size
		}
	}
	for _, p := range m.LivePools() {
		ps := PoolSpace{Pool: p.ID, Copies: p.Copies, Class: p.Class, Default: p.ID == m.DefaultPool, Provisioned: provisioned[p.ID], Encoding: EncodingOf(p.Code)}
		ps.Used, ps.Stored = inv.used[p.ID]+inv.encoded[p.ID], inv.used[p.ID]*uint64(p.Copies)+inv.shards[p.ID]
		ps.Available, ps.Limit = inv.available(p)
		if ps.Default {
			s.Available, s.Pools = ps.Available, slices.Insert(s.Pools, 0, ps)
		} else {
			s.Pools = append(s.Pools, ps)
		}
	}
	stored := s.Stored()
	for i := range s.Pools {
		s.Pools[i].Forecast = forecast(&s.Pools[i], m.SpaceHistory, state.SpaceSample{Time: now, Bytes: stored})
	}
	s.Rebuild = inv.rebuildLargest()
	s.Warnings = s.warnings()
	return s
}

// SelectedSpace is SpaceOf for a request. It plans a pool that does not exist on a copy of the map.
func SelectedSpace(m *state.Map, nodes []Node, now time.Time, r SpaceRequest) (Space, error) {
	if r == (SpaceRequest{}) {
		return SpaceOf(m, nodes, now), nil
	}
	code, err := CodingOf(r.Copies, r.Code, r.Compress)
	if err != nil {
		return Space{}, err
	}
	cmd := &state.Command{DefaultCopies: &state.DefaultCopies{Copies: r.Copies, Class: r.Class, Code: code}}
	planned, res := m.Apply(m.Index+1, cmd)
	if err := res.Err(); err != nil {
		return Space{}, err
	}
	if err := m.Admit(cmd); err != nil && m.Pool(planned.DefaultPool) == nil {
		return Space{}, err
	}
	s := SpaceOf(planned, nodes, now)
	s.Pools = s.Pools[:1]
	s.Pools[0].Default = planned.DefaultPool == m.DefaultPool
	if m.Pool(planned.DefaultPool) == nil {
		s.Pools[0].Used, s.Pools[0].Stored = 0, 0 // sharesOf guesses otherwise for nodes of a released program
	}
	s.Warnings = s.warnings()
	return s, nil
}

// Stored returns the bytes of VDIs with all their copies and shards, by the class of their pools.
func (s *Space) Stored() map[string]uint64 {
	stored := map[string]uint64{}
	for _, p := range s.Pools {
		stored[p.Class] += p.Stored
	}
	return stored
}

// available is how much a pool can take until its first drive is full.
func (inv *inventory) available(p *state.Pool) (uint64, SpaceLimit) {
	least, first := math.Inf(1), (*drive)(nil)
	for _, d := range inv.drives {
		if d.shares[p.ID].load(p, inv.m) > 0 && d.fs.groups[p.ID] > 0 {
			if bytes := d.fs.writable() * float64(p.PGs) / d.fs.groups[p.ID]; bytes < least {
				least, first = bytes, d
			}
		}
	}
	if first == nil {
		return 0, SpaceLimit{}
	}
	limit := SpaceLimit{Node: first.node.Addr(), Label: inv.m.NodeLabel(first.node.ID), Drive: first.Path}
	if inv.zoneLimits(p, first.node.Zone, least) {
		limit.Zone = first.node.Zone
	}
	return uint64(least), limit
}

// zoneLimits reports that a zone must hold a copy of every group, and that moving groups between
// its drives would gain little.
func (inv *inventory) zoneLimits(p *state.Pool, zone string, available float64) bool {
	var seen []*fileSystem
	var room, groups float64
	for _, d := range inv.drives {
		if d.node.Zone == zone && d.shares[p.ID].load(p, inv.m) > 0 && !slices.Contains(seen, d.fs) {
			seen, room, groups = append(seen, d.fs), room+d.fs.writable(), groups+d.fs.groups[p.ID]
		}
	}
	all := float64(p.PGs)
	return zone != "" && len(seen) > 1 && groups > all-0.5 && room*all/groups <= available*zoneSlack
}

// forecast extends the line from the oldest sample to the present. It counts the growth of all
// pools that may share drives with p.
func forecast(p *PoolSpace, history []state.SpaceSample, now state.SpaceSample) *Forecast {
	i := slices.IndexFunc(history, func(s state.SpaceSample) bool { return now.Time.Sub(s.Time) <= state.GrowthWindow })
	if i < 0 || now.Time.Sub(history[i].Time) < forecastLeast {
		return nil
	}
	competing := func(s state.SpaceSample) (sum float64) {
		for class, bytes := range s.Bytes {
			if class == p.Class || class == "" || p.Class == "" {
				sum += float64(bytes)
			}
		}
		return sum
	}
	days := now.Time.Sub(history[i].Time).Hours() / 24
	perDay := (competing(now) - competing(history[i])) / overhead(p.layout(p.Copies)) / days
	if perDay < 1 {
		return nil
	}
	return &Forecast{PerDay: uint64(perDay), Observed: days, DaysLeft: float64(p.Available) / perDay}
}

func (s *Space) warnings() (list []string) {
	const remedy = "Add drives or nodes, or delete VDIs and snapshots."
	for _, p := range s.Pools {
		switch {
		case p.Limit.Node == "":
		case p.Available == 0 || p.Available < p.Total()/100*lowSpacePercent:
			list = append(list, fmt.Sprintf("only %s can still be written to VDIs with %s; the limit is %s. %s", units.Human(p.Available), p.Name(), p.Limit.Text(), remedy))
		case p.Forecast != nil && p.Forecast.DaysLeft < forecastWarning:
			list = append(list, fmt.Sprintf("the space of VDIs with %s will be %s; the limit is %s. %s", p.Name(), p.Forecast.Text(), p.Limit.Text(), remedy))
		}
	}
	if r := s.Rebuild; r != nil && r.Missing > 0 {
		list = append(list, r.Text()+". "+remedy)
	}
	return list
}

// Name tells the pool from others: "3 copies", or "3 copies on ssd".
func (p PoolSpace) Name() string {
	if p.Class == "" {
		return p.Redundancy(p.Copies)
	}
	return p.Redundancy(p.Copies) + " on " + p.Class
}

// rebuildLargest gives each group of the largest node to the drive with the most room among those
// that the placement rules allow, and adds up what finds none.
func (inv *inventory) rebuildLargest() *Rebuild {
	lost, bytes := inv.largestNode()
	if lost == nil {
		return nil
	}
	r, sameZone := &Rebuild{Node: lost.Addr(), Label: inv.m.NodeLabel(lost.ID), Bytes: bytes}, true
	room := map[*fileSystem]float64{}
	for _, d := range inv.drives {
		room[d.fs] = max(0, d.fs.copyRoom(inv.m.Settings))
	}
	replace := func(set []state.NodeID, usable []*drive, need float64) {
		if !slices.Contains(set, lost.ID) {
			return
		}
		drives := inv.allowed(usable, set, lost.ID)
		if len(drives) == 0 {
			r.NoNode = true
			return
		}
		best := slices.MaxFunc(drives, func(a, b *drive) int { return cmp.Compare(room[a.fs], room[b.fs]) })
		if room[best.fs] >= need {
			room[best.fs] -= need
			return
		}
		r.Missing += uint64(need)
		sameZone = sameZone && !slices.ContainsFunc(drives, func(d *drive) bool { return d.node.Zone != lost.Zone })
	}
	for _, p := range inv.m.LivePools() {
		usable := inv.receivers(p)
		for _, g := range inv.m.PoolGroups(p.ID) {
			replace(g.Target, usable, inv.groupBytes(p))
			replace(g.PlannedHolders(), usable, inv.shardBytes(p))
		}
	}
	if r.Missing > 0 && sameZone {
		r.Zone = lost.Zone
	}
	r.Possible = r.Missing == 0 && !r.NoNode
	return r
}

// largestNode is the one with the most data; of empty ones, the one with the largest drives.
func (inv *inventory) largestNode() (largest *Node, bytes uint64) {
	data := map[*Node]uint64{}
	for _, d := range inv.drives {
		data[d.node] += d.data()
	}
	size := func(n *Node) uint64 { return inv.m.Node(n.ID).Disk }
	for _, d := range inv.drives {
		if n := d.node; n.Target > 0 && (largest == nil || cmp.Or(cmp.Compare(data[n], bytes), cmp.Compare(size(n), size(largest))) > 0) {
			largest, bytes = n, data[n]
		}
	}
	return largest, bytes
}

// receivers are the drives that can get more groups of a pool.
func (inv *inventory) receivers(p *state.Pool) []*drive {
	return slices.DeleteFunc(slices.Clone(inv.drives), func(d *drive) bool {
		n := inv.m.Node(d.node.ID)
		return !n.Up || n.Out || n.Draining || !d.takes(p)
	})
}

// allowed are the drives that may replace a lost node among a group's targets or holders: on other
// nodes, and in the zones that have the fewest of them.
func (inv *inventory) allowed(drives []*drive, set []state.NodeID, lost state.NodeID) (list []*drive) {
	fewest := math.MaxInt
	for _, d := range drives {
		if slices.Contains(set, d.node.ID) {
			continue
		}
		copies := 0
		for _, id := range set {
			if id != lost && id != state.NoNode && d.node.Zone != "" && inv.m.Node(id).Zone == d.node.Zone {
				copies++
			}
		}
		if copies < fewest {
			fewest, list = copies, list[:0]
		}
		if copies == fewest {
			list = append(list, d)
		}
	}
	return list
}

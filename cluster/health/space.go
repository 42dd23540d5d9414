package health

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
// With an erasure code, each holder of a group takes a Kth of its bytes, unless the group cannot
// encode now. New data is assumed not to compress.

const (
	// lowSpacePercent of a drive's usable space is left when the warning begins. That is well
	// before the default fill limit stops rebuilds.
	lowSpacePercent = 20
	// forecastWarning leaves time to order and install drives.
	forecastWarning = 30 // days
	// forecastLeast is the history that a forecast needs, so that it covers a daily cycle.
	forecastLeast = 24 * time.Hour
	// A zone is the limit if all its drives together could take at most so much more than the
	// first of them allows.
	zoneSlack = 1.15
)

// Space is how much more guests can write, once the moves under way are complete.
type Space struct {
	Pools   []PoolSpace
	Rebuild *Spare         // nil: no node has data
	Silent  []state.NodeID // their drives are left out

	short []want // where Rebuild lacks room
}

// PoolSpace is the space of one pool. Its figures are those of manage.PoolSpace.
type PoolSpace struct {
	*state.Pool
	Available, Used, Stored uint64
	FromTrash               uint64
	Limit                   Limit
	Forecast                *Forecast

	first *drive   // that will be full; nil: the pool has no drive
	low   []*drive // whose file systems have less than lowSpacePercent left
}

// Limit is the drive or the zone that will be full first.
type Limit struct {
	Zone  string `json:"zone,omitempty" description:"set if all drives of this zone will be full at about the same time"`
	Node  string `json:"node,omitempty" description:"address"`
	Label string `json:"label,omitempty" description:"the node's name and address, for people"`
	Drive string `json:"drive,omitempty" description:"path"`
}

// Forecast extrapolates the growth of the last days.
type Forecast struct {
	PerDay   uint64  `json:"perDay"`
	Observed float64 `json:"observedDays"`
	DaysLeft float64 `json:"daysLeft"`
}

// SpaceOf computes the space of all pools.
func SpaceOf(f Facts) Space {
	inv := f.inventory()
	inv.finishMoves()
	inv.spreadTrash(f.Reports)
	s := Space{Silent: inv.silent}
	now := state.SpaceSample{Time: f.Now, Bytes: map[string]uint64{}}
	for _, p := range f.Map.LivePools() {
		ps := inv.available(p)
		now.Bytes[p.Class] += ps.Stored
		s.Pools = append(s.Pools, ps)
	}
	for i := range s.Pools {
		s.Pools[i].Forecast = forecast(&s.Pools[i], f.Map.SpaceHistory, now)
	}
	s.Rebuild, s.short = inv.rebuildLargest() // last, because it books data
	return s
}

// available is how much a pool can take until its first drive is full.
func (inv *inventory) available(p *state.Pool) PoolSpace {
	size := inv.sizes[p.ID]
	ps := PoolSpace{Pool: p, Used: size.plain + size.encoded, Stored: size.plain*uint64(p.Copies) + size.shards}
	least, purged := math.Inf(1), math.Inf(1)
	for _, d := range inv.drives {
		if d.shares[p.ID].load() == 0 || d.fs.load[p.ID] == 0 {
			continue
		}
		if bytes := max(0, d.fs.writable) * float64(p.PGs) / d.fs.load[p.ID]; bytes < least {
			least, ps.first = bytes, d
		}
		purged = min(purged, max(0, d.fs.writable+d.fs.trash)*float64(p.PGs)/d.fs.load[p.ID])
		if d.fs.isLow() {
			ps.low = append(ps.low, d)
		}
	}
	if d := ps.first; d != nil {
		ps.Available, ps.Limit = uint64(least), Limit{Node: d.node.Addr, Label: inv.m.NodeLabel(d.node.ID), Drive: d.Path}
		ps.FromTrash = uint64(purged - least)
		if inv.zoneLimits(p, d.node.Zone, least) {
			ps.Limit.Zone = d.node.Zone
		}
	}
	return ps
}

// spreadTrash estimates what the trash takes on each file system. Reports have only its sum, which
// is divided among the pools by the sizes of their deleted VDIs.
func (inv *inventory) spreadTrash(reports map[state.NodeID]*Report) {
	var bytes, all float64
	for _, r := range reports {
		bytes += float64(r.Trash)
	}
	if bytes == 0 {
		return
	}
	sizes, seen := map[uint16]float64{}, map[*fileSystem]bool{}
	for _, v := range inv.m.VDIs {
		if v.Trash != nil {
			sizes[v.Pool], all = sizes[v.Pool]+float64(v.Size), all+float64(v.Size)
		}
	}
	for _, d := range inv.drives {
		if seen[d.fs] || all == 0 {
			continue
		}
		for _, p := range inv.m.LivePools() {
			d.fs.trash += bytes * sizes[p.ID] / all * d.fs.load[p.ID] / float64(p.PGs)
		}
		seen[d.fs], d.fs.trash = true, min(d.fs.trash, d.fs.data)
	}
}

// isLow goes by the data of all pools on the file system. The trash counts as free, since the
// cluster purges it before writes fail.
func (fs *fileSystem) isLow() bool {
	return fs.writable <= 0 || fs.writable+fs.trash < (fs.data+fs.writable)/100*lowSpacePercent
}

// zoneLimits reports whether a zone must hold a copy of every group, and moving groups between its
// drives would gain little.
func (inv *inventory) zoneLimits(p *state.Pool, zone string, available float64) bool {
	var seen []*fileSystem
	var room, groups float64
	for _, d := range inv.drives {
		if zone != "" && d.node.Zone == zone && d.shares[p.ID].load() > 0 && !slices.Contains(seen, d.fs) {
			seen, room, groups = append(seen, d.fs), room+max(0, d.fs.writable), groups+d.fs.load[p.ID]
		}
	}
	all := float64(p.PGs)
	return len(seen) > 1 && groups > all-0.5 && room*all/groups <= available*zoneSlack
}

// Overhead is how many bytes the drives hold for one byte at rest that does not compress.
func Overhead(l state.Layout) float64 {
	if l.Code.Encodes() {
		return float64(l.Code.Shards()) / float64(l.Code.Data)
	}
	return float64(l.Copies)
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
	perDay := (competing(now) - competing(history[i])) / Overhead(p.Layout()) / days
	if perDay < 1 {
		return nil
	}
	return &Forecast{PerDay: uint64(perDay), Observed: days, DaysLeft: float64(p.Available+p.FromTrash) / perDay}
}

// Warnings are the clauses of the finding SpaceLow.
func (s Space) Warnings() (list []string) {
	for _, p := range s.Pools {
		switch name := PoolName(p.Layout()); {
		case len(p.low) > 0:
			list = append(list, fmt.Sprintf("only %s can still be written to VDIs with %s; the limit is %s", units.Human(p.Available+p.FromTrash), name, p.Limit.Text()))
		case p.endsSoon():
			list = append(list, fmt.Sprintf("the space of VDIs with %s will be %s; the limit is %s", name, p.Forecast.Text(), p.Limit.Text()))
		}
	}
	if r := s.Rebuild; r != nil && r.Missing > 0 {
		list = append(list, r.Text())
	}
	return list
}

func (p *PoolSpace) endsSoon() bool {
	return p.first != nil && p.Forecast != nil && p.Forecast.DaysLeft < forecastWarning
}

// PoolName tells a pool from others: "3 copies", or "3 copies on ssd".
func PoolName(l state.Layout) string {
	if l.Class == "" {
		return l.Redundancy()
	}
	return l.Redundancy() + " on " + l.Class
}

// Text names the limit.
func (l Limit) Text() string {
	switch {
	case l.Zone != "":
		return "zone " + l.Zone
	case l.Node == "":
		return "the lack of drives"
	}
	return fmt.Sprintf("drive %s of %s", l.Drive, cmp.Or(titleIn(l.Label), l.Node))
}

// Text says when the pool will be full.
func (f Forecast) Text() string {
	when := "in about " + units.Count(int(f.DaysLeft+0.5), "day", "days")
	switch {
	case f.DaysLeft < 1:
		when = "within a day"
	case f.DaysLeft > 365:
		when = "in more than a year"
	}
	return fmt.Sprintf("full %s, at %s a day", when, units.Human(f.PerDay))
}

package page

import (
	"cmp"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
)

// These keep the page small in a large cluster.
const (
	vdisShown      = 100
	snapshotsShown = 10 // of each VDI
)

// family is the tree of VDIs: each clone stands beneath the VDI that it was made from.
type family struct {
	Roots               []*branch
	Query               string
	Total, Found, Shown int
}

// branch is a VDI and its clones.
type branch struct {
	admin.VDI
	Load   traffic.Load
	Clones []*branch
	parent *branch
}

// newFamily arranges the VDIs whose names contain query. Of too many it keeps the busiest.
func newFamily(vdis []admin.VDI, loads map[string]traffic.Load, query string) family {
	f := family{Query: query, Total: len(vdis)}
	vdis = slices.DeleteFunc(vdis, func(v admin.VDI) bool { return !strings.Contains(strings.ToLower(v.Name), strings.ToLower(query)) })
	f.Found, f.Shown = len(vdis), min(len(vdis), vdisShown)
	if f.Found > f.Shown {
		requests := func(name string) float64 { return loads[name].Read.Requests + loads[name].Write.Requests }
		slices.SortStableFunc(vdis, func(a, b admin.VDI) int { return cmp.Compare(requests(b.Name), requests(a.Name)) })
		vdis = vdis[:f.Shown]
		slices.SortFunc(vdis, func(a, b admin.VDI) int { return cmp.Compare(a.Name, b.Name) })
	}
	branches := map[string]*branch{}
	for _, v := range vdis {
		branches[v.Name] = &branch{VDI: v, Load: loads[v.Name]}
	}
	for _, v := range vdis {
		source, _, _ := strings.Cut(v.From, ":")
		if b, p := branches[v.Name], branches[source]; p == nil || p.beneath(b) {
			f.Roots = append(f.Roots, b)
		} else {
			b.parent, p.Clones = p, append(p.Clones, b)
		}
	}
	return f
}

// beneath says whether b is top or descends from it. Reused names can make a circle.
func (b *branch) beneath(top *branch) bool { return b != nil && (b == top || b.parent.beneath(top)) }

// Older is the number of snapshots that Newest leaves out.
func (b *branch) Older() int { return max(0, len(b.Snapshots)-snapshotsShown) }

// Newest are the snapshots to show.
func (b *branch) Newest() []admin.Snapshot { return b.Snapshots[b.Older():] }

package page

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// These keep the page small in a large cluster.
const (
	vdisShown      = 100
	snapshotsShown = 10   // of each VDI
	snapshotsFound = 1000 // of the VDI whose name is the query
	trashShown     = 20
)

// family is the tree of VDIs: each clone stands beneath the VDI that it was made from.
type family struct {
	Roots               []*branch
	Query               string
	Oldest              string // a key of orders; "": the VDIs are a tree
	Total, Found, Shown int
}

// branch is a VDI and its clones.
type branch struct {
	admin.VDI
	Load   traffic.Load
	Clones []*branch
	Sought bool // its name is the query
	Acts   bool // the viewer may change it
	// Protection is the age of its backup or mirror, in a list that is ordered by it.
	Protection string
	parent     *branch
}

func newBranch(v *admin.VDI, load traffic.Load, query string, viewer admin.Viewer) *branch {
	b := &branch{VDI: *v, Load: load, Sought: v.Name == query, Acts: viewer.Operates}
	if !viewer.Operates {
		b.Attributes = nil // the API hides them from readers
	}
	return b
}

// newFamily arranges the VDIs whose names contain query. Of too many it keeps the one with exactly
// that name, and the busiest. It does not change all.
func newFamily(all []admin.VDI, loads map[string]traffic.Load, query string, viewer admin.Viewer) family {
	type candidate struct {
		*admin.VDI
		rank float64
	}
	var vdis []candidate
	for i := range all {
		if v := &all[i]; v.Name == query {
			vdis = append(vdis, candidate{v, math.Inf(1)})
		} else if matches(v.Name, query) {
			load := loads[v.Name]
			vdis = append(vdis, candidate{v, load.Read.Requests + load.Write.Requests})
		}
	}
	f := family{Query: query, Total: len(all), Found: len(vdis), Shown: min(len(vdis), vdisShown)}
	if f.Found > f.Shown {
		slices.SortStableFunc(vdis, func(a, b candidate) int { return cmp.Compare(b.rank, a.rank) })
		vdis = vdis[:f.Shown]
		slices.SortFunc(vdis, func(a, b candidate) int { return cmp.Compare(a.Name, b.Name) })
	}
	branches := map[string]*branch{}
	for _, v := range vdis {
		branches[v.Name] = newBranch(v.VDI, loads[v.Name], query, viewer)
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

func matches(name, query string) bool {
	return strings.Contains(strings.ToLower(name), strings.ToLower(query))
}

// Locked says why the VDI cannot be deleted or rolled back; "" if it can.
func (b *branch) Locked() string {
	switch {
	case b.Standby:
		return "a standby"
	case b.Settings[state.ProtectedSetting] != "":
		return "protected"
	case len(b.Writers) > 0:
		return "in use"
	}
	return ""
}

// beneath says whether b is top or descends from it. Reused names can make a circle.
func (b *branch) beneath(top *branch) bool { return b != nil && (b == top || b.parent.beneath(top)) }

// Older is the number of snapshots that Newest leaves out.
func (b *branch) Older() int {
	if b.Sought {
		return max(0, len(b.Snapshots)-snapshotsFound)
	}
	return max(0, len(b.Snapshots)-snapshotsShown)
}

// Newest are the snapshots to show.
func (b *branch) Newest() []admin.Snapshot { return b.Snapshots[b.Older():] }

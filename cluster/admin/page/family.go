package page

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// These keep the page small in a large cluster.
const (
	vdisShown       = 50
	snapshotsShown  = 10   // of each VDI
	snapshotsFound  = 1000 // of the VDI whose name is the query
	attributesShown = 10   // of each VDI, except the one whose name is the query
	trashShown      = 20
	locksShown      = 10 // of each VDI
)

// family is one page of VDIs. In the order by name, each clone stands beneath the VDI that it was
// made from, if that is on the same page.
type family struct {
	listing
	Roots        []*branch
	Total, Found int
	First, Last  int // the places of this page's VDIs among those found, from 1
	Pages        int
}

// branch is a VDI and its clones.
type branch struct {
	manage.VDI
	Load   traffic.Load
	Clones []*branch
	Sought bool // its name is the query
	// Found are the snapshots that match the query, which it repeats in FoundBy.
	Found   []manage.Snapshot
	FoundBy string
	Locks   []string // its clients
	Acts    bool     // the viewer may change it
	// Protection is the age of its backup or mirror, in a list that is ordered by it.
	Protection     string
	MoreAttributes int // that are left out
	parent         *branch
}

func newBranch(v *manage.VDI, load traffic.Load, query string, viewer admin.Viewer) *branch {
	b := &branch{VDI: *v, Load: load, Sought: v.Name == query, Acts: viewer.Operates}
	if b.Found = foundSnapshots(v, query); b.Found != nil {
		b.FoundBy = query
	}
	if !viewer.Operates {
		b.Attributes = nil // the API hides them from readers
	}
	if len(b.Attributes) > attributesShown && !b.Sought {
		b.Attributes, b.MoreAttributes = map[string]string{}, len(v.Attributes)-attributesShown
		for _, key := range slices.Sorted(maps.Keys(v.Attributes))[:attributesShown] {
			b.Attributes[key] = v.Attributes[key]
		}
	}
	return b
}

// newFamily arranges the VDIs of a listing. ranks are those of its order, or nil for that by name.
// It does not change all.
func newFamily(all []manage.VDI, loads map[string]traffic.Load, ranks map[string]rank, l listing, viewer admin.Viewer) family {
	var vdis []*manage.VDI
	for i := range all {
		if _, ranked := ranks[all[i].Name]; (ranked || ranks == nil) && l.has(&all[i]) {
			vdis = append(vdis, &all[i])
		}
	}
	tree := ranks == nil
	if tree { // the name that was asked for must be on the first page
		ranks = map[string]rank{l.Query: {value: 1}}
	}
	slices.SortFunc(vdis, func(a, b *manage.VDI) int {
		return cmp.Or(cmp.Compare(ranks[b.Name].value, ranks[a.Name].value), compareNames(a.Name, b.Name))
	})
	f := family{listing: l, Total: len(all), Found: len(vdis), Pages: (len(vdis) + vdisShown - 1) / vdisShown}
	f.Page = max(1, min(f.Page, f.Pages))
	f.First, f.Last = (f.Page-1)*vdisShown+1, min(f.Page*vdisShown, f.Found)
	vdis = vdis[f.First-1 : f.Last]
	branches := map[string]*branch{}
	for _, v := range vdis {
		branches[v.Name] = newBranch(v, loads[v.Name], l.Query, viewer)
		branches[v.Name].Protection = ranks[v.Name].text
	}
	for _, v := range vdis {
		source, _, _ := strings.Cut(v.From, ":")
		if b, p := branches[v.Name], branches[source]; !tree || p == nil || p.beneath(b) {
			f.Roots = append(f.Roots, b)
		} else {
			b.parent, p.Clones = p, append(p.Clones, b)
		}
	}
	return f
}

// addLocks gives the branches and their clones the result of locksOf.
func addLocks(branches []*branch, locks map[string][]string) {
	for _, b := range branches {
		b.Locks = locks[b.Name]
		addLocks(b.Clones, locks)
	}
}

// locksOf describes the clients of each VDI and its snapshots, writers first.
func locksOf(m *state.Map, names manage.Labels) map[string][]string {
	all, lines := manage.LocksOf(m), map[string][]string{}
	for _, readOnly := range []bool{false, true} {
		for _, l := range all {
			if l.ReadOnly != readOnly || l.Deleted {
				continue
			}
			if n := len(lines[l.Name]); n < locksShown {
				l.Owner = names.Spell(l.Owner)
				lines[l.Name] = append(lines[l.Name], l.Text())
			} else if n == locksShown {
				lines[l.Name] = append(lines[l.Name], "and more: see `sheep vdi lock list`")
			}
		}
	}
	return lines
}

// turn is a link to another page.
type turn struct {
	Title string
	Page  int // 0: there is no such page
}

// Turns are the links beneath the list.
func (f family) Turns() []turn {
	turns := []turn{{"First", 1}, {"Previous", f.Page - 1}, {"Next", f.Page + 1}, {"Last", f.Pages}}
	for i, t := range turns {
		if t.Page == f.Page || t.Page > f.Pages {
			turns[i].Page = 0
		}
	}
	return turns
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
	return max(0, len(b.listed())-snapshotsShown)
}

func (b *branch) listed() []manage.Snapshot {
	if b.Found != nil {
		return b.Found
	}
	return b.Snapshots
}

// Newest are the snapshots to show.
func (b *branch) Newest() []manage.Snapshot { return b.listed()[b.Older():] }

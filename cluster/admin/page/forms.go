package page

import (
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// forms is what the dialogs in files/vdis.js need to know about the cluster.
type forms struct {
	Copies   string // of a new VDI
	Classes  string // of drives, separated by spaces; "" if there is no choice
	Settings []setting
}

// setting is a setting of VDIs.
type setting struct {
	Key  string `json:"key"`
	Help string `json:"help"`
}

func newForms(m *state.Map) *forms {
	pool := m.Pools[m.DefaultPool]
	f := &forms{Copies: manage.EncodingOf(pool.Code).Short(pool.Copies)}
	if classes := m.Classes(); len(classes) > 1 {
		f.Classes = strings.Join(classes, " ")
	}
	for _, s := range state.DiskSettings {
		f.Settings = append(f.Settings, setting{s.Key, s.Help})
	}
	return f
}

// trash is the newest items of the trash whose names contain the query.
type trash struct {
	Items []trashItem
	Found int
}

type trashItem struct {
	state.TrashItem
	Title, What, Left string
}

// trashedMatches is snapshotMatches for a part of the item with this name.
func trashedMatches(name string, v *state.VDI, query string) bool {
	return v.SnapID != 0 && snapshotMatches(name, manage.SnapshotOf(v), query)
}

func newTrash(m *state.Map, query string) (t trash) {
	for _, it := range slices.Backward(m.Trash()) {
		if !matches(it.Name, query) && !slices.ContainsFunc(it.VDIs, func(v *state.VDI) bool { return trashedMatches(it.Name, v, query) }) {
			continue
		}
		if t.Found++; t.Found > trashShown {
			continue
		}
		item := trashItem{it, it.Name, "deleted", span(m.TrashLeft(it.Last().Trash))}
		switch {
		case it.Kind == state.TrashedRollback:
			item.What = "replaced by a rollback"
		case it.Kind == state.TrashedVDI && len(it.VDIs) > 1:
			item.What = "deleted with " + units.Count(len(it.VDIs)-1, "snapshot", "snapshots")
		case len(it.VDIs) > 1:
			item.What = units.Count(len(it.VDIs), "snapshot", "snapshots") + " deleted"
		case it.Kind == state.TrashedSnapshots:
			item.Title += strings.TrimPrefix(it.Last().Address(), it.Last().Name)
		}
		t.Items = append(t.Items, item)
	}
	return t
}

package page

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// exportsShown is how many NVMe exports the page lists. Its search finds the others.
const exportsShown = 50

// exports are the NVMe exports whose names contain the query.
type exports struct {
	Items []manage.Export
	Found int
}

func newExports(m *state.Map, query string) exports {
	list := slices.DeleteFunc(manage.ExportsOf(m), func(x manage.Export) bool {
		return !matches(x.VDI, query) && !(seeksSnapshots(query) && matches(x.Address(), query))
	})
	return exports{list[:min(len(list), exportsShown)], len(list)}
}

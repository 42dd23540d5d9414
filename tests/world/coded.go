package world

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// CreateCoded makes a VDI with an erasure code, or with compressed copies if code.Data is 1.
func (w *World) CreateCoded(name string, size uint64, code state.Coding) state.Result {
	w.T.Helper()
	return w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: size, Code: &code}})
}

// HoldersSettled reports that all holders of all groups are in service, and none is being replaced.
func (w *World) HoldersSettled() bool {
	m := w.Map()
	return !slices.ContainsFunc(m.Groups, func(g *state.Group) bool { return len(g.Holders) > 0 && !m.MayEncode(g) })
}

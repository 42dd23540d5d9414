package world

import "github.com/sheepdog-go/sheepdog/cluster/state"

// NoTrash turns the trash off, for tests that expect a deletion to free its space at once.
func (w *World) NoTrash() {
	w.Propose(&state.Command{Set: &state.Set{Key: "trash-time", Value: "0s"}})
}

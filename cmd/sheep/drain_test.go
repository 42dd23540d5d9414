package main

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestANumberThatEndsAnotherNodesNameGetsAWarning(t *testing.T) {
	m := &state.Map{Nodes: []*state.Node{{ID: 0, Name: "host02"}, {ID: 1, Name: "host01"}, {ID: 2, Name: "host10"}}}
	for id, want := range []string{"", "", "2 is the number of host10, not of host02.", ""} {
		if got := lookalike(m, state.NodeID(id)); got != want {
			t.Errorf("%d: got %q, want %q", id, got, want)
		}
	}
}

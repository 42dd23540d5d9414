package main

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestStateWords(t *testing.T) {
	alive := &manage.Self{}
	for want, n := range map[string]manage.Node{
		"up":                        {State: "up", Self: alive},
		"down":                      {State: "down"},
		"down (given up)":           {State: "out"},
		"empty, can be removed":     {State: "draining", Self: alive, Removal: &state.Removal{}},
		"draining (can be removed)": {State: "draining", Self: alive, Removal: &state.Removal{InSync: 1}, InSync: 1},
		"draining (add a node before removing it)": {State: "draining", Self: alive, Removal: &state.Removal{Stalled: 1}, InSync: 1},
		"down, draining (2 groups left)":           {State: "draining", Removal: &state.Removal{Busy: 2}},
	} {
		if got := stateWords(&n); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFileSystemsCountOnce(t *testing.T) {
	node := func(disks ...manage.Disk) manage.Node { return manage.Node{Self: &manage.Self{Disks: disks}} }
	a := manage.Disk{Size: 100, Used: 40, Data: new(uint64(5)), FileSystem: "a", Sharing: 2}
	b := manage.Disk{Size: 10, Used: 4, Data: new(uint64(1)), FileSystem: "b"}
	if got, want := spaceOf(node(a, a), node(a, a, b)), (space{size: 110, used: 44, data: 21}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

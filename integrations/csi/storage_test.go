package main

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

var testMounts = mounttable.Table{
	{Root: "/", Mountpoint: "/"},
	{Root: "/", Mountpoint: "/mnt/a"},
	{Root: "/sheepdog", Mountpoint: "/mnt/b/sheepdog"},
	{Root: "/", Mountpoint: "/mnt/c"},
	{Root: "/below", Mountpoint: "/mnt/c"},
}

func TestStorageRecognizesMountPoints(t *testing.T) {
	for dir, want := range map[string]bool{"/mnt/a": true, "/mnt/a/sheepdog": false, "/mnt/b/sheepdog": false, "/mnt/c": false} {
		if got := showsWholeFileSystem(testMounts, dir); got != want {
			t.Errorf("%s: got %v, want %v", dir, got, want)
		}
	}
	if err := checkDrives([]string{t.TempDir(), "/proc"}); err == nil || !strings.Contains(err.Error(), "/proc is a mount point") {
		t.Errorf("a mount point as the second drive: %v", err)
	}
}

func TestStorageIsInSyncOnlyWithAllCopies(t *testing.T) {
	serves := &manage.Self{Lease: true}
	for name, n := range map[string]manage.Node{
		"silent":       {},
		"no lease":     {Self: &manage.Self{}, InSync: 4, Target: 4},
		"resyncing":    {Self: serves, InSync: 3, Target: 4},
		"failed drive": {Self: &manage.Self{Lease: true, Lacks: []state.GroupID{1}}, InSync: 4, Target: 4},
	} {
		if lackOfSync(n) == nil {
			t.Errorf("%s: counts as in sync", name)
		}
	}
	if err := lackOfSync(manage.Node{Self: serves, InSync: 4, Target: 4}); err != nil {
		t.Error(err)
	}
}

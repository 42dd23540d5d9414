package archive_test

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// TestRestoreAllInSteps: the new cluster is backed up before all VDIs have been restored.
func TestRestoreAllInSteps(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "vm")
		a.create("big", "big")
		a.run(a.all()...)
		b.restoreAll(b.source(), archive.Selection{Patterns: []string{"vm*"}})
		b.create("own", "")
		b.run(b.all()...)
		for pattern, want := range map[string]*site{"big": a, "vm": b, "own": b, "*": a} {
			plan, err := archive.NewPlan(b.w.Ctx, b.source(), archive.Selection{Patterns: []string{pattern}, Into: b.m()})
			if err != nil || plan.Cluster != want.m().Cluster {
				t.Errorf("%s: %+v, %v", pattern, plan, err)
			}
		}
		_, err := archive.NewPlan(b.w.Ctx, b.source(), archive.Selection{Patterns: []string{"typo"}, Into: b.m()})
		if !errors.Is(err, fs.ErrNotExist) || err.Error() != "there is no backup of typo" {
			t.Error(err)
		}
		b.remove("own")
		_, err = archive.NewPlan(b.w.Ctx, b.source(), archive.Selection{Into: b.m()})
		if _, ok := errors.AsType[*archive.ClustersError](err); !ok {
			t.Errorf("both clusters have something to restore: %v", err)
		}
		b.create("own", "")
		b.restoreAll(b.source(), archive.Selection{Into: b.m()})
		b.has("big own vm")
	})
}

func TestRetiredFolders(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		retired := func(m *state.Map, want string) {
			t.Helper()
			folders := a.folders("")
			set, err := archive.Retired(a.w.Ctx, a.source(), folders, m)
			var keys []string
			for _, f := range folders {
				if set[f] {
					keys = append(keys, f.Key)
				}
			}
			if err != nil || strings.Join(keys, " ") != want {
				t.Errorf("%q, not %q: %v", keys, want, err)
			}
		}
		for _, name := range []string{"exempt", "gone", "moved", "reused"} {
			a.create(name, name)
		}
		a.run(a.all()...)
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "exempt", Settings: map[string]string{"backup": "false"}}})
		a.remove("gone")
		a.rename("moved", "moved2")
		a.remove("reused")
		a.create("reused", "")
		retired(nil, "")
		retired(b.m(), "")
		retired(a.m(), "exempt gone reused")
		a.run(a.all()...)
		retired(nil, "exempt gone reused")
		a.do(state.Command{Undelete: &state.Undelete{Name: "gone"}})
		retired(a.m(), "exempt reused")
	})
}

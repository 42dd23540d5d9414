package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestEmptyDirectoryOfAFormerDriveIsNotUsed(t *testing.T) {
	for _, fate := range []string{"removed", "failed", "moved"} {
		t.Run(fate, func(t *testing.T) {
			cfg, n, _, second := twoDisks(t)
			restart := func() {
				stop(t, n)
				n = startNode(t, cfg)
				eventually(t, 20*time.Second, "it serves", allServe(n))
			}
			cfg.Dirs = append(cfg.Dirs, second)
			restart()
			old := info(n, second)
			if old == nil {
				t.Fatal("a new directory did not become a drive")
			}
			if fate == "removed" {
				if err := n.RemoveDisk(second); err != nil {
					t.Fatal(err)
				}
				eventually(t, 20*time.Second, "it is removed", func() bool { return info(n, second) == nil })
			}
			stop(t, n)
			elsewhere := second + "-elsewhere"
			switch fate {
			case "failed":
				failDisk(t, cfg)
			case "moved":
				cfg.Dirs = append(cfg.Dirs, elsewhere)
			}
			if err := os.Rename(second, elsewhere); err != nil {
				t.Fatal(err)
			}
			if err := os.Mkdir(second, 0o700); err != nil {
				t.Fatal(err)
			}
			fresh := filepath.Join(t.TempDir(), "fresh")
			cfg.Dirs = append(cfg.Dirs, fresh)
			for range 2 { // the first start rewrites the list of drives
				restart()
				if d := info(n, second); d != nil && d.UUID != old.UUID {
					t.Fatalf("the empty directory became a drive: %+v", d)
				}
				if names, err := os.ReadDir(second); err != nil || len(names) > 0 {
					t.Fatalf("the empty directory has %v (%v)", names, err)
				}
				if info(n, fresh) == nil {
					t.Fatal("a new directory beside it did not become a drive")
				}
			}
			if fate == "failed" {
				return // TestFailureDiskStaysFailed removes such a drive
			}
			if _, err := n.AddDisk(t.Context(), second); err != nil {
				t.Fatal(err)
			}
			restart()
			if d := info(n, second); d == nil || d.Store == nil || len(n.dir.get().Vacated) > 0 {
				t.Errorf("after it was added: %+v, vacated %v", d, n.dir.get().Vacated)
			}
		})
	}
}

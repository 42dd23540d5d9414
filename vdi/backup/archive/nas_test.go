package archive_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
)

// tests/e2e/backup/nas has real shares.

// TestB8InterruptedMerge: a run has ended while the merged file had its twin.
func TestB8InterruptedMerge(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		run(t, func(b *bench) {
			for i := range uint64(3) {
				b.change(i)
				b.backup()
			}
			points, had := b.points(), map[string][]byte{}
			for _, p := range points {
				had[p.File], _ = os.ReadFile(p.File)
			}
			d := b.open()
			defer d.Close()
			thin := func() error {
				points, _ := d.Points(b.w.Ctx, "alpha")
				_, err := d.Thin(b.w.Ctx, "alpha", points, []bool{false, true, true})
				return err
			}
			twin := strings.TrimSuffix(points[1].File, ".backup") + "-2.backup"
			if err := errors.Join(thin(), os.Rename(points[1].File, twin)); err != nil {
				b.Fatal(err)
			}
			for file, content := range had {
				os.WriteFile(file, content, 0o600)
			}
			if n := len(b.points()); n != 3 {
				b.Fatalf("%d backups are listed", n)
			}
			b.holds("with twins")
			if info, _ := os.Stat(twin); damaged {
				os.Truncate(twin, info.Size()-1)
				if thin() == nil {
					b.Fatal("a damaged twin has replaced the good file")
				}
				os.Remove(twin)
			}
			err := thin()
			if files, _ := filepath.Glob(b.dir + "/alpha/*.backup"); err != nil || len(files) != 2 {
				b.Errorf("%v, and %q are left", err, files)
			}
			b.holds("after the next run")
		})
	}
}

// TestRunOnAnotherHost, whose flock this host does not see.
func TestRunOnAnotherHost(t *testing.T) {
	run(t, func(b *bench) {
		b.backup()
		b.backup()
		os.Mkdir(b.dir+"/.runs", 0o700)
		other, err := bucket.TakeLease(b.w.Ctx, dirstore.New(b.dir+"/.runs"), nil)
		if err != nil {
			b.Fatal(err)
		}
		if _, err := archive.Write(context.Background(), b.dir, func(string) {}); !errors.Is(err, archive.ErrBusy) {
			b.Errorf("beside the other run: %v", err)
		}
		other.Release(b.w.Ctx)

		d := b.open()
		defer d.Close()
		os.RemoveAll(b.dir + "/.runs/locks") // the other host takes this run for dead
		if _, err := d.Thin(b.w.Ctx, "alpha", b.points(), []bool{false, true}); !errors.Is(err, bucket.ErrLockLost) || len(b.points()) != 2 {
			b.Errorf("after a takeover: %v", err)
		}
	})
}

package archive_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
)

// newBucket opens an empty bucket for writing. The caller closes it.
func (s *site) newBucket() (*bucket.Bucket, *archive.Bucket) {
	b, err := bucket.Write(s.w.Ctx, &buckettest.Store{}, bucket.Options{})
	if err != nil {
		s.Fatal(err)
	}
	return b, archive.NewBucket(b)
}

func (s *site) parentKey(name, tag string) string {
	m := s.m()
	v, _ := m.Lookup(name, tag)
	return archive.ParentKey(m.OriginOf(v))
}

// TestBackupsAfterALostParent: each clone's last snapshot is stored a second time, in full, and the
// next backup must continue that one. The two are in random order, hence the number of clones.
func TestBackupsAfterALostParent(t *testing.T) {
	sites(t, 0, func(a, _ *site) {
		clones := strings.Fields("a b c d e f")
		a.template("tmpl", clones...)
		b, to := a.newBucket()
		defer b.Close(a.w.Ctx)
		a.runTo(to, clones...)
		if err := b.Remove(a.w.Ctx, b.Folder(a.parentKey("tmpl", "base"))[0]); err != nil {
			t.Fatal(err)
		}
		a.remove("tmpl")
		for _, name := range clones {
			a.write(name, 0, "later")
		}
		a.runTo(to, clones...)
		for _, name := range clones {
			if _, err := archive.Restore(a.w.Ctx, to, a.target(), name, newest, name+"2"); err != nil {
				t.Fatal(err)
			}
			if got := a.read(name+"2", 0) + a.read(name+"2", 1<<20); got != "laterinherited" {
				t.Errorf("%s holds %q", name, got)
			}
		}
	})
}

// TestParentStaysWhileItsUserIsUnreadable: web2 builds on web1:golden, and that on tmpl:base.
func TestParentStaysWhileItsUserIsUnreadable(t *testing.T) {
	sites(t, 0, func(a, _ *site) {
		must := func(err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		a.template("tmpl", "web1")
		a.w.Snapshot("web1", "golden")
		a.clone("web1", "golden", "web2")
		a.create("other", "other")
		a.run("web2")
		parent, _ := filepath.Glob(filepath.Join(a.dir, a.parentKey("web1", "golden"), "*.backup"))
		folder, aside := filepath.Join(a.dir, "web2"), filepath.Join(a.dir, ".aside")
		for _, c := range []struct {
			path    string
			replace func(path string) error
		}{
			{parent[0], func(path string) error { return os.WriteFile(path, []byte("unreadable"), 0o600) }},
			{parent[0], func(path string) error { return os.Symlink("unmounted", path) }},
			{folder, func(path string) error { return os.Symlink(aside, path) }},
		} {
			must(os.Rename(c.path, aside))
			must(c.replace(c.path))
			a.run("other")
			must(os.Remove(c.path))
			must(os.Rename(aside, c.path))
			a.restores("web2", "web2")
		}
	})
}

func TestNeededParentCannotBeDeleted(t *testing.T) {
	sites(t, 0, func(a, _ *site) {
		a.template("tmpl", "web")
		b, to := a.newBucket()
		defer b.Close(a.w.Ctx)
		a.runTo(to, "web")
		parent, all := a.parentKey("tmpl", "base"), func(time.Time, bool) bool { return true }
		if n, _, err := to.Delete(a.w.Ctx, parent, all); n != 0 || err == nil || !strings.Contains(err.Error(), "web/") {
			t.Errorf("deleted %d: %v", n, err)
		}
		for _, key := range []string{"web", parent} {
			if n, _, err := to.Delete(a.w.Ctx, key, all); n != 1 || err != nil {
				t.Errorf("deleted %d of %s: %v", n, key, err)
			}
		}
	})
}

func TestNameWithSpacesIsRestored(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("my vm", "word")
		a.run("my vm")
		b.restoreAll(b.source(), archive.Selection{})
		b.reads("my vm", "word")
		a.create("your vm", "copy")
		a.runTo(b.asTarget(a), "your vm")
		b.reads("your vm", "copy")
	})
}

// TestLastBackupWithAWrongClock: a time in the future does not hide the backups that follow it, and
// a late report of an older backup does not replace a newer one.
func TestLastBackupWithAWrongClock(t *testing.T) {
	sites(t, 0, func(a, _ *site) {
		a.create("vm", "")
		m, now := a.m(), time.Now()
		apply := func(at time.Time, cmd state.Command) {
			var r state.Result
			cmd.Time = at
			if m, r = m.Apply(m.Index+1, &cmd); r.Err() != nil {
				t.Fatal(r.Err())
			}
		}
		for _, c := range []struct {
			tag                   string
			taken, reported, want time.Duration
		}{
			{"future", 1000 * time.Hour, 1000 * time.Hour, 1000 * time.Hour},
			{"right", time.Hour, time.Hour, time.Hour},
			{"older", time.Minute, 2 * time.Hour, time.Hour},
		} {
			apply(now.Add(c.taken), state.Command{CloseVDI: &state.CloseVDI{Name: "vm", Tag: c.tag}})
			freeze := &state.FreezeVDI{Vid: m.Working("vm").Vid, Closing: m.Working("vm").Closing}
			for _, g := range m.Groups {
				freeze.Terms = append(freeze.Terms, g.Term)
			}
			apply(now.Add(c.taken), state.Command{FreezeVDI: freeze})
			v, _ := m.Lookup("vm", c.tag)
			apply(now.Add(c.reported), state.Command{BackedUp: &state.BackedUp{Snapshots: []state.VidGen{{Vid: v.Vid, Gen: v.Gen}}}})
			if got := m.Working("vm").LastBackup; got.Sub(now.Add(c.want)).Abs() > time.Second {
				t.Errorf("%s: the last backup is %v from now, want %v", c.tag, got.Sub(now), c.want)
			}
		}
	})
}

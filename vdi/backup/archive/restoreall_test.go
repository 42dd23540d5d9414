package archive_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
)

const templateBytes = 512 << 10

// template makes a VDI with random data, its snapshot base, and clones that hold their names.
func (s *site) template(name string, clones ...string) {
	s.create(name, name)
	data := make([]byte, templateBytes)
	rand.NewChaCha8([32]byte{}).Read(data)
	d := s.w.Machine(0).Disk(name)
	if _, err := d.WriteAt(data, 4<<20); err != nil {
		s.Fatal(err)
	}
	d.Close()
	s.write(name, 1<<20, "inherited")
	s.w.Snapshot(name, "base")
	s.clone(name, "base", clones...)
}

func (s *site) clone(name, snap string, clones ...string) {
	for _, clone := range clones {
		s.do(state.Command{CloneVDI: &state.CloneVDI{Name: name, Snap: snap, New: clone}})
		s.write(clone, 0, clone)
	}
}

func (s *site) shrink(name string, size uint64) {
	d, err := s.w.Machine(0).Gateway().Open(s.w.Ctx, name, "", client.OpenOptions{})
	if err == nil {
		err = errors.Join(vdi.Shrink(s.w.Ctx, d, size, s.propose), d.Close(s.w.Ctx))
	}
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) all() []string {
	names, _ := archive.Select(s.m(), nil)
	return names
}

// has checks the names of the VDIs and of the snapshots that no run took.
func (s *site) has(want string) {
	s.Helper()
	var list []string
	for _, v := range s.m().VDIs {
		if v.State != state.Deleted && !strings.HasPrefix(v.Tag, "backup-") {
			list = append(list, v.Address())
		}
	}
	if slices.Sort(list); strings.Join(list, " ") != want {
		s.Errorf("the cluster has %q, not %q", list, want)
	}
}

func (s *site) oneFamily(names ...string) {
	s.Helper()
	for _, name := range names {
		if m := s.m(); m.Working(name).Root != m.Working(names[0]).Root {
			s.Errorf("%s shares nothing with %s", name, names[0])
		}
	}
}

func (s *site) source() archive.Source {
	d, err := archive.Read(s.dir)
	if err != nil {
		s.Fatal(err)
	}
	return d
}

// tryAll returns the outcomes by name, and the first error.
func (s *site) tryAll(ctx context.Context, from archive.Source, sel archive.Selection, o archive.RestoreOptions) (map[string]string, error) {
	plan, err := archive.NewPlan(ctx, from, sel)
	if err != nil {
		return nil, err
	}
	results := map[string]string{}
	var first error
	o.Finished = func(it *archive.Item, present bool, err error) {
		if results[it.Name] = fmt.Sprint(present, err); first == nil {
			first = err
		}
	}
	_, err = plan.Restore(ctx, s.target(), o)
	return results, errors.Join(err, first)
}

func (s *site) restoreAll(from archive.Source, sel archive.Selection) {
	s.Helper()
	if _, err := s.tryAll(s.w.Ctx, from, sel, archive.RestoreOptions{}); err != nil {
		s.Fatal(err)
	}
}

func (s *site) stored() (bytes int64) {
	filepath.Walk(s.dir, func(_ string, info fs.FileInfo, _ error) error {
		if !info.IsDir() {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

// TestClonesShareTheirParent: in the archive, in the restored cluster, and in the runs after that.
// The template was backed up before it had clones.
func TestClonesShareTheirParent(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.template("tmpl")
		a.run("tmpl")
		a.clone("tmpl", "base", "web1", "web2")
		a.write("tmpl", 0, "v2")
		a.w.Snapshot("tmpl", "v2")
		a.clone("tmpl", "v2", "web3")
		a.w.Snapshot("web1", "golden")
		a.clone("web1", "golden", "web4")
		a.write("web2", 1<<20, "")
		for range 3 {
			a.write("web1", 8192, time.Now().Format(time.TimeOnly))
			a.run(a.all()...)
		}
		if n := a.stored(); n > templateBytes*5/4 {
			t.Errorf("the archive has %d bytes", n)
		}
		a.restores("web4", "web4")

		b.restoreAll(b.source(), archive.Selection{})
		b.has("tmpl tmpl:base tmpl:v2 web1 web1:golden web2 web3 web4")
		b.oneFamily(b.all()...)
		for _, name := range b.all() {
			for _, at := range []int64{0, 8192, 1 << 20, 4 << 20} {
				if b.read(name, at) != a.read(name, at) {
					t.Errorf("%s differs at %d", name, at)
				}
			}
			if !b.m().Working(name).LastBackup.Equal(a.m().Working(name).LastBackup) {
				t.Errorf("the time of the last backup of %s is lost", name)
			}
		}

		b.clone("tmpl", "base", "web5")
		b.run(b.all()...)
		if n := a.stored(); n > templateBytes*5/4 || len(b.folders("")) != 6 {
			t.Errorf("after a run in the new cluster the archive has %d bytes in %d folders", n, len(b.folders("")))
		}
		if plan, err := archive.NewPlan(b.w.Ctx, b.source(), archive.Selection{}); err != nil || plan.Cluster != b.m().Cluster {
			t.Errorf("the next restore does not take the new cluster: %v", err)
		}
		if len(a.warnings)+len(b.warnings) > 0 {
			t.Error(a.warnings, b.warnings)
		}
	})
}

// TestParentStaysWhileNeeded: a parent outlives its snapshot and its template, and goes with the
// last folder that builds on it. A damaged one is written again.
func TestParentStaysWhileNeeded(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.template("tmpl", "web1", "web2")
		a.run(a.all()...)
		parents := func() []string {
			list, _ := filepath.Glob(filepath.Join(a.dir, "sheep-backup-parent-*", "*.backup"))
			return list
		}
		os.Truncate(parents()[0], 4096)
		a.run("web1", "web2")
		if broken := a.folders("web2")[0].Broken(); len(parents()) != 2 || len(broken) > 0 {
			t.Fatalf("parents: %q; broken: %v", parents(), broken)
		}

		p := place{site: a}
		remove := func(key string) { p.ok(p.delete(key, func(time.Time, bool) bool { return true })) }
		a.remove("tmpl")
		remove("tmpl")
		a.run("web1", "web2")
		a.run("web1", "web2")
		b.restoreAll(b.source(), archive.Selection{})
		b.has("web1 web2")
		b.oneFamily("web1", "web2")
		if got := b.read("web2", 1<<20); got != "inherited" {
			t.Errorf("web2 has %q of its parent", got)
		}

		remove("web1")
		a.run("web2")
		a.restores("web2", "web2")
		remove("web2")
		a.run("web1")
		a.restores("web1", "web1")
		if len(parents()) > 0 {
			t.Errorf("no backup needs %q", parents())
		}
	})
}

// TestCloneIsRolledBackAndShrunk: its backups restore, and the rule still thins them out.
func TestCloneIsRolledBackAndShrunk(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.template("tmpl", "web")
		a.w.Snapshot("web", "before")
		a.do(state.Command{ResizeVDI: &state.ResizeVDI{Name: "web", Size: 16 << 20}})
		a.write("web", 12<<20, "beyond")
		a.run("web")
		a.shrink("web", 10<<20)
		a.run("web")
		a.do(state.Command{ResizeVDI: &state.ResizeVDI{Name: "web", Size: 16 << 20}})
		if done := a.run("web"); done.Points != 1 {
			t.Errorf("%d backups are left", done.Points)
		}
		b.restoreAll(b.source(), archive.Selection{})
		if got := b.read("web", 12<<20) + b.read("web", 1<<20); got != "inherited" {
			t.Errorf("web holds %q", got)
		}
		a.write("web", 0, "lost")
		a.do(state.Command{Rollback: &state.Rollback{Name: "web", Snap: "before"}})
		if done := a.run("web"); done.Bytes > templateBytes/4 {
			t.Errorf("%d bytes were written after the rollback", done.Bytes)
		}
		a.restores("web", "web")
	})
}

// TestRestoreAllTakesTheVDIsOfItsTime covers renames, deletions and a reused name.
func TestRestoreAllTakesTheVDIsOfItsTime(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		for _, name := range []string{"old", "gone", "reused"} {
			a.create(name, name)
		}
		a.run(a.all()...)
		then := time.Now()
		time.Sleep(time.Second)
		a.rename("old", "new")
		a.remove("gone")
		a.remove("reused")
		a.create("reused", "second")
		a.create("scratch", "")
		a.rule = "24 hourly"
		a.run("new", "reused")

		plan, err := archive.NewPlan(b.w.Ctx, b.source(), archive.Selection{})
		if err != nil || len(plan.Deleted) != 2 || !slices.Equal(plan.Skipped, []string{"scratch"}) {
			t.Fatalf("%+v, %v", plan, err)
		}
		b.restoreAll(b.source(), archive.Selection{})
		b.has("new reused")
		b.reads("reused", "second")

		_, err = b.tryAll(b.w.Ctx, b.source(), archive.Selection{At: then}, archive.RestoreOptions{})
		if !errors.Is(err, fs.ErrExist) {
			t.Errorf("the earlier VDI reused: %v", err)
		}
		b.has("gone new old reused")
		b.reads("reused", "second")
		if _, err := archive.NewPlan(b.w.Ctx, b.source(), archive.Selection{Patterns: []string{"go*"}}); !errors.Is(err, archive.ErrAllDeleted) {
			t.Error(err)
		}
	})
}

func TestRestoreAllWithTwoClusters(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "of a")
		b.create("vm", "of b")
		a.run("vm")
		b.run("vm")
		b.remove("vm")
		_, err := archive.NewPlan(b.w.Ctx, b.source(), archive.Selection{})
		if e, ok := errors.AsType[*archive.ClustersError](err); !ok || len(e.Plans) != 2 {
			t.Fatal(err)
		}
		b.restoreAll(b.source(), archive.Selection{Cluster: a.m().Cluster})
		b.reads("vm", "of a")
	})
}

// TestRestoreAllContinues interrupts a restore at each report of progress, one later each time.
func TestRestoreAllContinues(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.template("tmpl", "web")
		a.write("web", 4<<20, "second object")
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "web", Settings: map[string]string{"iops": "500"}}})
		a.run(a.all()...)
		interrupted := 0
		for ; ; interrupted++ {
			ctx, cancel := context.WithCancel(b.w.Ctx)
			calls := 0
			_, err := b.tryAll(ctx, b.source(), archive.Selection{}, archive.RestoreOptions{Jobs: 1, Progress: func(int64, int64) {
				if calls++; calls > interrupted {
					cancel()
				}
			}})
			if cancel(); err == nil {
				break
			} else if !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}
		b.has("tmpl tmpl:base web")
		b.oneFamily("tmpl", "web")
		if v := b.m().Working("web"); interrupted < 4 || v.Settings["iops"] != "500" || len(v.Attributes) > 0 || b.read("web", 4<<20) != "second object" {
			t.Errorf("after %d interruptions: %+v", interrupted, v)
		}
		if results, err := b.tryAll(b.w.Ctx, b.source(), archive.Selection{}, archive.RestoreOptions{}); err != nil || results["web"] != "true <nil>" {
			t.Error(results, err)
		}
	})
}

// TestResumedRestoreKeepsItsData: objects before the last checkpoint are verified, not written.
func TestResumedRestoreKeepsItsData(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.w.Create("vm", 16<<20)
		for i := range int64(4) {
			a.write("vm", i<<22, fmt.Sprint("object ", i))
		}
		a.run("vm")
		interrupt := func() {
			ctx, cancel := context.WithCancel(b.w.Ctx)
			to := b.target()
			to.Resumable, to.Report = true, func(_ string, done, _ uint64) {
				if time.Sleep(11 * time.Second); done == 8<<20 {
					cancel()
				}
			}
			if _, err := archive.Restore(ctx, b.source(), to, "vm", newest, "vm"); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}
		interrupt()
		b.write(state.RestoringName("vm"), 0, "tampered")
		if _, err := b.tryAll(b.w.Ctx, b.source(), archive.Selection{}, archive.RestoreOptions{}); err == nil {
			t.Fatal("object 0 was written again, or not verified")
		}
		b.has("")
		interrupt()
		staged := b.m().Working(state.RestoringName("vm")).Disk
		b.restoreAll(b.source(), archive.Selection{})
		if got := b.read("vm", 0) + b.read("vm", 12<<20); got != "object 0object 3" || b.m().Working("vm").Disk != staged {
			t.Errorf("it holds %q, or began again", got)
		}
	})
}

// TestRestoreAllFromACluster: the second cluster shares the parent too, and gives everything back.
func TestRestoreAllFromACluster(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.template("tmpl", "web1", "web2")
		a.create("gone", "gone")
		a.do(state.Command{Set: &state.Set{Key: "scrub-speed", Value: "20M"}})
		a.runTo(b.asTarget(a), a.all()...)
		a.remove("gone")
		a.write("web1", 0, "later")
		a.runTo(b.asTarget(a), a.all()...)
		b.oneFamily("tmpl", "web1", "web2")
		b.reads("web1", "later")
		if got := b.all(); !slices.Equal(got, []string{"gone", "tmpl", "web1", "web2"}) || len(a.warnings) > 0 {
			t.Errorf("a run in the second cluster would take %q; warnings: %q", got, a.warnings)
		}

		w := world.New(t, world.Options{Nodes: 1, Groups: 2})
		defer w.End()
		w.Found()
		c := newSite(t, w, "")
		c.restoreAll(b.asTarget(c), archive.Selection{})
		c.has("tmpl tmpl:base web1 web2")
		c.oneFamily(c.all()...)
		if got := c.read("web1", 0) + c.read("web1", 1<<20); got != "laterinherited" {
			t.Errorf("web1 holds %q", got)
		}
		if plan, _ := archive.NewPlan(w.Ctx, b.asTarget(c), archive.Selection{}); plan.Config.Settings["scrub-speed"] != fmt.Sprint(20<<20) {
			t.Errorf("%+v", plan.Config)
		}
	})
}

func TestRestoreAllWithoutACatalog(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.dir = "testdata/847ce16"
		s.restoreAll(s.source(), archive.Selection{})
		s.has("vm")
	})
}

func TestEverySettingIsSaved(t *testing.T) {
	values := map[string]string{"min-copies": "2", "rebuild-after": "7m", "resume-wait": "7s", "trash-time": "7h",
		"fill-limit": "77", "encode-after": "7m", "placement": "vnodes"}
	dir, o := t.TempDir(), world.Options{Nodes: 2, Copies: 2, Groups: 2}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		a := newSite(t, w, dir)
		set := func(value func(key string) string) {
			for _, key := range state.SettingKeys {
				a.do(state.Command{Set: &state.Set{Key: key, Value: value(key)}})
			}
		}
		set(func(key string) string {
			if value, ok := values[key]; ok {
				return value
			}
			return "7M"
		})
		want := a.m()
		a.create("vm", "")
		a.rule = "24 hourly"
		a.run("vm")
		then := time.Now()
		time.Sleep(time.Second)
		set(func(string) string { return "default" })
		a.run("vm")
		if notes, _ := a.source().NoteNames(w.Ctx); len(notes) != 1 {
			t.Errorf("notes: %q", notes)
		}
		plan, err := archive.NewPlan(w.Ctx, a.source(), archive.Selection{At: then})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := plan.Config.Restore(w.Ctx, a.target()); err != nil {
			t.Fatal(err)
		}
		if m := a.m(); m.Settings != want.Settings || *m.Pools[0] != *want.Pools[0] {
			t.Errorf("%+v %+v", m.Settings, m.Pools[0])
		}
	})
}

// TestLastBackupFollowsItsVDI through everything that changes its name or its vid.
func TestLastBackupFollowsItsVDI(t *testing.T) {
	sites(t, 0, func(a, _ *site) {
		a.template("vm")
		a.create("other", "")
		a.create("scratch", "")
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "scratch", Settings: map[string]string{"backup": "false"}}})
		d := a.open()
		a.tryTo(failing{d, func(h *backup.Head) error {
			if h.Disk == "other" {
				return fs.ErrPermission
			}
			return nil
		}}, a.all()...)
		d.Close()
		taken := a.folders("vm")[0].Points[0].Head.Taken
		is := func(name string, want time.Time) {
			t.Helper()
			if got := a.m().Working(name).LastBackup; !got.Equal(want) {
				t.Errorf("%s was backed up at %v, not %v", name, got, want)
			}
		}
		is("other", time.Time{})
		is("scratch", time.Time{})
		a.w.Snapshot("vm", "later")
		a.rename("vm", "renamed")
		a.do(state.Command{Rollback: &state.Rollback{Name: "renamed", Snap: "base"}})
		is("renamed", taken)
		a.do(state.Command{Rollback: &state.Rollback{Name: "renamed", Undo: true}})
		a.clone("renamed", "later", "clone")
		is("clone", time.Time{})
		a.remove("renamed")
		a.create("renamed", "")
		is("renamed", time.Time{})
		a.do(state.Command{Undelete: &state.Undelete{Name: "renamed", As: "back"}})
		is("back", taken)

		time.Sleep(time.Minute + time.Second) // commands may take no virtual time
		a.create("young", "")
		if got := archive.NeverBackedUp(a.m(), a.folders(""), time.Minute); !slices.Equal(got, []string{"clone", "renamed"}) {
			t.Errorf("never backed up: %q", got)
		}
	})
}

// TestSnapshotsOfOneMomentHaveTheirOwnOrigins: one VDI's increment does not fit another one's copy.
func TestSnapshotsOfOneMomentHaveTheirOwnOrigins(t *testing.T) {
	sites(t, 0, func(a, _ *site) {
		a.create("db", "db")
		a.create("log", "log")
		a.run("db", "log")
		a.w.Snapshot("db", "mine")
		a.w.Snapshot("log", "mine")
		m := a.m()
		db, _ := m.Lookup("db", "mine")
		log, _ := m.Lookup("log", "mine")
		if db.Gen != log.Gen || m.OriginOf(db) == m.OriginOf(log) {
			t.Errorf("origins %s and %s", m.OriginOf(db), m.OriginOf(log))
		}
	})
}

// TestRestoreAllFromABucket also has a clone whose backups have been thinned out.
func TestRestoreAllFromABucket(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		store := &buckettest.Store{}
		with := func(f func(*archive.Bucket)) {
			open, err := bucket.Write(a.w.Ctx, store, bucket.Options{})
			if err != nil {
				t.Fatal(err)
			}
			defer open.Close(a.w.Ctx)
			f(archive.NewBucket(open))
		}
		a.template("tmpl", "web1", "web2")
		a.create("gone", "gone")
		with(func(to *archive.Bucket) { a.runTo(to, a.all()...) })
		a.remove("gone")
		a.write("web1", 0, "later")
		with(func(to *archive.Bucket) {
			if done := a.runTo(to, "web1"); done.Full || done.Points != 1 {
				t.Errorf("%+v", done)
			}
			b.restoreAll(to, archive.Selection{})
		})
		b.has("tmpl tmpl:base web1 web2")
		b.oneFamily(b.all()...)
		if got := b.read("web1", 0) + b.read("web1", 1<<20); got != "laterinherited" || len(a.warnings) > 0 {
			t.Errorf("web1 holds %q; warnings: %q", got, a.warnings)
		}
	})
}

func TestRestoreAllKeepsCodesThatFit(t *testing.T) {
	dir := t.TempDir()
	world.Run(t, world.Options{Groups: 2}, func(t *testing.T, w *world.World) {
		a := newSite(t, w, dir)
		w.CreateCoded("coded", 1<<20, state.Coding{Data: 2, Parity: 1})
		w.CreateCoded("compressed", 1<<20, state.Coding{Data: 1, Parity: 1, Compress: true})
		a.write("coded", 0, "word")
		a.run(a.all()...)
		small := world.New(t, world.Options{Nodes: 2, Groups: 2})
		defer small.End()
		small.Found()
		b := newSite(t, small, dir)
		a.remove("coded")
		for s, want := range map[*site]string{a: "code 2:1 without compression", b: "2 copies"} {
			s.restoreAll(s.source(), archive.Selection{})
			for name, want := range map[string]string{"coded": want, "compressed": "2 compressed copies"} {
				if m := s.m(); m.Destination(m.Working(name)).Layout().Redundancy() != want {
					t.Errorf("%s has %+v, want %s", name, m.Destination(m.Working(name)), want)
				}
			}
		}
		b.warned("coded gets plain copies")
	})
}

func TestRestoreByNameWarnsOfAnotherRedundancy(t *testing.T) {
	dir := t.TempDir()
	world.Run(t, world.Options{Groups: 2}, func(t *testing.T, w *world.World) {
		a := newSite(t, w, dir)
		w.Create("plain", 1<<20)
		w.CreateCoded("coded", 1<<20, state.Coding{Data: 2, Parity: 1, Compress: true})
		a.run(a.all()...)
		a.restore("plain", newest, "same")
		to := a.target()
		to.Copies = 3
		if _, err := archive.Restore(w.Ctx, a.source(), to, "coded", newest, "chosen"); err != nil || len(a.warnings) > 0 {
			t.Errorf("%v; warnings: %q", err, a.warnings)
		}
		a.restore("coded", newest, "other")
		a.warned("other has the cluster's default of 3 copies, but its original had code 2:1;")
	})
}

package archive_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// TestB11Drill: a test cluster restores everything, and backs up to the archive with a short rule.
func TestB11Drill(t *testing.T) {
	inBothLayouts(t, func(live, drill place) {
		live.rule = longRule
		live.save("vm", "first")
		live.save("vm", "live")
		own := live.points("vm")
		drill.restoreAll(drill.reader(), archive.Selection{})
		drill.save("vm", "drill")

		if _, err := live.word("vm", newest); err == nil || !strings.Contains(err.Error(), "--at "+own[1].Head.Taken.UTC().Format(archive.Stamp)) {
			live.Errorf("the restore does not ask which backup is meant: %v", err)
		}
		_, err := archive.NewPlan(live.w.Ctx, live.reader(), archive.Selection{Into: live.m()})
		if _, ok := errors.AsType[*archive.ClustersError](err); !ok {
			live.Errorf("the restore of all VDIs does not ask which cluster is meant: %v", err)
		}
		live.gives("vm", own[0].Head.Taken, "first")
		live.gives("vm", own[1].Head.Taken, "live")
		live.gives("vm", live.points("vm")[2].Head.Taken, "drill")
		live.warned("comes from cluster " + drill.m().Cluster)
		served, err := archive.OpenImage(live.w.Ctx, live.reader().(archive.Archive), "vm", newest, nil)
		live.ok(err)
		if served.Close(); !strings.Contains(strings.Join(served.Warnings, "\n"), "comes from cluster "+drill.m().Cluster) {
			live.Errorf("the drill's backup is served with the warnings %q", served.Warnings)
		}
		if live.find("vm")[0].Newest(live.m()).Head.Origin != own[1].Head.Origin {
			live.Error("the drill hides that the backups are late")
		}

		live.deletes("", nil, "vm")
		drill.save("vm", "drill")
		live.deletes("", map[string]string{"vm": longRule}, "vm")
		live.gives("vm/", newest, "live")
		live.gives("vm", own[0].Head.Taken, "first")
		drill.gives("vm.2/", newest, "drill")
		live.gives("vm.2/", newest, "drill")
		live.ok(live.check())
	})
}

// TestB11CopyChangesItsCluster: both clusters are told, and the real backups stay.
func TestB11CopyChangesItsCluster(t *testing.T) {
	sites(t, state.NewestLevel, func(a, far *site) {
		w := world.New(t, world.Options{Nodes: 1, Groups: 2})
		defer w.End()
		w.Found()
		live, drill := place{site: a, far: far}, place{site: newSite(a.T, w, ""), far: far}
		live.rule = longRule
		live.save("vm", "first")
		live.save("vm", "live")
		own := live.points("vm")
		drill.restoreAll(drill.reader(), archive.Selection{})
		for _, thinned := range []map[string]string{nil, {"vm": longRule}} {
			live.warnings, drill.warnings = nil, nil
			drill.save("vm", "drill")
			drill.save("vm", "drill")
			drill.warned("has followed cluster " + live.m().Cluster)
			if _, err := live.word("vm", newest); err == nil || !strings.Contains(err.Error(), "--at ") {
				live.Errorf("the restore does not ask which backup is meant: %v", err)
			}
			live.gives("vm", own[1].Head.Taken, "live")
			live.deletes("", thinned, "vm")
			live.warned("has followed cluster " + drill.m().Cluster)
			far.reads("vm", "live")
			live.gives("vm/", newest, "live")
			live.gives("vm", own[0].Head.Taken, "first")
		}
	})
}

// TestB11RuleThinsALostCluster once that has been silent for long, except for its last backup.
func TestB11RuleThinsALostCluster(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		a.rule = longRule
		a.create("vm", "data")
		d := a.open()
		defer d.Close()
		for _, days := range []int{-100, -40} {
			a.runTo(dated(d, time.Now().AddDate(0, 0, days)), "vm")
		}
		b.restore("vm", newest, "vm")
		if done := b.runTo(d, "vm"); done.Full || done.Points != 2 {
			b.Errorf("%+v", done)
		}
	})
}

// TestRulesAndAlarmsOutliveTheirCluster: the new one restores a backup before the last.
func TestRulesAndAlarmsOutliveTheirCluster(t *testing.T) {
	inBothLayouts(t, func(a, b place) {
		a.create("db", "data")
		a.create("web", "data")
		a.deletes(shortRule, nil, "db", "web")
		a.deletes(longRule, nil, "db")
		first := a.points("db")[0].Head.Taken
		_, err := archive.Restore(b.w.Ctx, b.reader(), b.target(), "db", first, "db")
		if err != nil || !b.m().Working("db").LastBackup.Equal(first) {
			b.Errorf("the restored VDI can never be late: %v", err)
		}
		b.create("new", "data")
		b.deletes("", nil, "db", "new")
		b.deletes("", nil, "db", "new")
		b.deletes("", map[string]string{"db": longRule, "new": shortRule}, "db", "new")

		for _, want := range []string{"db", ""} { // the second time, the old cluster is alive after all
			retired, err := archive.Retired(b.w.Ctx, b.reader(), b.find(""), b.m())
			for f, is := range retired {
				if is != (f.Key == want) {
					b.Errorf("%s expects no more backups: %v", f.Key, is)
				}
			}
			b.ok(err)
			a.save("db", "data")
		}
	})
}

// TestB11DeletedLastBackupLeavesNoRival: the new cluster has restored the one before it.
func TestB11DeletedLastBackupLeavesNoRival(t *testing.T) {
	inBothLayouts(t, func(a, b place) {
		points := a.saveAll("vm", "good", "infected")
		_, err := archive.Restore(b.w.Ctx, b.reader(), b.target(), "vm", points[0].Head.Taken, "vm")
		b.ok(err)
		b.save("vm", "new")
		b.ok(b.delete("vm", only(points[1])))
		b.gives("vm", newest, "new")
	})
}

// TestRenamedVDIIsRestoredOnce from a copy of the archive that still has its former folder.
func TestRenamedVDIIsRestoredOnce(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		p, aside := place{site: a}, t.TempDir()
		p.save("old", "outdated")
		p.ok(os.CopyFS(aside, os.DirFS(p.dir+"/old")))
		p.rename("old", "new")
		p.save("new", "current")
		p.ok(os.CopyFS(p.dir+"/old", os.DirFS(aside)))
		b.restoreAll(b.source(), archive.Selection{})
		b.has("new")
		b.reads("new", "current")
	})
}

// TestNamesakeEndsNoAlarm of an unrelated cluster whose runs have stopped.
func TestNamesakeEndsNoAlarm(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		for _, s := range []*site{a, b} {
			s.create("vm", "data")
			s.run("vm")
		}
		folders := b.folders("vm")
		if retired, err := archive.Retired(b.w.Ctx, b.source(), folders, b.m()); err != nil || retired[folders[0]] {
			b.Errorf("%s/ expects no more backups: %v", folders[0].Key, err)
		}
	})
}

// TestB11DrillTakesTheNameOfACopy, because it began with a backup that the copy no longer has.
func TestB11DrillTakesTheNameOfACopy(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		w := world.New(a.T, world.Options{Nodes: 1, Groups: 2})
		defer w.End()
		w.Found()
		far := newSite(a.T, w, a.dir)
		live, drill := place{site: a, far: far}, place{site: b, far: far}
		a.create("vm", "first")
		a.run("vm")
		live.save("vm", "live")
		b.restore("vm", newest, "vm")
		if _, err := b.tryTo(far.asTarget(b), "vm"); err == nil || !strings.Contains(err.Error(), "vm vm.2` makes way") {
			b.Fatalf("the run suggests no new name: %v", err)
		}
		far.rename("vm", "vm.2")
		drill.save("vm", "drill")
		if word, err := live.word("vm", newest); err == nil || !strings.Contains(err.Error(), "`vm.2/ --at") {
			a.Errorf("the restore does not ask: %q, %v", word, err)
		}
		live.gives("vm.2/", newest, "live")
		drill.gives("vm", newest, "drill")
	})
}

// TestB11DrillAfterAFailback, in the cluster that took over before, does not keep the folder.
func TestB11DrillAfterAFailback(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		a.create("vm", "data")
		a.run("vm")
		for i, s := range []*site{b, a, b} {
			if i > 0 {
				s.remove("vm")
			}
			s.restore("vm", s.folders("vm")[0].Newest(nil).Head.Taken, "vm")
			s.run("vm")
		}
		a.run("vm")
		b.run("vm")
		if a.run("vm").Full {
			a.Error("the drill has taken the folder of the real VDI")
		}
	})
}

// TestB11CopyInTheSameArchive: a second cluster's copy continues its original only once it is used.
func TestB11CopyInTheSameArchive(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		live := place{site: a}
		a.create("vm", "live")
		for range 2 {
			a.run("vm")
			a.runTo(b.asTarget(a), "vm")
			b.run("vm")
		}
		live.gives("vm", newest, "live")
		folders := b.folders("vm")
		if retired, err := archive.Retired(b.w.Ctx, b.source(), folders, b.m()); err != nil || retired[folders[0]] {
			b.Errorf("%s/ expects no more backups: %v", folders[0].Key, err)
		}
		b.write("vm", 0, "failover")
		b.run("vm")
		if word, err := live.word("vm", newest); err == nil || !strings.Contains(err.Error(), "have continued") {
			a.Errorf("the restore does not ask: %q, %v", word, err)
		}
	})
}

// TestB11CatalogOfRelease08, which names no original, links a restored VDI to it by name.
func TestB11CatalogOfRelease08(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		old := place{site: a}
		old.save("vm", "first")
		b.restore("vm", newest, "vm")
		old.save("vm", "outdated")
		place{site: b}.save("vm", "real")
		for _, file := range old.glob("*notes/catalog-*") {
			var sealed struct{ Catalog json.RawMessage }
			text, err := os.ReadFile(file)
			old.ok(errors.Join(err, json.Unmarshal(text, &sealed)))
			text = regexp.MustCompile(`,"(original|forked)":"[^"]*"`).ReplaceAll(sealed.Catalog, nil)
			sum := crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli))
			old.ok(os.WriteFile(file, fmt.Appendf(nil, `{"format":1,"crc32c":%d,"catalog":%s}`, sum, text), 0o600))
		}
		if word, err := old.word("vm", newest); err == nil || !strings.Contains(err.Error(), "have continued") {
			a.Errorf("the restore does not ask: %q, %v", word, err)
		}
	})
}

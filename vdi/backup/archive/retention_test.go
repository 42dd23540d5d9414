package archive_test

import (
	"maps"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// deletes makes a run as the command does, with a rule or with "". want has the VDIs that lose
// backups, with the rule by which they do.
func (s *site) deletes(to archive.Target, keep string, want map[string]string, names ...string) {
	s.Helper()
	run, got := s.newRun(to), map[string]string{}
	run.Keep, _ = retain.Parse(keep)
	run.FollowArchive = true
	run.Deleted = func(name string, rule retain.Rule, _ []time.Time) { got[name] = rule.String() }
	s.warnings = nil
	err := run.Disks(s.w.Ctx, names, func(_ string, save func() (*archive.Done, error)) {
		if _, err := save(); err != nil {
			s.Error(err)
		}
	})
	if err != nil || !maps.Equal(got, want) {
		s.Errorf("a run for %q with the rule %q deletes %v, not %v: %v", names, keep, got, want, err)
	}
	time.Sleep(1100 * time.Millisecond)
}

// All backups are of one hour, so each of these rules keeps the first and the last one.
const longRule, shortRule = "60 monthly", "7 daily"

func TestH6RunFollowsTheArchivesRules(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		dir := a.open()
		defer dir.Close()
		a.create("db", "db")
		a.create("web", "web")
		targets := []archive.Target{dir, b.asTarget(a)}
		for _, to := range targets {
			a.deletes(to, longRule, nil, "db", "web")
		}
		a.create("new", "new")
		for _, to := range targets {
			a.deletes(to, shortRule, nil, "web")
			a.deletes(to, "", nil, "db", "new")
			a.deletes(to, "", nil, "new")
			a.deletes(to, "", map[string]string{"db": longRule, "web": shortRule, "new": longRule}, "db", "web", "new")
		}
	})
}

func TestH6RuleForOneVDIIsNoOrderForOthers(t *testing.T) {
	sites(t, state.NewestLevel, func(a, _ *site) {
		dir := a.open()
		defer dir.Close()
		a.create("scratch", "data")
		a.create("db", "data")
		a.deletes(dir, "1 daily", nil, "scratch")
		a.deletes(dir, "", nil, "db")
		a.deletes(dir, "", nil, "db")
		a.deletes(dir, "", map[string]string{"db": archive.DefaultRule}, "db")
	})
}

func TestH6RuleStaysWithItsBackups(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		dir := a.open()
		defer dir.Close()
		a.create("vm", "data")
		a.create("other", "data")
		a.deletes(dir, "", nil, "vm")
		a.deletes(dir, "", nil, "vm")
		a.deletes(dir, "", map[string]string{"vm": archive.DefaultRule}, "vm")
		a.deletes(dir, longRule, map[string]string{"vm": longRule}, "vm")

		a.rename("vm", "db")
		want := map[string]string{"db": longRule}
		a.deletes(dir, "", want, "db")

		b.restore("db", newest, "db")
		b.deletes(dir, "", nil, "db")
		b.deletes(dir, "", nil, "db")
		b.deletes(dir, "", want, "db")
	})
}

func TestH6ArchiveWithoutARuleLosesNothing(t *testing.T) {
	sites(t, state.NewestLevel, func(a, _ *site) {
		dir := a.open()
		defer dir.Close()
		a.create("db", "data")
		a.create("web", "data")
		for _, name := range []string{"db", "db", "web", "web"} {
			run := a.newRun(dir)
			run.Keep = retain.Rule{} // the catalog is then as release 0.6 writes it
			if _, err := run.Disk(a.w.Ctx, name); err != nil {
				t.Error(err)
			}
			time.Sleep(2 * time.Second)
		}
		a.deletes(dir, "", nil, "db", "web")
		a.warned("no retention rule for db and 1 other VDI")
		a.deletes(dir, shortRule, map[string]string{"web": shortRule}, "web")
		a.deletes(dir, "", map[string]string{"web": shortRule}, "db", "web")
		a.warned("no retention rule for db, so")

		notes, _ := dir.NoteNames(a.w.Ctx)
		dir.DeleteNote(a.w.Ctx, notes[0])
		if err := dir.WriteNote(a.w.Ctx, notes[0], []byte("damaged")); err != nil {
			t.Error(err)
		}
		a.deletes(dir, "", nil, "web")
		a.warned("no retention rule for web")
	})
}

func TestH6SavedSettingsEmptyNoTrash(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		a.create("vm", "data")
		a.remove("vm")
		config := &archive.Config{Settings: map[string]string{"trash-time": "0s"}}
		if _, err := config.Restore(a.w.Ctx, a.target()); err == nil || a.m().Settings.TrashTime == 0 {
			t.Errorf("with an item in the trash: %v", err)
		}
		if _, err := config.Restore(b.w.Ctx, b.target()); err != nil || b.m().Settings.TrashTime != 0 {
			t.Errorf("with an empty trash: %v", err)
		}
	})
}

package state

import (
	"fmt"
	"strings"
	"testing"
)

func (s *mirrorSite) raise() {
	s.must(Command{Raise: &Raise{Level: 4, Members: []Member{{0, 1}}}})
}

// withLeftCopy is mirrorPair after the original of db was deleted.
func withLeftCopy(t *testing.T, level int) (a, b *mirrorSite) {
	a, b = mirrorPair(t)
	if level == 4 {
		b.raise()
	}
	a.m = after(t, a.m, "delete db")
	b.mustPull(a)
	return a, b
}

var freeingCommands = []Command{mirrorForce, {MirrorEnd: &MirrorEnd{Set: "shop"}}}

func TestM6AStaleCopyLosesItsName(t *testing.T) {
	for _, c := range freeingCommands {
		_, b := withLeftCopy(t, 4)
		b.must(Command{CreateVDI: &CreateVDI{Name: leftName("db", b.m.Index+2), Size: 1}}) // the first choice
		b.must(Command{CloseVDI: &CloseVDI{Name: "db", Also: []string{"log"}}})
		old := b.m.Working("db")
		if err := b.m.Admit(&c); err != nil {
			t.Fatal(err)
		}
		b.must(c)
		if v := b.m.Disk("db", old.Identity()); v == nil || !strings.HasPrefix(v.Name, "db-left-") || !b.write(v.Name, 2) || !b.write("log", 3) {
			t.Fatalf("the stale copy is %+v", v)
		}
		b.has("db[1 2] db[] log[3]")
	}
}

func TestM6ACopyIsRenamedOnce(t *testing.T) {
	a, b := mirrorPair(t)
	b.raise()
	a.m = after(t, a.m, "rename log log-left-1")
	a.join("web")
	b.mustPull(a)
	a.m = after(t, a.m, "delete db, delete log-left-1")
	a.join("db")
	b.mustPull(a)
	aside := fmt.Sprint("db-left-", b.set().Version)
	if b.must(mirrorForce); b.m.Working(aside) == nil || b.m.Working("db") == nil || b.m.Working("log-left-1") != nil {
		t.Errorf("%s was renamed again, or the copy of log-left-1 has kept its name", aside)
	}
}

func TestM6ApplyRenamesNothingAtLevel3(t *testing.T) {
	for _, c := range freeingCommands {
		_, b := withLeftCopy(t, 3)
		if b.must(c); b.m.Working("db") == nil {
			t.Error("Apply has changed at level 3")
		}
	}
}

func TestM6AnUndeletedCopyJoinsNoSet(t *testing.T) {
	for _, c := range freeingCommands {
		_, b := withLeftCopy(t, 4)
		b.m = after(t, b.m, "delete db")
		b.must(c)
		if b.m = after(t, b.m, "undelete db"); b.m.MirrorOf(b.m.Working("db")) != nil || len(b.m.mirrorSnapshots("db")) > 0 {
			t.Errorf("the stale copy is back in a set: %+v", b.m.Working("db"))
		}
	}
}

func TestM7NoRunOfTheOtherSiteIsAdmitted(t *testing.T) {
	a, _ := mirrorPair(t)
	const run = "backup-1a2b3c-00000000-2026-01-02T030405Z"
	for c, admitted := range map[RestoreVDI]bool{
		{Name: "db", Tag: run, Origin: "b/7/000001"}:                     false,
		{Name: "db", Tag: run, Origin: "b/7/000001", SnapshotOnly: true}: false,
		{Name: "db", Tag: run, Origin: "c/7/000001"}:                     true,
		{Name: "db", Tag: "monday", Origin: "b/7/000001"}:                true,
		{Name: "new", Tag: run, Origin: "b/7/000001"}:                    true,
	} {
		if err := a.m.Admit(&Command{RestoreVDI: &c}); (err == nil) != admitted {
			t.Errorf("%+v gets %v", c, err)
		}
	}
}

func TestM8EachSiteDecidesOnItsBackups(t *testing.T) {
	a, b := mirrorPair(t)
	expects := func(when string, db, log bool) {
		t.Helper()
		if b.m.Working("db").ExpectsBackup() != db || b.m.Working("log").ExpectsBackup() != log {
			t.Errorf("%s, the standby has %v and %v", when, b.m.Working("db").Settings, b.m.Working("log").Settings)
		}
	}
	a.must(set("db", "backup=false"))
	b.mustPull(a) // as older programs do
	b.refuses(set("db", "backup=true"), "read-only")
	expects("at level 3", false, true)
	a.raise()
	b.raise()
	expects("after the upgrade", true, true)
	if a.m.Working("db").ExpectsBackup() {
		t.Error("the upgrade has removed the primary site's setting")
	}
	b.must(set("log", "backup=false"))
	b.refuses(Command{SetVDI: &SetVDI{Name: "log", Settings: map[string]string{BackupSetting: "false", MirrorSetting: ""}}}, "read-only")
	b.mustPull(a)
	expects("after a round without changes", true, false)
	a.write("db", 2)
	a.write("log", 2)
	b.mustPull(a)
	expects("after a round with changes", true, false)
}

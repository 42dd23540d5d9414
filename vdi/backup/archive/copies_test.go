package archive_test

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// leaves checks that a run to another site fails, and does not touch its VDI vm.
func (s *site) leaves(other *site, words string) {
	s.Helper()
	before := other.m().Index
	_, err := s.tryTo(other.asTarget(s), "vm")
	if !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), words) || strings.Contains(err.Error(), "rollback") {
		s.Errorf("the run ends with %v", err)
	}
	for _, v := range other.m().VDIs {
		if v.Name == "vm" && (v.Gen > before || backup.Original(v) != "") {
			s.Errorf("the run has changed %+v", v)
		}
	}
}

// Two clusters back up to each other.
func TestCopyNeverReplacesItsOriginal(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "1")
		a.runTo(b.asTarget(a), "vm")
		b.leaves(a, "its original")
		a.write("vm", 0, "2")
		b.leaves(a, "its original")
		a.runTo(b.asTarget(a), "vm")
		b.reads("vm", "2")
	})
}

func TestCopyNeverReplacesWhatWasRestoredFromIt(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "1")
		a.runTo(b.asTarget(a), "vm")
		a.remove("vm")
		if _, err := archive.Restore(a.w.Ctx, b.asTarget(a), a.target(), "vm", newest, "vm"); err != nil {
			a.Fatal(err)
		}
		b.leaves(a, "a different VDI")
		a.write("vm", 0, "2")
		if a.runTo(b.asTarget(a), "vm").Full {
			a.Error("the restored VDI does not continue its copy")
		}
	})
}

func TestCopyHasItsOwnBackupSetting(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "1")
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: map[string]string{state.BackupSetting: "false"}}})
		if a.runTo(b.asTarget(a), "vm"); !b.m().Working("vm").ExpectsBackup() {
			a.Error("the original's setting exempts the copy from its cluster's backups")
		}
	})
}

// A copy may be mirrored to a third cluster.
func TestMirroredCopyFollowsItsOriginal(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "1")
		a.runTo(b.asTarget(a), "vm")
		b.do(state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: map[string]string{state.MirrorSetting: "far"}}})
		a.write("vm", 0, "2")
		a.runTo(b.asTarget(a), "vm")
		if b.reads("vm", "2"); len(b.m().Members("far")) != 1 {
			a.Error("the copy has left its set")
		}
	})
}

func TestAdviceForAChangedCopyBeginsWithKeepingIt(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "1")
		a.runTo(b.asTarget(a), "vm")
		b.write("vm", 0, "theirs")
		_, err := a.tryTo(b.asTarget(a), "vm")
		if err == nil {
			a.Fatal("the run has succeeded")
		}
		if keep, lose, _ := strings.Cut(err.Error(), "vdi rollback"); !strings.Contains(keep, "rename it") || !strings.Contains(lose, "discards") {
			a.Error(err)
		}
	})
}

package state

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// lifetimes assigns each field of VDI to what it describes.
var lifetimes = []struct {
	of     string
	part   part // 0: not the disk's
	fields string
}{
	{"the layer", 0, `Vid Gen Name State Size Parent Root RootGen Disk Pool Created Encryption
		Held Trash Collected Base Fill Arrived`},
	{"the snapshot", 0, `Tag SnapID Frozen Next ByRule ByTenant QuiesceID Quiesced Minutely Absences
		Origin UniqueOrigin Mirror Common Moment FrozenAt Altered Agreed OwnProtection`},
	{"a running operation", 0, `Closing CloseTag CloseWith SessGen SessFor SessFirst Tenure Handover Quiesce Unquiesced
		Unwritten Shortened Prepared Reconnect Revision RolledBackTo`},
	{"sharing", partSharing, "Shared"},
	{"settings", partSettings, "Settings Attributes"},
	{"history", partHistory, "LastSnap LastBackup Former"},
	{"mirror", partMirror, "MirrorID"},
	{"terms", partTerms, "OwnRule Ceilings"},
	{"export", partExport, "ExportUUID Grants Physical4K"},
	{"uid", partUID, "UID"},
}

// eachDiskField calls f with the fields of some parts.
func eachDiskField(parts part, f func(field string)) {
	for _, l := range lifetimes {
		if l.part&parts != 0 {
			for field := range strings.FieldsSeq(l.fields) {
				f(field)
			}
		}
	}
}

func fieldOf(v *VDI, field string) reflect.Value { return reflect.ValueOf(v).Elem().FieldByName(field) }

func TestEveryFieldHasALifetime(t *testing.T) {
	of := map[string]string{}
	for _, l := range lifetimes {
		for field := range strings.FieldsSeq(l.fields) {
			if of[field] != "" || !fieldOf(&VDI{}, field).IsValid() {
				t.Errorf("%s is listed twice, or is no field of VDI", field)
			}
			of[field] = l.of
		}
	}
	for field := range reflect.TypeFor[VDI]().Fields() {
		if of[field.Name] == "" {
			t.Errorf("VDI.%s has no lifetime: list it here, and in VDI.inherit if it belongs to the disk", field.Name)
		}
	}
	full := newDiskSite(t, "a", NewestLevel).furnished()
	for p := part(1); p < wholeDisk; p <<= 1 {
		var got, want VDI
		got.inherit(full, p)
		eachDiskField(p, func(field string) {
			if fieldOf(full, field).IsZero() {
				t.Errorf("furnish does not set %s, so no test shows that it is kept", field)
			}
			fieldOf(&want, field).Set(fieldOf(full, field))
		})
		if !reflect.DeepEqual(got, want) {
			t.Errorf("part %b is %+v, want %+v", p, got, want)
		}
	}
}

const theDisk = "acme.db"

// diskSite is a cluster in which a disk can have all its parts.
type diskSite struct{ *mirrorSite }

func newDiskSite(t *testing.T, name string, level int) diskSite {
	s := diskSite{newMirrorSite(t, name)}
	s.must(Command{Raise: &Raise{Level: level, Members: []Member{{0, 1}}}})
	if level >= 4 {
		s.must(Command{SetPortal: &SetPortal{By: Member{0, 1}, Addr: "10.0.0.1:4420"}})
	}
	if level >= 5 {
		s.must(Command{SetTenant: &SetTenant{Tenant: "acme", Create: true, MaySet: &[]string{SnapshotsSetting}}})
	}
	return s
}

func (s diskSite) disk() *VDI { return s.m.Working(theDisk) }

func (s diskSite) snapshot(name, tag string) {
	s.freeze(s.must(Command{CloseVDI: &CloseVDI{Name: name, Tag: tag}}))
}

// bare creates the disk, with the snapshot first and nothing else.
func (s diskSite) bare() {
	s.must(Command{CreateVDI: &CreateVDI{Name: theDisk, Size: 1 << 20}})
	s.snapshot(theDisk, "first")
}

func (s diskSite) furnished() *VDI {
	s.bare()
	return s.furnish()
}

// furnish gives a value to each field of the disk that the cluster's level has.
func (s diskSite) furnish() *VDI {
	if s.m.AtLevel(12) {
		s.restoreInPlace()
	}
	s.snapshot(theDisk, "second")
	s.must(Command{BackedUp: &BackedUp{Snapshots: []VidGen{layerOf(s.m.VDI(s.disk().Parent))}}})
	s.must(set(theDisk, "iops=500", "mirror=shop"))
	s.must(attribute(theDisk, "owner", "sales"))
	if s.m.AtLevel(4) {
		s.grantAndLose()
	}
	if s.m.AtLevel(5) {
		rule := set(theDisk, "snapshots=2 daily")
		rule.SetVDI.Restored = true // so it counts as the tenant's own
		s.must(rule)
	}
	s.must(Command{SetShared: &SetShared{Name: theDisk, Shared: true}})
	return s.disk()
}

func (s diskSite) restoreInPlace() {
	s.must(Command{CloneVDI: &CloneVDI{Name: theDisk, Snap: "first", New: RestoringName(InPlaceName(theDisk))}})
	s.must(Command{Rollback: new(inPlace(s.m, theDisk))})
}

// grantAndLose exports the disk to a host, which is revoked while it may still have its device.
func (s diskSite) grantAndLose() {
	const uuid = "00000001-0000-4000-8000-000000000000"
	s.must(Command{GrantHost: &GrantHost{Name: theDisk, Host: hostA, UUID: uuid}})
	if s.m.AtLevel(5) {
		lost := PathReport{UUID: uuid, News: []HostReport{{NQN: hostA, Lost: true}}}
		s.must(Command{ReportPaths: &ReportPaths{By: Member{0, 1}, Exports: []PathReport{lost}}})
	}
	s.must(Command{RevokeHost: &RevokeHost{Name: theDisk, Host: hostA}})
}

// stageFrom prepares data under a staging name, as a restore or a repair does.
func (s diskSite) stageFrom(tag, name string) uint64 {
	r := s.must(Command{CloneVDI: &CloneVDI{Name: theDisk, Snap: tag, New: name}})
	s.snapshot(name, "")
	return r.Index
}

// asStandby furnishes the disk, and hands its set over to a second site.
func (s diskSite) asStandby(t *testing.T) (other diskSite) {
	other = newDiskSite(t, "b", s.m.Level())
	s.furnished()
	other.mustPull(s.mirrorSite)
	s.freeze(s.must(mirrorDemote))
	other.mustPull(s.mirrorSite)
	other.must(mirrorPromote)
	return other
}

// A transition returns the disk before it, and the VDI that it has made.
var transitions = []struct {
	name      string
	level     int  // that has it
	kept      part // the other parts are cleared, unless they are changed
	changed   part
	keptFrom6 part
	snapshots uint32 // that it adds
	run       func(t *testing.T, s diskSite) (before, after *VDI)
}{
	{name: "rollback", kept: wholeDisk, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		s.must(Command{Rollback: &Rollback{Name: theDisk, Snap: "first"}})
		return before, s.disk()
	}},
	{name: "undo", kept: wholeDisk, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		s.bare()
		s.must(Command{Rollback: &Rollback{Name: theDisk, Snap: "first"}})
		before := s.furnish()
		s.must(Command{Rollback: &Rollback{Name: theDisk, Undo: true}})
		return before, s.disk()
	}},
	{name: "restore", kept: wholeDisk, snapshots: 1, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		staged := s.stageFrom("second", RestoringName(theDisk))
		s.must(Command{RestoreVDI: &RestoreVDI{Name: theDisk, Origin: "c/1", Staged: staged,
			Gen: before.Gen, SessGen: before.SessGen, NextSess: s.m.NextSess}})
		return before, s.disk()
	}},
	{name: "restore in place", level: 12, kept: wholeDisk, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := *s.furnished()
		s.restoreInPlace()
		before.Former = append([]uint64{before.Disk}, before.Former...)
		return &before, s.disk()
	}},
	{name: "the disk after a snapshot", kept: wholeDisk, snapshots: 1, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		s.snapshot(theDisk, "third")
		return before, s.disk()
	}},
	{name: "the snapshot", kept: partSharing, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		s.snapshot(theDisk, "third")
		return before, s.m.VDI(before.Vid)
	}},
	{name: "clone", changed: partUID, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		s.snapshot(theDisk, "third")
		return before, s.m.VDI(s.must(Command{CloneVDI: &CloneVDI{Name: theDisk, Snap: "third", New: "acme.new"}}).Vid)
	}},
	{name: "rename", kept: wholeDisk, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := *s.furnished()
		s.must(Command{RenameVDI: &RenameVDI{Name: theDisk, New: "acme.new"}})
		if s.m.AtLevel(12) { // it is mirrored
			former := Attribute{Key: []byte(formerNamesAttribute), Value: []byte(theDisk)}
			before.Attributes = slices.Concat(before.Attributes, []Attribute{former})
		}
		return &before, s.m.Working("acme.new")
	}},
	{name: "undelete", kept: wholeDisk &^ partExport, keptFrom6: partExport, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		s.must(Command{DeleteVDI: &DeleteVDI{Name: theDisk}})
		s.must(Command{Undelete: &Undelete{Name: theDisk}})
		return before, s.disk()
	}},
	{name: "purge", kept: wholeDisk &^ (partSettings | partExport), run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		item := s.must(Command{DeleteVDI: &DeleteVDI{Name: theDisk}}).Index
		s.must(Command{PurgeTrash: &PurgeTrash{Items: []uint64{item}}})
		return before, s.m.VDI(before.Vid)
	}},
	{name: "a rolled-back state as a new VDI", kept: partSharing, changed: partTerms | partUID, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		item := s.must(Command{Rollback: &Rollback{Name: theDisk, Snap: "first"}}).Index
		s.must(Command{Undelete: &Undelete{Name: theDisk, Item: item, As: "acme.new"}})
		return before, s.m.Working("acme.new")
	}},
	{name: "a deleted state as a new VDI, after a clone has continued its disk", kept: partSharing, changed: partTerms | partUID,
		run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
			before := s.furnished()
			item := s.must(Command{DeleteVDI: &DeleteVDI{Name: theDisk}}).Index
			s.must(Command{CloneVDI: &CloneVDI{Name: theDisk, Snap: "first", New: theDisk, Adopt: true}})
			s.must(Command{Undelete: &Undelete{Name: theDisk, Item: item, As: "acme.new"}})
			return before, s.m.Working("acme.new")
		}},
	{name: "a fill under a deleted disk's name", level: 5, changed: partUID, run: func(_ *testing.T, s diskSite) (_, _ *VDI) {
		before := s.furnished()
		s.must(Command{DeleteVDI: &DeleteVDI{Name: theDisk}})
		staged := s.must(Command{CreateVDI: &CreateVDI{Name: RestoringName(theDisk), Size: 1 << 20}}).Index
		fill := Fill{Source: "disk.raw", Identity: "1"}
		fill.Pending.Add(0, 1)
		s.must(Command{BeginFill: &BeginFill{Name: theDisk, Staged: staged, Fill: fill}})
		return before, s.disk()
	}},
	{name: "mirror round", kept: wholeDisk &^ partExport, keptFrom6: partExport, snapshots: 1, run: func(t *testing.T, s diskSite) (_, _ *VDI) {
		other := s.asStandby(t)
		before := s.disk()
		other.write(theDisk, 1)
		s.mustPull(other.mirrorSite)
		return before, s.disk()
	}},
	{name: "mirror repair", level: 4, kept: wholeDisk, snapshots: 2, run: func(t *testing.T, s diskSite) (_, _ *VDI) {
		s.mustPull(s.asStandby(t).mirrorSite)
		before := s.disk()
		staged := s.stageFrom(s.set().Round, MirrorRepairName("shop", before.MirrorID))
		s.must(Command{MirrorRepair: &MirrorRepair{Set: "shop", ID: before.MirrorID, Origin: s.m.Holds(before), Staged: staged}})
		return before, s.disk()
	}},
	{name: "promotion to a moment", level: 4, kept: wholeDisk, snapshots: 1, run: func(t *testing.T, s diskSite) (_, _ *VDI) {
		s.mustPull(s.asStandby(t).mirrorSite)
		s.must(Command{MirrorKeep: &MirrorKeep{Set: "shop", Rule: "2 hourly"}})
		s.must(Command{MirrorRemember: &MirrorRemember{Set: "shop"}})
		before := s.disk()
		s.must(Command{MirrorPromote: &MirrorPromote{Set: "shop", Force: true, To: s.m.VDI(before.Parent).Tag}})
		return before, s.disk()
	}},
}

// The recorded histories of levels 3 to 5 have these commands too, so the results are also those
// of the releases.
func TestWhatADiskKeeps(t *testing.T) {
	tier.Slow(t)
	for _, x := range transitions {
		for level := max(x.level, 3); level <= NewestLevel; level++ {
			t.Run(fmt.Sprintf("%s at level %d", x.name, level), func(t *testing.T) {
				before, after := x.run(t, newDiskSite(t, "a", level))
				want, kept := *before, x.kept
				if want.LastSnap += x.snapshots; level >= 6 {
					kept |= x.keptFrom6
				}
				eachDiskField(kept, func(field string) {
					if got, want := fieldOf(after, field), fieldOf(&want, field); !reflect.DeepEqual(got.Interface(), want.Interface()) {
						t.Errorf("%s is %v, want %v", field, got, want)
					}
				})
				eachDiskField(wholeDisk&^kept&^x.changed, func(field string) {
					if got := fieldOf(after, field); !got.IsZero() {
						t.Errorf("%s is still %v", field, got)
					}
				})
			})
		}
	}
}

func TestEverySettingSaysWhatATenantMayDo(t *testing.T) {
	for _, s := range DiskSettings {
		if s.tenant == 0 || s.level > NewestLevel {
			t.Errorf("the setting %s needs a tenant's right, and a level that exists", s.Key)
		}
	}
}

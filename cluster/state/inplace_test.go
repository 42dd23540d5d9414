package state

import (
	"slices"
	"testing"
)

// inPlace is the rollback of a VDI to its staging VDI, as m has the two.
func inPlace(m *Map, name string) Rollback {
	v := m.Working(name)
	return Rollback{Name: name, InPlace: &InPlace{Staged: m.Working(RestoringName(InPlaceName(name))).Identity(), Replaces: v.Identity(), SessGen: v.SessGen}}
}

func TestRestoreInPlaceIsConditional(t *testing.T) {
	m := story(t, NewestLevel, "create a", "create b", "snapshot a x", "snapshot b x", "clone a x restoring/a", "clone b x restoring/b")
	both := Command{GroupRollback: &GroupRollback{VDIs: []Rollback{inPlace(m, "a"), inPlace(m, "b")}}}
	open := func(name string) Command {
		return Command{OpenSess: &OpenSess{Name: name, Client: "p", Holder: Member{Node: NoNode}}}
	}
	m = prepared(t, m, "a", "b")
	for _, x := range []struct {
		meanwhile []Command
		code      Code
		text      string
	}{
		{[]Command{open("b")}, Busy, "b is in use"},
		{[]Command{open("b"), {CloseSess: &CloseSess{ID: m.NextSess}}}, Stale, "b: it was opened for writing"},
		{[]Command{set("b", "protected=true")}, Busy, "b is protected"},
		{[]Command{{Rollback: &Rollback{Name: "b", Snap: "x", Purge: true}}, {PrepareRollback: &PrepareRollback{Name: "b"}}}, Stale, "b: it was rolled back or replaced"},
		{[]Command{{RenameVDI: &RenameVDI{Name: "b", New: "c"}}}, Missing, "no VDI"},
		{[]Command{{RenameVDI: &RenameVDI{Name: "b", New: "c"}}, {CloneVDI: &CloneVDI{Name: "c", Snap: "x", New: "b"}},
			{PrepareRollback: &PrepareRollback{Name: "b"}}}, Stale, "b: it was rolled back or replaced"},
		{[]Command{{DeleteVDI: &DeleteVDI{Name: "restoring/b"}}, {CloneVDI: &CloneVDI{Name: "b", Snap: "x", New: "restoring/b"}}}, Stale, "b: another restore"},
		{[]Command{open("restoring/b")}, Busy, "restoring/b is in use"},
	} {
		changed := m
		for _, c := range x.meanwhile {
			changed, _ = must(t, changed, c)
		}
		refused(t, changed, both, x.code, x.text)
	}

	done, _ := must(t, frozen(t, m, "a", "meanwhile"), both)
	for _, name := range []string{"a", "b"} {
		was, now := m.Working(name), done.Working(name)
		if now.Vid != m.Working(RestoringName(name)).Vid || done.Working(RestoringName(name)) != nil || !slices.Equal(now.Former, []uint64{was.Disk}) {
			t.Errorf("%s is %+v", name, now)
		}
		if back := done.LastRollback(name); back == nil || back.Disk != was.Disk {
			t.Errorf("the trash has %+v of %s", back, name)
		}
	}
	refused(t, prepared(t, done, "a", "b"), both, Stale, "another restore")
}

package state

import "testing"

func prepared(t *testing.T, m *Map, names ...string) *Map {
	for _, name := range names {
		m, _ = must(t, m, Command{PrepareRollback: &PrepareRollback{Name: name}})
	}
	return m
}

// revived is must for a command that brings VDIs back from the trash.
func revived(t *testing.T, m *Map, c Command) *Map {
	m, r := m.Apply(m.Index+1, &c)
	if r.Err() != nil {
		t.Fatal(r.Err())
	}
	return m
}

func TestGroupRollbackIsAllOrNone(t *testing.T) {
	m := story(t, 5, "create a", "create b", "snapshot a x", "snapshot b x")
	both := func(a, b Rollback) Command {
		a.Name, b.Name = "a", "b"
		return Command{GroupRollback: &GroupRollback{VDIs: []Rollback{a, b}}}
	}
	x, undo := Rollback{Snap: "x"}, Rollback{Undo: true}
	refused(t, prepared(t, m, "a"), both(x, x), Stale, "b has changed")
	m = prepared(t, m, "a", "b")
	refused(t, m, both(x, Rollback{Snap: "y"}), Missing, "b: ")
	refused(t, m, Command{GroupRollback: &GroupRollback{VDIs: []Rollback{{Name: "a", Snap: "x"}, {Name: "a", Snap: "x"}}}}, Invalid, "twice")
	open, _ := must(t, m, Command{OpenSess: &OpenSess{Name: "b", Client: "p", Holder: Member{Node: NoNode}}})
	refused(t, open, both(x, x), Busy, "b is in use")

	back, _ := must(t, m, both(x, x))
	a, b, items := back.Working("a"), back.Working("b"), back.Trash()
	if a.Identity() == b.Identity() || a.Identity() == m.Working("a").Identity() || b.Identity() == m.Working("b").Identity() {
		t.Errorf("the identities are %d and %d", a.Identity(), b.Identity())
	}
	if len(items) != 2 || items[0].Name != "a" || items[1].Name != "b" {
		t.Errorf("each VDI needs an item of its own: %+v", items)
	}
	refused(t, back, both(undo, undo), Stale, "prepared") // an index is used once
	undone := revived(t, prepared(t, back, "a", "b"), both(undo, undo))
	if undone.Working("a").Vid != m.Working("a").Vid || undone.Working("b").Vid != m.Working("b").Vid || len(undone.Trash()) != 2 {
		t.Error("the undo has not brought both VDIs back")
	}
	refused(t, undone, both(x, x), Stale, "prepared")
}

// minutely takes a minutely snapshot.
func minutely(t *testing.T, m *Map, name, tag string) *Map {
	m, r := must(t, m, Command{CloseVDI: &CloseVDI{Name: name, Tag: tag, ByRule: m.Working(name).Gen, Minutely: true}})
	if _, busy := m.Apply(m.Index+1, &Command{RenameVDI: &RenameVDI{Name: name, New: "other"}}); !busy.MetRound() {
		t.Errorf("a command that meets a minutely snapshot is not repeated: %+v", busy)
	}
	m, _ = must(t, m, Command{FreezeVDI: &FreezeVDI{Vid: m.Working(name).Vid, Closing: r.Index, Terms: []uint64{1}}})
	return m
}

func TestMinutelySnapshotsBelongToTheirRule(t *testing.T) {
	rule := func(text string) Command {
		return Command{SetVDI: &SetVDI{Name: "a", Settings: map[string]string{SnapshotsSetting: text}}}
	}
	old, cmd := story(t, 4, "create a"), rule("5 minutely")
	if _, err := old.EncodeCommand(&cmd); err == nil {
		t.Error("level 4 accepts the rule")
	}
	if _, r := old.Apply(old.Index+1, &cmd); r.Code != Invalid {
		t.Errorf("level 4 applies the rule: %+v", r)
	}

	m, _ := must(t, story(t, OldestLevel, "create a", "snapshot a mine"), cmd)
	m = minutely(t, m, "a", "m1")
	var all []VidGen
	for _, s := range m.Snapshots("a") {
		all = append(all, VidGen{s.Vid, s.Gen})
	}
	expire := Command{ExpireMinutely: &ExpireMinutely{Snapshots: all}}
	if after, _ := must(t, m, expire); len(after.Snapshots("a")) != 1 || after.Snapshots("a")[0].Tag != "mine" || len(after.Trash()) > 0 {
		t.Errorf("after the expiry: %v", addresses(after))
	}
	ended, _ := must(t, m, rule(""))
	if after, _ := must(t, ended, expire); len(after.Snapshots("a")) != 2 {
		t.Error("a snapshot expires without a rule")
	}
	deleted, _ := must(t, m, Command{DeleteVDI: &DeleteVDI{Name: "a", Minutely: true}})
	back := revived(t, deleted, Command{Undelete: &Undelete{Name: "a"}})
	if snaps := back.Snapshots("a"); len(deleted.Snapshots("a")) != 1 || len(snaps) != 2 || !back.Transient(snaps[1]) {
		t.Errorf("the deletion leaves %v, and its undoing %v", addresses(deleted), addresses(back))
	}
}

func TestAFormerPrimaryKeepsItsMinutelyRule(t *testing.T) {
	e := &edit{m: story(t, 5)}
	for sent, want := range map[string]string{"7 daily": "120 minutely, 7 daily", "": "120 minutely"} {
		work := &VDI{Settings: withSetting(nil, SnapshotsSetting, sent)}
		e.keepOwnSetting(work, &VDI{Settings: map[string]string{SnapshotsSetting: "120 minutely, 24 hourly"}})
		if got := work.Settings[SnapshotsSetting]; got != want {
			t.Errorf("a round with %q leaves %q", sent, got)
		}
	}
}

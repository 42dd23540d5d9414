package state

import "testing"

func raisedTo12(t *testing.T, m *Map) *Map {
	var all []Member
	for _, n := range m.Nodes {
		all = append(all, m.Current(n.ID))
	}
	m, _ = must(t, m, Command{Raise: &Raise{Level: 12, Members: all}})
	return reread(t, m)
}

func TestOlderVDIsGetUIDs(t *testing.T) {
	m := story(t, 11, "create a", "snapshot a x", "clone a x b", "create c", "snapshot c x", "delete c", "create d", "delete d")
	if m.UID("a")+m.ETag("c") != "" {
		t.Error("level 11 has UIDs")
	}
	m = after(t, raisedTo12(t, m), "undelete d")
	seen := map[string]bool{"": true}
	for _, name := range []string{"a", "b", "c", "d"} {
		if seen[m.UID(name)] {
			t.Errorf("%s has the UID %q", name, m.UID(name))
		}
		seen[m.UID(name)] = true
	}
}

// TestWhatADiskKeeps has the transitions that keep the UID.
func TestWhatRenewsTheETag(t *testing.T) {
	m := story(t, 12, "create a", "snapshot a x")
	deleted, _ := must(t, m, Command{DeleteVDI: &DeleteVDI{Name: "a"}})
	for _, x := range []struct {
		from              *Map
		cmd               Command
		sameUID, sameETag bool
	}{
		{m, Command{OpenSess: &OpenSess{Name: "a", Client: "c", Holder: Member{Node: NoNode}}}, true, true},
		{frozen(t, m, "a", "y"), Command{CloneVDI: &CloneVDI{Name: "a", Snap: "x", New: "b"}}, true, true},
		{m, Command{ResizeVDI: &ResizeVDI{Name: "a", Size: 2 << 20}}, true, false},
		{m, vdiSetting("a", "iops", "500"), true, false},
		{m, protection("a", "x", "true"), true, false},
		{m, Command{Rollback: &Rollback{Name: "a", Snap: "x"}}, true, false},
		{m, Command{DeleteVDI: &DeleteVDI{Name: "a"}}, true, false},
		{deleted, Command{Undelete: &Undelete{Name: "a"}}, true, false},
		{deleted, Command{CloneVDI: &CloneVDI{Name: "a", Snap: "x", New: "a", Adopt: true}}, true, false},
		{deleted, Command{CloneVDI: &CloneVDI{Name: "a", Snap: "x", New: "a"}}, false, false},
		{deleted, Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20}}, false, false},
	} {
		next, res := x.from.Apply(x.from.Index+1, &x.cmd)
		if res.Code != OK {
			t.Fatal(res.Err())
		}
		if (next.UID("a") == m.UID("a")) != x.sameUID || (next.ETag("a") == m.ETag("a")) != x.sameETag {
			kind, args := x.cmd.Kind()
			t.Errorf("%s %+v turns %s into %s", kind.Name, args, m.ETag("a"), next.ETag("a"))
		}
	}
}

func TestRepeatedRollbackKeepsTheUndo(t *testing.T) {
	m := raisedTo12(t, withTenants(t, Quota{Size: limit(3 << 19)}))
	rollback := byAnn(Command{Rollback: &Rollback{Name: "acme.a", Snap: "s"}})
	m = asAnn(t, m, "create acme.a, snapshot acme.a s")
	written := m.Working("acme.a").Vid
	m, _ = must(t, m, rollback)
	for _, from := range []*Map{m, frozen(t, m, "acme.a", "by-a-rule")} {
		twice, _ := must(t, from, rollback)
		if back := twice.LastRollback("acme.a"); back == nil || back.Vid != written {
			t.Errorf("an undo returns to %+v", back)
		}
	}

	opened, res := must(t, m, Command{OpenSess: &OpenSess{Name: "acme.a", Client: "c", Holder: Member{Node: NoNode}}})
	closed, _ := must(t, opened, Command{CloseSess: &CloseSess{ID: res.Sess.ID}})
	grown, _ := must(t, m, Command{ResizeVDI: &ResizeVDI{Name: "acme.a", Size: 3 << 19}})
	undone, _ := m.Apply(m.Index+1, &Command{Rollback: &Rollback{Name: "acme.a", Undo: true}})
	for i, from := range []*Map{closed, frozen(t, closed, "acme.a", "later"), grown, undone} {
		next, _ := must(t, from, rollback)
		if next.LastRollback("acme.a").Vid != from.Working("acme.a").Vid {
			t.Errorf("case %d: a VDI that has changed is not rolled back", i)
		}
	}
}

func TestRollbackOfSeveralIsRepeatedForAllOrNone(t *testing.T) {
	both := func(m *Map, r Rollback) *Map {
		var group GroupRollback
		for _, r.Name = range []string{"a", "b"} {
			m, _ = must(t, m, Command{PrepareRollback: &PrepareRollback{Name: r.Name}})
			group.VDIs = append(group.VDIs, r)
		}
		m, res := m.Apply(m.Index+1, &Command{GroupRollback: &group}) // must takes no undo
		if res.Code != OK {
			t.Fatal(res.Err())
		}
		return m
	}
	first := story(t, 12, "create a", "snapshot a x", "create b", "snapshot b x")
	once := both(first, Rollback{Snap: "x"})
	grown, _ := must(t, once, Command{ResizeVDI: &ResizeVDI{Name: "b", Size: 2 << 20}})
	for from, want := range map[*Map]*Map{once: first, grown: grown} {
		undone := both(both(from, Rollback{Snap: "x"}), Rollback{Undo: true})
		for _, name := range []string{"a", "b"} {
			if undone.Working(name).Vid != want.Working(name).Vid {
				t.Errorf("the undo does not return %s to its state at index %d", name, want.Index)
			}
		}
	}
}

package state

import (
	"strings"
	"testing"
)

// Snapshots that are begun together freeze in one step, or none does.
func TestR22SnapshotsOfSeveralDisks(t *testing.T) {
	m := story(t, 2, "create a", "create b", "create c", "snapshot b x")
	refused(t, m, Command{CloseVDI: &CloseVDI{Name: "a", Tag: "x", Also: []string{"b"}}}, Exists, "b has a snapshot with the tag x")
	refused(t, m, Command{CloseVDI: &CloseVDI{Name: "a", Tag: "y", Also: []string{"none"}}}, Missing, textNoVDI)
	begun, res := must(t, m, Command{CloseVDI: &CloseVDI{Name: "a", Tag: "y", Also: []string{"b", "c"}}})
	id := res.Index
	for _, name := range []string{"a", "b", "c"} {
		v := begun.Working(name)
		if v.State != Closing || v.Closing != id || len(begun.Together(v)) != 3 {
			t.Errorf("%s: %+v", name, v)
		}
		refused(t, begun, Command{CloseVDI: &CloseVDI{Name: name}}, Busy, "being taken")
		refused(t, begun, Command{RenameVDI: &RenameVDI{Name: name, New: "d"}}, Busy, "being taken")

		after, _ := must(t, begun, Command{FreezeVDI: &FreezeVDI{Vid: v.Vid, Closing: id, Terms: []uint64{1}}})
		for _, other := range []string{"a", "b", "c"} {
			if s, err := after.Lookup(other, "y"); err != nil || s.State != Frozen || after.Working(other).Parent != s.Vid {
				t.Errorf("%s has no snapshot after that of %s: %v", other, name, err)
			}
		}
		for what, c := range map[string]Command{
			"given up": {AbortClose: &AbortClose{Vid: v.Vid, Closing: id}},
			"deleted":  {DeleteVDI: &DeleteVDI{Name: name, Force: true}},
		} {
			after, _ = must(t, begun, c)
			for _, w := range after.VDIs {
				if w.State == Closing || len(w.CloseWith) > 0 {
					t.Errorf("%s was %s, and %s is still closing", name, what, w.Name)
				}
			}
		}
	}
}

// The disks may have different numbers of copies.
func TestR22SnapshotsOfSeveralPools(t *testing.T) {
	m, all := cluster(t, 3, 3, 4)
	m, _ = must(t, m, raise(all...))
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "a", Size: 512}})
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "b", Size: 512, Copies: 2}})
	m, res := must(t, m, Command{CloseVDI: &CloseVDI{Name: "a", Also: []string{"b"}}})
	terms := func(pool uint16) (list []uint64) {
		for _, g := range m.PoolGroups(pool) {
			list = append(list, g.Term)
		}
		return list
	}
	f := &FreezeVDI{Vid: res.Vid, Closing: res.Index, Terms: terms(0)}
	refused(t, m, Command{FreezeVDI: f}, Invalid, "0 terms")
	f.Others = []PoolTerms{{Pool: 1, Terms: terms(1)}}
	f.Others[0].Terms[0]--
	refused(t, m, Command{FreezeVDI: f}, Stale, "is at term")
	f.Others[0].Terms[0]++
	m, _ = must(t, m, Command{FreezeVDI: f})
	if len(m.Snapshots("a")) != 1 || len(m.Snapshots("b")) != 1 {
		t.Error("a snapshot is missing")
	}
}

func TestRename(t *testing.T) {
	m := story(t, 2, "create a", "snapshot a x", "create b", "snapshot b old", "delete b")
	m, _ = must(t, m, Command{OpenSess: &OpenSess{Name: "a", Client: "p", Holder: Member{Node: NoNode}}})
	m, _ = must(t, m, Command{RenameVDI: &RenameVDI{Name: "a", New: "b"}})
	v := m.Working("b")
	if len(m.SessionsOf(v.Vid)) != 1 {
		t.Error("its client has lost it")
	}
	if s, err := m.Lookup("b", "x"); err != nil || v.Parent != s.Vid {
		t.Errorf("its snapshot is not with it: %v", err)
	}
	if _, err := m.Lookup("b", "old"); err == nil {
		t.Error("it has a snapshot of the disk that had the name before")
	}
	for what, c := range map[string]RenameVDI{textNoVDI: {Name: "a", New: "c"}, textExists: {Name: "b", New: "b"}, "may not hold '/'": {Name: "b", New: "restoring/c"}} {
		_, res := m.Apply(m.Index+1, &Command{RenameVDI: &c})
		if res.Code == OK || !strings.Contains(res.Error, what) {
			t.Errorf("%+v: %+v", c, res)
		}
	}
}

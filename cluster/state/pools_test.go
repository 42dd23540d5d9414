package state

import (
	"reflect"
	"testing"
)

func removePool(id uint16) Command { return Command{RemovePool: &RemovePool{Pool: id}} }

func TestR31PoolInUseStays(t *testing.T) {
	m := fourPools(t, 3) // pool 1 has one copy, pool 2 has two
	refused(t, m, removePool(0), Busy, "in use")
	refused(t, m, removePool(9), Missing, "no pool")

	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20, Copies: 1}})
	refused(t, m, removePool(1), Busy, "in use")

	moving, _ := must(t, m, alter("a", 2))
	refused(t, moving, removePool(1), Busy, "in use")
	refused(t, moving, removePool(2), Busy, "in use")

	trashed, _ := must(t, m, Command{DeleteVDI: &DeleteVDI{Name: "a"}})
	refused(t, trashed, removePool(1), Busy, "in use")

	m, _ = must(t, m, Command{DeleteVDI: &DeleteVDI{Name: "a", Purge: true}})
	v := m.Deleted()[0]
	for _, g := range m.PoolGroups(1) {
		refused(t, m, removePool(1), Busy, "in use")
		m, _ = must(t, m, Command{Collected: &Collected{Vid: v.Vid, Gen: v.Gen, Groups: []GroupID{g.ID}}})
	}
	must(t, m, removePool(1))
}

func TestR31RemovedPoolKeepsItsNumber(t *testing.T) {
	before := fourPools(t, 3)
	m, _ := must(t, before, removePool(1))
	m = reread(t, m)
	gone, kept := NewGroupID(1, 2), NewGroupID(2, 2)
	if m.Pool(1) != nil || m.Group(gone) != nil || !m.GroupRemoved(gone) || len(m.Groups) != 12 || len(m.LivePools()) != 3 {
		t.Fatalf("pool 1 is still there: %d groups", len(m.Groups))
	}
	if m.GroupRemoved(kept) || !reflect.DeepEqual(m.Group(kept), before.Group(kept)) {
		t.Errorf("group %x became %+v", kept, m.Group(kept))
	}
	refused(t, m, removePool(1), Missing, "no pool")

	m, _ = m.Apply(m.Index+1, &Command{Set: &Set{Key: "min-copies", Value: "default"}})
	m, _ = must(t, m, Command{NodeOut: &NodeOut{Node: 4, Drain: true}})
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20, Copies: 1}})
	if pool := reread(t, m).Working("a").Pool; pool != 4 {
		t.Errorf("a new VDI with one copy is in pool %d, want 4", pool)
	}
}

// The pool of the format can go too, and more pools come and go than may exist at once.
func TestPoolsComeAndGo(t *testing.T) {
	m := fourPools(t, 3)
	for i := range poolsMax + 2 {
		old := m.DefaultPool
		m, _ = must(t, m, Command{DefaultCopies: &DefaultCopies{Copies: 1 + i%2}})
		m, _ = must(t, m, removePool(old))
	}
	if p := reread(t, m).Pool(m.DefaultPool); p.PGs != 4 {
		t.Errorf("the default pool has %d groups, want 4", p.PGs)
	}
}

func TestViewFollowsARemovedPool(t *testing.T) {
	old, user := fourPools(t, 3), &User{Name: "ann", Role: Client}
	next, _ := must(t, old, removePool(1))
	next, _ = must(t, next, Command{AddPool: &AddPool{Copies: 5}})
	change, err := EncodeChange(old.View(user), next.View(user))
	if err != nil {
		t.Fatal(err)
	}
	got, err := ApplyChange(old.View(user), change)
	if err != nil || !reflect.DeepEqual(got.Groups, next.Groups) {
		t.Errorf("the view has other groups than the map: %v", err)
	}
}

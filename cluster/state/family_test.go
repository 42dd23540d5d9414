package state

import (
	"bytes"
	"slices"
	"testing"
)

// A family has no more VDIs than an object has room for layers.
func TestFamilyIsFull(t *testing.T) {
	defer func(n int) { familyMax = n }(familyMax)
	familyMax = 3
	m, all := cluster(t, 3, 3, 4)
	m, _ = must(t, m, raise(all...))
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "a", Size: 4 << 20}})
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "b", Size: 4 << 20}})
	m = frozen(t, m, "a", "s1")
	m, _ = must(t, m, Command{CloneVDI: &CloneVDI{Name: "a", Snap: "s1", New: "c"}})
	refused(t, m, Command{CloseVDI: &CloseVDI{Name: "a", Tag: "s2"}}, Invalid, "delete snapshots")
	refused(t, m, Command{CloneVDI: &CloneVDI{Name: "a", Snap: "s1", New: "d"}}, Invalid, "delete snapshots")
	must(t, m, Command{CloseVDI: &CloseVDI{Name: "b", Tag: "s1"}})
}

// Only ReadBrief takes a map without groups, and a map keeps them while one has no primary.
func TestBriefMap(t *testing.T) {
	m, _ := cluster(t, 3, 3, 4)
	m, _ = must(t, m, Command{ID: "1", CreateVDI: &CreateVDI{Name: "a", Size: 4 << 20}})
	b := written(t, m.Brief())
	if _, err := DecodeMap(b); err == nil {
		t.Error("a brief map passes for a complete one")
	}
	got, err := ReadBrief(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	if got.Working("a") == nil || len(got.Groups)+got.Recent.n > 0 {
		t.Errorf("the brief map is %s", b)
	}
	m.Groups[1].Primary = Member{Node: NoNode}
	if got, err = ReadBrief(bytes.NewReader(written(t, m.Brief()))); err != nil || len(got.Groups) != 4 {
		t.Errorf("the groups are left out while one waits (%v)", err)
	}
}

// The groups of a family are those of its largest VDI.
func TestFamilyGroups(t *testing.T) {
	m, all := cluster(t, 3, 3, 64)
	m, _ = must(t, m, raise(all...))
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "a", Size: 4 << 20}})
	m = frozen(t, m, "a", "s")
	m, _ = must(t, m, Command{CloneVDI: &CloneVDI{Name: "a", Snap: "s", New: "b"}})
	m, _ = must(t, m, Command{ResizeVDI: &ResizeVDI{Name: "b", Size: 16<<20 + 512}})
	v := m.Working("a")
	got := m.FamilyGroups(v.Root)
	for index := range uint32(5) {
		if len(got) > 5 || !slices.Contains(got, uint32(m.GroupFor(v, index))) {
			t.Errorf("groups %v, and object %d is in %d", got, index, m.GroupFor(v, index))
		}
	}
	if got := m.FamilyGroups(0); got != nil {
		t.Errorf("no family has the groups %v", got)
	}
}

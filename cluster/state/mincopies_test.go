package state

import (
	"slices"
	"strings"
	"testing"
)

// fourPools is a cluster of five nodes with pools of 3 (the default), 1, 2 and 4 copies.
func fourPools(t *testing.T, level int) *Map {
	m := New()
	do := func(c Command) {
		var res Result
		if m, res = m.Apply(m.Index+1, &c); res.Err() != nil {
			t.Fatal(res.Err())
		}
	}
	var all []Member
	for i, uuid := range []string{"a", "b", "c", "d", "e"} {
		do(Command{Register: &Register{UUID: uuid, Inc: 1, VNodes: 64}})
		all = append(all, Member{NodeID(i), 1})
	}
	do(Command{Format: &Format{Cluster: "c", Copies: 3, PGs: 4, Level: level}})
	do(Command{InService: &InService{Members: all, Leased: all}})
	for _, copies := range []int{1, 2, 4} {
		do(Command{AddPool: &AddPool{Copies: copies}})
	}
	return m
}

func minCopiesOf(m *Map) (list []int) {
	for _, p := range m.Pools {
		list = append(list, p.MinCopies)
	}
	return list
}

func TestMinCopiesOfEachPool(t *testing.T) {
	m := fourPools(t, 3)
	for _, step := range []struct {
		value   string
		refused bool
		want    []int
	}{
		{"1", false, []int{1, 1, 1, 1}},
		{"1", false, []int{1, 1, 1, 1}},
		{"2", false, []int{2, 1, 1, 2}},
		{"3", false, []int{3, 1, 1, 2}},
		{"4", true, []int{3, 1, 1, 2}},
		{"0", true, []int{3, 1, 1, 2}},
		{"default", false, []int{2, 1, 1, 2}},
	} {
		before := minCopiesOf(m)
		next, res := m.Apply(m.Index+1, &Command{Set: &Set{Key: "min-copies", Value: step.value}})
		if got := minCopiesOf(next); (res.Err() != nil) != step.refused || !slices.Equal(got, step.want) {
			t.Fatalf("min-copies %s: %v, %v; want %v", step.value, got, res.Err(), step.want)
		}
		if !slices.Equal(minCopiesOf(m), before) {
			t.Fatalf("min-copies %s changed the previous map", step.value)
		}
		for i, g := range next.Groups {
			changed := step.want[g.ID.Pool()] != before[g.ID.Pool()]
			if old := m.Groups[i]; (g.Term > old.Term) != changed || !slices.Equal(g.InSync, old.InSync) {
				t.Fatalf("min-copies %s: group %+v became %+v", step.value, old, g)
			}
		}
		m = next
	}
}

func TestMinCopiesNeedsLevel3(t *testing.T) {
	m, cmd := fourPools(t, 2), &Command{Set: &Set{Key: "min-copies", Value: "1"}}
	if _, err := m.EncodeCommand(cmd); err == nil || !strings.Contains(err.Error(), "sheep cluster upgrade") {
		t.Errorf("encoding at level 2: %v", err)
	}
	// An older leader writes the command into the log. All programs must refuse it alike.
	const want = `no setting "min-copies": there are rebuild-after, resume-wait, recovery-speed, recovery-floor, scrub-speed, scrub-floor, collect-speed`
	if _, res := m.Apply(m.Index+1, cmd); res.Error != want {
		t.Errorf("at level 2: %q", res.Error)
	}
}

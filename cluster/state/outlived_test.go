package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// story applies "create a", "snapshot a x", "delete a", "delete a x", "clone a x b", "rollback a x"
// and "raise" in their order.
func story(t *testing.T, level int, lines ...string) *Map {
	t.Helper()
	m := New()
	all := []Member{{0, 100}}
	m, _ = must(t, m, Command{Register: &Register{UUID: "node0", VNodes: 64, Inc: 100}})
	m, _ = must(t, m, Command{InService: &InService{Members: all, Leased: all}})
	m, _ = must(t, m, Command{Format: &Format{Cluster: "here", Copies: 1, PGs: 1, Level: level}})
	for _, line := range lines {
		w := append(strings.Fields(line), "", "")
		switch w[0] {
		case "create":
			m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: w[1], Size: 1 << 20}})
		case "snapshot":
			m = frozen(t, m, w[1], w[2])
		case "delete":
			m, _ = must(t, m, Command{DeleteVDI: &DeleteVDI{Name: w[1], Snap: w[2]}})
		case "clone":
			m, _ = must(t, m, Command{CloneVDI: &CloneVDI{Name: w[1], Snap: w[2], New: w[3]}})
		case "rollback":
			m, _ = must(t, m, Command{Rollback: &Rollback{Name: w[1], Snap: w[2]}})
		case "raise":
			m, _ = must(t, m, Command{Raise: &Raise{Level: 2, Members: all}})
		default:
			t.Fatal(line)
		}
	}
	return m
}

// addresses are those of all that lives, where N stands for places in raft's log.
func addresses(m *Map) []string {
	list := []string{}
	for _, v := range m.VDIs {
		if v.State == Deleted {
			continue
		}
		a := v.Address()
		if disk, ok := CutOutlived(v.Name); ok {
			a = strings.Replace(a, v.Name, outlivedPrefix+disk+"/N", 1)
		}
		list = append(list, a)
	}
	slices.Sort(list)
	return list
}

func TestNewDiskHasOnlyItsOwnSnapshots(t *testing.T) {
	for _, x := range []struct{ what, lines, want string }{
		{"nobody needs the name", "create a, snapshot a x, delete a", "a:x"},
		{"created anew", "create a, snapshot a x, snapshot a, delete a, create a", "a deleted/a/N:2 deleted/a/N:x"},
		{"the same tag", "create a, snapshot a x, delete a, create a, snapshot a x", "a a:x deleted/a/N:x"},
		{"rolled back", "create a, snapshot a x, snapshot a y, rollback a x", "a a:x a:y"},
		{"rolled back, then anew", "create a, snapshot a x, snapshot a y, rollback a x, delete a, create a", "a deleted/a/N:x deleted/a/N:y"},
		{"its own clone takes the name", "create a, snapshot a x, snapshot a y, delete a, clone a x a", "a deleted/a/N:x deleted/a/N:y"},
		{"and is rolled back", "create a, snapshot a x, delete a, clone a x a, snapshot a x, rollback a x", "a a:x deleted/a/N:x"},
		{"a clone of another", "create t, snapshot t x, create a, snapshot a x, delete a, clone t x a", "a deleted/a/N:x t t:x"},
		{"three in a row", "create a, snapshot a x, delete a, create a, snapshot a x, delete a, create a", "a deleted/a/N:x deleted/a/N:x"},
		{"it never returns", "create a, snapshot a x, delete a, create a, delete a", "deleted/a/N:x"},
	} {
		m := story(t, 2, strings.Split(x.lines, ", ")...)
		if got := strings.Join(addresses(m), " "); got != x.want {
			t.Errorf("%s: %s, want %s", x.what, got, x.want)
		}
	}
}

// At level 1 all snapshots of a name are the disk's that has it; raising the level sorts them.
func TestRaisingTheLevelSortsSnapshots(t *testing.T) {
	for _, x := range []struct{ what, lines, want string }{
		{"created anew", "create a, snapshot a x, delete a, create a, snapshot a y", "a a:y deleted/a/N:x"},
		{"nobody has the name", "create a, snapshot a x, delete a", "a:x"},
		{"rolled back", "create a, snapshot a x, snapshot a y, rollback a x, snapshot a z, rollback a y", "a a:x a:y a:z"},
		{"rolled back to what is deleted", "create a, snapshot a x, snapshot a y, rollback a x, delete a x", "a a:y"},
		{"clones of one template", "create t, snapshot t x, clone t x a, snapshot a x, delete a, clone t x a, snapshot a y", "a a:y deleted/a/N:x t t:x"},
		{"a clone that was rolled back", "create t, snapshot t x, clone t x a, snapshot a x, snapshot a y, rollback a x", "a a:x a:y t t:x"},
		{"its own clone keeps them", "create a, snapshot a x, snapshot a y, delete a, clone a x a", "a a:x a:y"},
	} {
		lines := strings.Split(x.lines, ", ")
		before := story(t, 0, lines...)
		if got := strings.Join(addresses(before), " "); strings.Contains(got, outlivedPrefix) {
			t.Errorf("%s, at level 1: %s", x.what, got)
		}
		m := story(t, 0, append(lines, "raise")...)
		if got := strings.Join(addresses(m), " "); got != x.want {
			t.Errorf("%s: %s, want %s", x.what, got, x.want)
		}
	}
}

func TestDeleteWithSnapshots(t *testing.T) {
	m := story(t, 2, "create a", "snapshot a x", "snapshot a", "clone a x b", "create c")
	seen := m.Index
	all := Command{DeleteVDI: &DeleteVDI{Name: "a", Snapshots: seen}}
	done, _ := must(t, m, all)
	if got := fmt.Sprint(addresses(done)); got != "[b c]" {
		t.Errorf("left: %s", got)
	}
	if plan := done.collectPlan(HashName("a"), 0); plan.Do != planMerge || plan.Into != done.Working("b").Vid {
		t.Errorf("the clone loses what it stands on: %+v", plan)
	}
	refused(t, done, all, Missing, "No VDI found")
	refused(t, m, Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: "x", Snapshots: seen}}, Invalid, "either snapshot x")
	late := frozen(t, m, "a", "late")
	refused(t, late, all, Stale, "has changed since")
	anew, _ := must(t, m, Command{DeleteVDI: &DeleteVDI{Name: "a"}})
	gone, _ := must(t, anew, all) // what the disk left
	if got := fmt.Sprint(addresses(gone)); got != "[b c]" {
		t.Errorf("left of what the disk left: %s", got)
	}
	anew, _ = must(t, anew, Command{CreateVDI: &CreateVDI{Name: "a", Size: 1}})
	refused(t, anew, all, Stale, "has changed since")
	held, _ := must(t, m, Command{OpenSess: &OpenSess{Name: "a", Client: "vm", Owner: "host", Holder: Member{Node: NoNode}}})
	refused(t, held, all, Busy, "in use by host")
}

func FuzzCutOutlived(f *testing.F) {
	for _, s := range []string{"deleted/vm/57", "deleted/vm/057", "deleted/vm/0", "deleted/vm/", "deleted//5", "deleted/a/b/5", "vm", "deleted/vm:x/5", outlivedName("ä b", 1<<63)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		disk, ok := CutOutlived(s)
		switch {
		case !ok && disk != "":
			t.Errorf("%q is none, and gives %q", s, disk)
		case ok && (CheckName(disk) != nil || CheckName(s) == nil || !strings.HasPrefix(s, outlivedPrefix+disk+"/")):
			t.Errorf("%q gives %q", s, disk)
		}
	})
}

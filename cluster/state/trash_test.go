package state

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// trashCommand reads one line of a story. "-" stands for an empty word.
func trashCommand(t *testing.T, m *Map, line string) Command {
	w := append(strings.Fields(line), "", "", "")
	for i := range w {
		w[i] = strings.TrimSuffix(w[i], "-")
	}
	switch w[0] {
	case "create":
		return Command{CreateVDI: &CreateVDI{Name: w[1], Size: 1 << 20}}
	case "delete", "purge":
		return Command{DeleteVDI: &DeleteVDI{Name: w[1], Snap: w[2], Purge: w[0] == "purge", Force: true}}
	case "delete-all":
		return Command{DeleteVDI: &DeleteVDI{Name: w[1], Snapshots: m.Index}}
	case "clone", "adopt":
		return Command{CloneVDI: &CloneVDI{Name: w[1], Snap: w[2], New: cmp.Or(w[3], w[1]), Adopt: w[0] == "adopt"}}
	case "rollback", "undo":
		return Command{Rollback: &Rollback{Name: w[1], Snap: w[2], Undo: w[0] == "undo"}}
	case "undelete":
		return Command{Undelete: &Undelete{Name: w[1], Snap: w[2], As: w[3]}}
	case "undelete-oldest":
		c := &Undelete{Name: w[1], As: w[2]}
		if items := m.TrashOf(w[1]); len(items) > 0 {
			c.Item = items[0].ID
		}
		return Command{Undelete: c}
	case "rename":
		return Command{RenameVDI: &RenameVDI{Name: w[1], New: w[2]}}
	case "protect":
		return Command{SetVDI: &SetVDI{Name: w[1], Settings: map[string]string{ProtectedSetting: w[2]}}}
	case "trash-time":
		return Command{Set: &Set{Key: w[0], Value: w[1]}}
	case "age":
		by, _ := time.ParseDuration(w[1])
		return Command{AgeTrash: &AgeTrash{From: m.TrashClock, By: by}}
	case "format":
		return Command{Format: &Format{Cluster: "again", Copies: 1, PGs: 1, Force: true}}
	}
	t.Fatal(line)
	return Command{}
}

// after applies lines with commas between them. One that begins with ! must be refused.
func after(t *testing.T, m *Map, lines string) *Map {
	t.Helper()
	for line := range strings.SplitSeq(lines, ", ") {
		if w := strings.Fields(line); w[0] == "snapshot" {
			m = frozen(t, m, w[1], w[2])
			continue
		}
		line, refused := strings.CutPrefix(line, "!")
		var res Result
		if m, res = m.Apply(m.Index+1, new(trashCommand(t, m, line))); refused != (res.Code != OK) {
			t.Fatalf("%s, in %q: %v", line, lines, res.Err())
		}
	}
	return reread(t, m)
}

// reread encodes and decodes a map, which checks it.
func reread(t *testing.T, m *Map) *Map {
	t.Helper()
	b, err := EncodeMap(m)
	if err == nil {
		m, err = DecodeMap(b)
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func trashWords(m *Map) string {
	var words []string
	for _, it := range m.Trash() {
		words = append(words, fmt.Sprintf("%s:%s:%d", it.Kind, it.Name, len(it.VDIs)))
	}
	return strings.Join(words, " ")
}

func TestTrashStories(t *testing.T) {
	for _, x := range []struct{ what, lines, living, trash string }{
		{"the name is free", "delete-all a, create a", "a", "vdi:a:3"},
		{"it comes back whole", "delete-all a, undelete a, !undelete a", "a a:x a:y", ""},
		{"in two steps", "delete a, delete-all a, undelete a", "a a:x a:y", ""},
		{"not what went before", "delete a x, delete a, undelete a", "a a:y", "snapshot:a:1"},
		{"a snapshot", "delete a x, !undelete a, undelete a x", "a a:x a:y", ""},
		{"one snapshot of a deleted VDI", "delete-all a, undelete a y", "a:y", "vdi:a:2"},
		{"the tag is taken", "delete a x, snapshot a x, !undelete a x, undelete a x z", "a a:x a:y a:z", ""},
		{"the name is taken", "delete a, create a, !undelete a, undelete a - b", "a b b:x b:y", ""},
		{"the newest first", "delete-all a, create a, snapshot a z, delete a, undelete a", "a a:z", "vdi:a:3"},
		{"the older one", "delete a, create a, snapshot a z, delete a, undelete-oldest a", "a a:x a:y deleted/a/N:z", "vdi:a:1"},
		{"never to another disk", "delete a x, purge a y, delete a, create a, undelete a x", "a deleted/a/N:x", "vdi:a:1"},
		{"renamed", "delete a x, rollback a y, rename a b, !undelete a x, undelete b x, undo b", "b b:x b:y", "rollback:b:1"},
		{"renamed onto it", "delete a, create b, rename b a, undelete a - c", "a c c:x c:y", ""},
		{"no undo for another disk", "rollback a x, delete a, create a, !undo a, undelete a - b, undo b", "a b b:x b:y", "rollback:b:1"},
		{"a rollback beside its disk", "rollback a x, !undelete-oldest a, undelete-oldest a b", "a a:x a:y b", ""},
		{"the original's rollback", "delete a y, delete a, adopt a x, snapshot a z, undelete a y, undo a", "a a:x a:y a:z", "rollback:a:1"},
		{"a purge takes the disk's trash", "delete a x, rollback a y, purge a", "a:y", ""},
		{"but not an earlier disk's", "delete-all a, create a, purge a", "", "vdi:a:3"},
		{"turned off", "trash-time 0s, rollback a x, delete-all a", "", ""},
		{"a restore leaves none", "create restoring/b, delete restoring/b", "a a:x a:y", ""},
		{"protected", "rollback a x, protect a true, !delete a, !purge a, !delete-all a, !rollback a x, !undo a, !format, purge a y", "a a:x", "rollback:a:1"},
		{"protected no more", "protect a true, snapshot a z, rename a b, !delete b, !protect b yes, protect b false, delete-all b", "", "vdi:b:4"},
		{"time before the deletion does not count", "delete-all a, age 100h, age 23h", "", "vdi:a:3"},
		{"the oldest expires", "delete a x, age 1s, age 23h, delete a, age 1h", "a:y", "vdi:a:1"},
		{"a shorter time", "delete a, age 1s, age 1h, trash-time 1h, age 1s, !undelete a", "a:x a:y", ""},
	} {
		m := after(t, story(t, 3), "create a, snapshot a x, snapshot a y, "+x.lines)
		if living, trash := strings.Join(addresses(m), " "), trashWords(m); living != x.living || trash != x.trash {
			t.Errorf("%s: %q with the trash %q, want %q with %q", x.what, living, trash, x.living, x.trash)
		}
	}
}

func TestUndeleteKeepsTheDiskAndFencesItsWriter(t *testing.T) {
	m := after(t, story(t, 3), "create a, snapshot a x")
	m, _ = must(t, m, Command{SetVDI: &SetVDI{Name: "a", Settings: map[string]string{"iops": "500"}, Attributes: []Attribute{{Key: []byte("k")}}}})
	m, opened := must(t, m, Command{OpenSess: &OpenSess{Name: "a", Client: "c", Holder: Member{Node: NoNode}}})
	m, _ = must(t, m, Command{CloseSess: &CloseSess{ID: opened.Sess.ID, Silent: true}})
	was := m.Working("a")
	m = after(t, m, "delete-all a")
	if steps := m.CollectSteps(); len(steps) > 0 || m.Disk("a", was.Identity()) != nil {
		t.Errorf("the collector has %d steps, or clients still find the disk", len(steps))
	}
	now := after(t, m, "undelete a").Working("a")
	if _, ok := now.Attribute([]byte("k")); !ok || now.Settings["iops"] != "500" || now.Vid != was.Vid || now.Gen != was.Gen {
		t.Errorf("%+v came back as %+v", was, now)
	}
	if now.SessGen <= opened.Sess.Gen || now.SessFor != "" {
		t.Errorf("the old writer may resume: generation %d for %q", now.SessGen, now.SessFor)
	}
}

func TestRulesBypassTheTrash(t *testing.T) {
	m := after(t, story(t, 3), "create a")
	m, _ = must(t, m, Command{SetVDI: &SetVDI{Name: "a", Settings: map[string]string{SnapshotsSetting: "1 daily", ProtectedSetting: "true"}}})
	v := m.Working("a")
	m, begun := must(t, m, Command{CloseVDI: &CloseVDI{Name: "a", ByRule: v.Gen}})
	m, _ = must(t, m, Command{FreezeVDI: &FreezeVDI{Vid: v.Vid, Closing: begun.Index, Terms: []uint64{m.Groups[0].Term}}})
	if m, _ = must(t, m, Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: "1", ByRule: v.Gen}}); !m.VDI(v.Vid).Dead() {
		t.Errorf("the trash is %q", trashWords(m))
	}
}

func TestLateCommandsSpareTheTrash(t *testing.T) {
	m := after(t, story(t, 3), "create a, delete a, age 1s")
	purge := Command{PurgeTrash: &PurgeTrash{Items: []uint64{m.Trash()[0].ID}}}
	age := Command{AgeTrash: &AgeTrash{From: m.TrashClock, By: 48 * time.Hour}}
	m = after(t, m, "undelete a, delete a, age 1s")
	for _, late := range []Command{purge, age} {
		if next, res := m.Apply(m.Index+1, &late); res.Code == OK || len(next.Trash()) != 1 {
			t.Errorf("%+v emptied the trash", late)
		}
	}
}

func TestWallClocksDoNotExpireTheTrash(t *testing.T) {
	m := after(t, story(t, 3), "create a")
	m, _ = m.Apply(m.Index+1, &Command{Time: time.Unix(0, 0), DeleteVDI: &DeleteVDI{Name: "a"}})
	for year := 2000; year < 2010; year++ {
		m, _ = m.Apply(m.Index+1, &Command{Time: time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC), AgeTrash: &AgeTrash{From: m.TrashClock, By: time.Hour}})
	}
	if items := m.Trash(); len(items) != 1 || m.TrashLeft(items[0].Last().Trash) != 15*time.Hour {
		t.Errorf("the trash is %q", trashWords(m))
	}
}

func TestTrashBeginsWithLevel3(t *testing.T) {
	m := after(t, story(t, 2), "create a, create b, delete a, !protect b true, !trash-time 1h")
	if _, err := m.EncodeCommand(new(trashCommand(t, m, "protect b true"))); err == nil || len(m.Deleted()) != 1 {
		t.Errorf("level 2 encodes protected (%v), or has a trash", err)
	}
	m, _ = must(t, m, Command{Raise: &Raise{Level: 3, Members: []Member{{0, 100}}}})
	if got := trashWords(after(t, m, "delete b")); got != "vdi:b:1" {
		t.Errorf("the trash is %q", got)
	}
}

// A changed key also replaces the old one in the disk's own trash, and nowhere else.
func TestKeysInTheTrash(t *testing.T) {
	key := Encryption{Cipher: "c", DataKey: "d", Wrap: "w", Key: "old", Wrapped: "1"}
	m, _ := must(t, story(t, 3), Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20, Encryption: new(key)}})
	m = after(t, m, "snapshot a x, clone a x b, delete-all a, rename b a, snapshot a y, rollback a y, delete a y")
	key.Key, key.Wrapped, key.Serial = "new", "2", 1
	m, _ = must(t, m, Command{ChangeKey: &ChangeKey{Name: "a", To: key}})
	m = after(t, m, "undo a, undelete a y, undelete a - first")
	for _, v := range m.VDIs {
		if want := map[string]string{"a": "new", "first": "old"}[v.Name]; v.Encryption.Key != want {
			t.Errorf("%s has the key %s, want %s", v.Address(), v.Encryption.Key, want)
		}
	}
}

// A grant for a name gives nothing of an earlier disk that had the name.
func TestViewsHideTheTrash(t *testing.T) {
	key := &Encryption{Cipher: "c", DataKey: "d", Wrap: "w", Key: "k", Wrapped: "c0ffee"}
	m, _ := must(t, story(t, 3), Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20, Encryption: key}})
	m, _ = must(t, m, Command{SetVDI: &SetVDI{Name: "a", Attributes: []Attribute{{Key: []byte("private")}}}})
	m = after(t, m, "delete a, create a")
	u := &User{Name: "next", Role: Reader, Grants: []Grant{{Pattern: "a", Write: true}}}
	if view := m.View(u); len(view.VDIs) != 1 || len(view.Trash()) != 0 {
		t.Errorf("a client sees %d VDIs", len(view.VDIs))
	}
	if v := m.Listing(u).Trash()[0].Last(); v.Trash.Attributes != nil || v.Encryption.Wrapped == key.Wrapped {
		t.Errorf("a reader sees %+v and %+v", v.Trash, v.Encryption)
	}
}

// Whatever commands come, the map stays valid, and nothing is lost that was not purged.
func TestTrashLosesNothing(t *testing.T) {
	tier.Slow(t)
	verbs := strings.Fields("create create delete delete-all clone adopt rollback undo undelete undelete undelete-oldest rename snapshot snapshot")
	for seed := range uint64(12) {
		r, m := rand.New(rand.NewPCG(seed, 0)), story(t, 3)
		pick := func(words string) string { return words[r.IntN(len(words)):][:1] }
		for range 150 {
			verb, name, second := verbs[r.IntN(len(verbs))], pick("abc"), pick("xy--")
			if verb == "rename" || verb == "undelete-oldest" {
				second = pick("abc-")
			}
			line, before := strings.Join([]string{verb, name, second, pick("abc---")}, " "), m
			if verb != "snapshot" {
				m, _ = m.Apply(m.Index+1, new(trashCommand(t, m, line)))
			} else if _, err := m.Lookup(name, second); err != nil && m.Working(name) != nil {
				m = frozen(t, m, name, strings.TrimSuffix(second, "-"))
			}
			if m = reread(t, m); len(m.VDIs) < len(before.VDIs) || slices.ContainsFunc(m.VDIs, (*VDI).Dead) {
				t.Fatalf("seed %d: %q lost a VDI", seed, line)
			}
		}
	}
}

// Backups find a VDI's snapshots by Disk, so what becomes a VDI of its own must not share that.
func TestUndeletedRollbackHasItsOwnIdentity(t *testing.T) {
	m := after(t, story(t, 3), "create a, snapshot a s, rollback a s, undelete-oldest a b")
	if disk := m.Working("b").Disk; disk == m.Working("a").Disk || disk == m.Snapshots("a")[0].Disk {
		t.Errorf("b shares the identity %d with a or its snapshot", disk)
	}
}

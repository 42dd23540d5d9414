package state

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// collectors runs the collectors of four groups on the model of vdimodel_test.go. Each works by its
// own map, which may be old, and its reports arrive late or never.
type collectors struct {
	*disks
	rounds  [4]*Map
	reports []*Collected
	merged  map[[2]VidGen]bool // all merges down so far
}

func newCollectors(t rapid.TB) *collectors {
	c := &collectors{disks: newDisks(t, 3), merged: map[[2]VidGen]bool{}}
	c.apply(t, Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20}})
	return c
}

func (c *collectors) snapshot(t rapid.TB, name string) {
	if res := c.apply(t, Command{CloseVDI: &CloseVDI{Name: name}}); res.Code == OK {
		c.apply(t, Command{FreezeVDI: &FreezeVDI{Vid: res.Vid, Closing: res.Index, Terms: []uint64{1, 1, 1, 1}}})
	}
}

// move takes a block out of one layer. It goes to another if that has none, or with over anyway.
func (c *collectors) move(from, to *VDI, block int, over bool) {
	at := cell{life{from.Vid, from.Gen}, block}
	x, ok := c.tables[at]
	if !ok {
		return
	}
	delete(c.tables, at)
	if to == nil {
		return
	}
	if at = (cell{life{to.Vid, to.Gen}, block}); over || c.tables[at] == 0 {
		c.tables[at] = x
	}
}

// work does a group's round for its first n blocks. After all of them it queues its reports.
func (c *collectors) work(t rapid.TB, group, n int) {
	m, id := c.rounds[group], []GroupID{NewGroupID(0, group)}
	gone, changes := &Collected{Groups: id, Index: m.Index}, &BaseChanges{}
	for i := range n {
		for _, s := range m.CollectSteps() {
			c.move(s.VDI, s.Into, group+4*i, false)
			c.check(t)
			gone.Vid, gone.Gen, gone.Others = s.VDI.Vid, s.VDI.Gen, append(gone.Others, layerOf(s.VDI))
		}
		for _, b := range m.Bases() {
			switch {
			case b.Work == BaseRelease:
				changes.Release = append(changes.Release, layerOf(b.VDI))
			case b.Work == BaseMerge && !b.MergedIn(id[0]):
				c.move(b.Heir, b.VDI, group+4*i, true)
				c.check(t)
				c.merged[[2]VidGen{layerOf(b.VDI), layerOf(b.Heir)}] = true
				changes.Merged = append(changes.Merged, layerOf(b.Heir))
			}
		}
	}
	if n == blocks/4 && gone.Vid != 0 {
		c.reports = append(c.reports, gone)
	}
	if n == blocks/4 && len(changes.Release)+len(changes.Merged) > 0 {
		c.reports = append(c.reports, &Collected{Groups: id, Bases: changes})
	}
}

// settle lets the collectors work until nothing is left to do.
func (c *collectors) settle(t rapid.TB) {
	for i := 0; c.m.Freeing() > 0; i++ {
		if i == 100 {
			t.Fatalf("the collectors do not come to rest")
		}
		for group := range c.rounds {
			c.rounds[group] = c.m
			c.work(t, group, blocks/4)
		}
		for _, r := range c.reports {
			c.apply(t, Command{Collected: r})
		}
		c.reports = nil
	}
}

// keep asks for bases, also for VDIs that cannot become one.
func (c *collectors) keep(t rapid.TB, list ...*VDI) {
	changes := &BaseChanges{}
	for _, v := range list {
		changes.Keep = append(changes.Keep, layerOf(v))
	}
	c.apply(t, Command{Collected: &Collected{Bases: changes}})
}

// checkAtRest: a chain has one base at most between two other layers, and no base holds a block
// that its heir hides.
func (c *collectors) checkAtRest(t rapid.TB) {
	if _, err := DecodeMap(written(t, c.m)); err != nil {
		t.Fatalf("%v", err)
	}
	for _, b := range c.m.Bases() {
		if p := c.m.VDI(b.VDI.Parent); b.Heir.Parent != b.VDI.Vid || p != nil && p.kept() {
			t.Fatalf("base %06x is not alone", b.VDI.Vid)
		}
		for at := range c.tables {
			if at.vid == b.Heir.Vid {
				t.Fatalf("block %d of %06x is not merged down", at.block, at.vid)
			}
		}
	}
}

// Whatever is deleted, and however collectors lag, every living VDI reads what it should.
func TestR32BasesLoseNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newCollectors(t)
		c.quick = true
		pick := func(t *rapid.T, ok func(*VDI) bool) *VDI {
			list := slices.DeleteFunc(slices.Clone(c.m.VDIs), func(v *VDI) bool { return !ok(v) })
			if len(list) == 0 {
				t.Skip()
			}
			return rapid.SampledFrom(list).Draw(t, "vdi")
		}
		isSnapshot := func(v *VDI) bool { return v.State == Frozen }
		snapshot := func(t *rapid.T) {
			v := pick(t, func(v *VDI) bool { return v.State == Working })
			c.write(t)
			c.snapshot(t, v.Name)
		}
		remove := func(t *rapid.T) {
			v := pick(t, isSnapshot)
			c.apply(t, Command{DeleteVDI: &DeleteVDI{Name: v.Name, Snap: fmt.Sprint(v.SnapID), Purge: rapid.IntRange(0, 3).Draw(t, "purge") < 3}})
			if rapid.Bool().Draw(t, "keep") {
				c.keep(t, v)
			}
		}
		work := func(t *rapid.T) {
			group := rapid.IntRange(0, 3).Draw(t, "group")
			if c.rounds[group] == nil || rapid.Bool().Draw(t, "new round") {
				c.rounds[group] = c.m
			}
			c.work(t, group, rapid.IntRange(1, blocks/4).Draw(t, "blocks"))
		}
		c.apply(t, Command{Set: &Set{Key: "trash-time", Value: "1h"}})
		for range 3 {
			snapshot(t)
		}
		t.Repeat(map[string]func(*rapid.T){
			"snapshot": snapshot, "delete": remove, "delete 2": remove, "work": work, "work 2": work,
			"keep":   func(t *rapid.T) { c.keep(t, c.m.VDIs...) },
			"settle": func(t *rapid.T) { c.settle(t); c.checkAtRest(t) },
			"report": func(t *rapid.T) {
				if len(c.reports) > 0 {
					c.apply(t, Command{Collected: rapid.SampledFrom(c.reports).Draw(t, "report")})
				}
			},
			"clone": func(t *rapid.T) {
				v := pick(t, isSnapshot)
				c.apply(t, Command{CloneVDI: &CloneVDI{Name: v.Name, Snap: fmt.Sprint(v.SnapID), New: "b"}})
			},
			"delete the clone": func(t *rapid.T) { c.apply(t, Command{DeleteVDI: &DeleteVDI{Name: "b", Purge: true}}) },
			"rollback": func(t *rapid.T) {
				v := pick(t, isSnapshot)
				c.apply(t, Command{Rollback: &Rollback{Name: v.Name, Snap: fmt.Sprint(v.SnapID), Purge: rapid.Bool().Draw(t, "purge")}})
			},
			"purge": func(t *rapid.T) {
				v := pick(t, func(v *VDI) bool { return v.Trash != nil })
				c.apply(t, Command{PurgeTrash: &PurgeTrash{Items: []uint64{v.Trash.ID}}})
			},
			"": c.checkFrees,
		})
		c.settle(t)
		c.checkAtRest(t)
		c.apply(t, Command{Set: &Set{Key: "trash-time", Value: "0s"}})
		for _, v := range c.m.VDIs {
			c.apply(t, Command{DeleteVDI: &DeleteVDI{Name: v.Name, Snapshots: c.m.Index, Purge: true}})
		}
		for _, it := range c.m.Trash() {
			c.apply(t, Command{PurgeTrash: &PurgeTrash{Items: []uint64{it.ID}}})
		}
		if c.settle(t); len(c.m.VDIs)+len(c.tables) > 0 {
			t.Fatalf("%d VDIs and %d blocks are left", len(c.m.VDIs), len(c.tables))
		}
	})
}

// checkFrees: replicas allow the merges of older maps, and none into a layer that is no base.
func (c *collectors) checkFrees(t *rapid.T) {
	f := c.m.Frees()
	for pair := range c.merged {
		if !f.MayMergeDown(pair[0], pair[1]) {
			t.Fatalf("merging %v down is refused", pair)
		}
	}
	for _, base := range c.m.VDIs {
		for _, heir := range c.m.VDIs {
			if f.MayMergeDown(layerOf(base), layerOf(heir)) && (!base.Dead() || base.Base == nil || heir.Parent != base.Vid) {
				t.Fatalf("%06x may be merged down into %06x", heir.Vid, base.Vid)
			}
		}
	}
}

// Groups report a deleted snapshot as empty. It becomes a base all the same, and they fill it.
// Their reports must not count, whether they arrive before that or after the base's release.
func TestR32EarlyReportsAreVoid(t *testing.T) {
	for _, late := range []bool{false, true} {
		c := newCollectors(t)
		c.snapshot(t, "a")
		work := c.m.Working("a")
		for b := range blocks {
			c.tables[cell{life{work.Vid, work.Gen}, b}], c.want[life{work.Vid, work.Gen}][b] = 1, 1
		}
		c.snapshot(t, "a")
		c.apply(t, Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: "1", Purge: true}})
		base := c.m.Deleted()[0]
		early := Collected{Vid: base.Vid, Gen: base.Gen, Groups: []GroupID{0, 1, 2}, Index: c.m.Index}
		if !late {
			c.apply(t, Command{Collected: &early})
		}
		c.keep(t, base)
		c.settle(t)
		c.apply(t, Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: "2", Purge: true}})
		c.apply(t, Command{Collected: &Collected{Bases: &BaseChanges{Release: []VidGen{layerOf(base)}}}})
		if late {
			c.apply(t, Command{Collected: &early})
			early.Others = []VidGen{layerOf(base)}
			c.apply(t, Command{Collected: &early})
		}
		c.rounds[3] = c.m
		c.work(t, 3, blocks/4)
		c.apply(t, Command{Collected: c.reports[0]})
		if c.settle(t); len(c.m.VDIs) != 1 {
			t.Errorf("%d VDIs are left", len(c.m.VDIs))
		}
	}
}

// Weeks of hourly backups, and every day one that stays for a week: the chain does not grow.
func TestR32ChainsDoNotGrow(t *testing.T) {
	m := newCollectors(t).m
	do := func(c Command) (res Result) {
		m, res = m.Apply(m.Index+1, &c)
		return res
	}
	all := []GroupID{0, 1, 2, 3}
	lengths := map[int]bool{}
	for hour := 1; hour <= 40*24; hour++ {
		res := do(Command{CloseVDI: &CloseVDI{Name: "a"}})
		do(Command{FreezeVDI: &FreezeVDI{Vid: res.Vid, Closing: res.Index, Terms: []uint64{1, 1, 1, 1}}})
		old := hour - 1
		if old%24 == 0 {
			old -= 7 * 24
		}
		do(Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: fmt.Sprint(old), Purge: true}})
		for m.Freeing() > 0 {
			changes := &BaseChanges{}
			for _, s := range m.BaseCandidates() {
				changes.Keep = append(changes.Keep, layerOf(s.VDI))
			}
			for _, b := range m.Bases() {
				changes.Release, changes.Merged = append(changes.Release, layerOf(b.VDI)), append(changes.Merged, layerOf(b.Heir))
			}
			do(Command{Collected: &Collected{Groups: all, Bases: changes}})
			for _, s := range m.CollectSteps() {
				do(Command{Collected: &Collected{Vid: s.VDI.Vid, Gen: s.VDI.Gen, Groups: all, Index: m.Index}})
			}
		}
		lengths[len(m.Chain(m.Working("a").Vid))] = true
	}
	if longest := slices.Max(slices.Collect(maps.Keys(lengths))); longest != 1+2*8 {
		t.Errorf("with 8 snapshots the chain had up to %d layers", longest)
	}
}

package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// disks is a cluster reduced to its directory and, per group, the tables of blocks that stores
// would hold. A write goes to the working vid's table, a read to the nearest table along the chain.
// Collectors follow collectPlan, each group at its own pace. Whatever happens, every living VDI
// reads what it should (invariant 10), and nothing is left of the dead (R24). And whatever names
// are given again, from level 2 on every snapshot is found under the name of its own disk, or of
// nobody.
type disks struct {
	m      *Map
	tables map[cell]int   // what stores hold
	want   map[life][]int // what each VDI must read, by block
	disk   map[life]int   // which disk each VDI is a state of
	// disks that took up, at level 1, what a deleted disk of their name had left
	mixed  map[int]bool
	stamp  int
	leased []Member
	inc    uint64
	quick  bool // maps and commands are not checked by their encodings
}

// life is a vid in one of its lives.
type life struct {
	vid uint32
	gen uint64
}

type cell struct {
	life
	block int
}

const blocks = 8 // block b belongs to group b % 4

func newDisks(t rapid.TB, level int) *disks {
	d := &disks{m: New(), tables: map[cell]int{}, want: map[life][]int{}, disk: map[life]int{}, mixed: map[int]bool{}}
	for i := range 3 {
		d.inc++
		d.apply(t, Command{Register: &Register{UUID: fmt.Sprint(i), VNodes: 64, Inc: d.inc}})
		d.leased = append(d.leased, Member{NodeID(i), d.inc})
	}
	d.apply(t, Command{InService: &InService{Members: d.leased, Leased: d.leased}})
	d.apply(t, Command{Format: &Format{Cluster: "c", Copies: 3, PGs: 4, Level: level}})
	return d
}

// apply follows the command in the model. What a reader of a VDI must see never depends on what the
// collector did.
func (d *disks) apply(t rapid.TB, c Command) Result {
	old := d.m
	next, res := old.Apply(old.Index+1, &c)
	if !d.quick {
		next, res = apply(t, old, &c)
	}
	d.m = next
	for _, v := range next.VDIs {
		l := life{v.Vid, v.Gen}
		if d.disk[l] == 0 {
			d.disk[l] = d.diskOf(old, v, &c)
		}
		if !v.Dead() && d.want[l] == nil {
			if p := next.VDI(v.Parent); p != nil {
				d.want[l] = slices.Clone(d.want[life{p.Vid, p.Gen}])
			} else {
				d.want[l] = make([]int, blocks)
			}
		}
	}
	if c.RestoreVDI != nil && res.Code == OK {
		d.restored(old, c.RestoreVDI.Name)
	}
	for l := range d.want {
		if v := next.VDI(l.vid); v == nil || v.Gen != l.gen || v.Dead() {
			delete(d.want, l)
		}
	}
	if c.Raise != nil && res.Code == OK && !old.AtLevel(2) {
		d.raised(t, old)
	}
	d.check(t)
	d.checkNames(t)
	return res
}

// diskOf says which disk a VDI that a command made is a state of: the one that had the name, or a
// new one.
func (d *disks) diskOf(old *Map, v *VDI, c *Command) int {
	if was := old.Working(v.Name); was != nil {
		own := d.disk[life{was.Vid, was.Gen}]
		if c.Rollback != nil && !old.AtLevel(2) {
			to, _ := old.Lookup(c.Rollback.Name, c.Rollback.Snap)
			d.mixed[own] = d.mixed[own] || d.disk[life{to.Vid, to.Gen}] != own
		}
		return own
	}
	d.stamp++
	if !old.AtLevel(2) {
		for _, a := range old.Chain(v.Parent) {
			d.mixed[d.stamp] = d.mixed[d.stamp] || old.VDI(a.Vid).Name == v.Name
		}
	}
	return d.stamp
}

// restored has what was restored belong to the disk that had the name, if there was one.
func (d *disks) restored(old *Map, name string) {
	work := old.Working(RestoringName(name))
	snap := old.VDI(work.Parent)
	own := d.disk[life{work.Vid, work.Gen}]
	if was := old.Working(name); was != nil {
		own = d.disk[life{was.Vid, was.Gen}]
	}
	d.disk[life{work.Vid, work.Gen}], d.disk[life{snap.Vid, snap.Gen}] = own, own
}

// raised checks what became of level 1's snapshots: a disk has its own again, unless it mixed them
// itself.
func (d *disks) raised(t rapid.TB, old *Map) {
	for _, v := range old.VDIs {
		if v.State != Frozen {
			continue
		}
		now, work := d.m.VDI(v.Vid), old.Working(v.Name)
		if work == nil {
			if now.Name != v.Name {
				t.Fatalf("%s moved to %s, and nobody needed its name", v.Address(), now.Address())
			}
			continue
		}
		own, disk := d.disk[life{work.Vid, work.Gen}], d.disk[life{v.Vid, v.Gen}]
		if !d.mixed[own] && (now.Name == v.Name) != (own == disk) {
			t.Fatalf("%s of disk %d is %s, %s is disk %d", v.Address(), disk, now.Address(), v.Name, own)
		}
		if now.Name == v.Name { // as it was decided, it stays
			d.disk[life{v.Vid, v.Gen}] = own
		} else if own == disk {
			d.disk[life{v.Vid, v.Gen}] = -own
		}
	}
}

// checkNames: a disk has its own snapshots and no others, and everything can be addressed.
func (d *disks) checkNames(t rapid.TB) {
	if !d.m.AtLevel(2) {
		return
	}
	for _, v := range d.m.VDIs {
		if v.State == Deleted {
			continue
		}
		name, snap, _ := strings.Cut(v.Address(), ":")
		if got, err := d.m.Lookup(name, snap); got != v {
			t.Fatalf("%s is not %06x: %v", v.Address(), v.Vid, err)
		}
		disk := d.disk[life{v.Vid, v.Gen}]
		if work := d.m.Working(v.Name); work != nil && d.disk[life{work.Vid, work.Gen}] != disk {
			t.Fatalf("%s is of disk %d, not of %s, which is disk %d", v.Address(), disk, v.Name, d.disk[life{work.Vid, work.Gen}])
		}
		if d.m.Outlived(v) {
			for _, w := range d.m.VDIs {
				if w.State <= Closing && d.disk[life{w.Vid, w.Gen}] == disk {
					t.Fatalf("%s is lost to its disk %s", v.Address(), w.Name)
				}
			}
		}
	}
}

func (d *disks) check(t rapid.TB) {
	for l, want := range d.want {
		got := make([]int, blocks)
		for b := range blocks {
			for _, c := range d.m.Chain(l.vid) {
				if x, ok := d.tables[cell{life{c.Vid, c.Gen}, b}]; ok {
					got[b] = x
					break
				}
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("invariant 10: %06x reads %v, not %v", l.vid, got, want)
		}
	}
	for c := range d.tables {
		if v := d.m.VDI(c.vid); v == nil || v.Gen != c.gen {
			t.Fatalf("R24: block %d of %06x, which is gone, is still stored", c.block, c.vid)
		}
	}
}

// collectAll lets some groups do all that there is to do, or a part of it, and perhaps report it,
// as cluster/replica's collector does.
func (d *disks) collectAll(t *rapid.T) {
	steps := d.m.CollectSteps()
	if len(steps) == 0 || !d.m.AtLevel(2) {
		t.Skip()
	}
	report := &Collected{}
	for _, s := range steps {
		report.Others = append(report.Others, VidGen{s.VDI.Vid, s.VDI.Gen})
	}
	report.Vid, report.Gen = report.Others[0].Vid, report.Others[0].Gen
	for g := range 4 {
		for b := g; b < blocks; b += 4 {
			for _, s := range steps {
				from := cell{life{s.VDI.Vid, s.VDI.Gen}, b}
				x, ok := d.tables[from]
				delete(d.tables, from)
				if !ok || s.Into == nil {
					continue
				}
				if heir := (cell{life{s.Into.Vid, s.Into.Gen}, b}); d.tables[heir] == 0 {
					d.tables[heir] = x
				}
				d.check(t)
			}
		}
		if rapid.IntRange(0, 3).Draw(t, "crash") > 0 {
			report.Groups = append(report.Groups, NewGroupID(0, g))
		}
	}
	if len(report.Groups) == 0 {
		return
	}
	if res := d.apply(t, Command{Collected: report}); res.Code != OK {
		t.Fatalf("%s", res.Error)
	}
}

// collect lets one group do what its plan for one deleted VDI says, and perhaps report it.
func (d *disks) collect(t *rapid.T) {
	dead := d.m.Deleted()
	if len(dead) == 0 {
		t.Skip()
	}
	v := rapid.SampledFrom(dead).Draw(t, "vid")
	var did []GroupID
	for g := range 4 {
		if rapid.IntRange(0, 3).Draw(t, "idle") == 0 {
			continue
		}
		id := NewGroupID(v.Pool, g)
		plan := d.m.collectPlan(v.Vid, id)
		if plan.Do != planDrop && plan.Do != planMerge {
			continue
		}
		for b := g; b < blocks; b += 4 {
			x, ok := d.tables[cell{life{v.Vid, v.Gen}, b}]
			delete(d.tables, cell{life{v.Vid, v.Gen}, b})
			if !ok || plan.Do == planDrop {
				continue
			}
			heir := cell{life{plan.Into, plan.IntoGen}, b}
			if _, has := d.tables[heir]; !has {
				d.tables[heir] = x
			}
		}
		if rapid.IntRange(0, 3).Draw(t, "crash") > 0 {
			did = append(did, id)
		}
	}
	if len(did) == 0 {
		d.check(t)
		return
	}
	if res := d.apply(t, Command{Collected: &Collected{Vid: v.Vid, Gen: v.Gen, Groups: did}}); res.Code != OK {
		t.Fatalf("%s", res.Error)
	}
}

func (d *disks) write(t *rapid.T) {
	var open []*VDI
	for _, v := range d.m.VDIs {
		if v.State == Working {
			open = append(open, v)
		}
	}
	if len(open) == 0 {
		t.Skip()
	}
	v := rapid.SampledFrom(open).Draw(t, "to")
	for range rapid.IntRange(1, 4).Draw(t, "count") {
		b := rapid.IntRange(0, blocks-1).Draw(t, "block")
		d.stamp++
		d.tables[cell{life{v.Vid, v.Gen}, b}] = d.stamp
		d.want[life{v.Vid, v.Gen}][b] = d.stamp
	}
	d.check(t)
}

// drain deletes everything and collects it: the directory must end empty.
func (d *disks) drain(t *rapid.T) {
	for _, s := range d.m.Sessions {
		d.apply(t, Command{CloseSess: &CloseSess{ID: s.ID}})
	}
	for _, v := range slices.Clone(d.m.VDIs) {
		if v.State == Deleted {
			continue
		}
		snap := ""
		if v.State == Frozen {
			snap = fmt.Sprint(v.SnapID)
		}
		if res := d.apply(t, Command{DeleteVDI: &DeleteVDI{Name: v.Name, Snap: snap, Force: true}}); res.Code != OK {
			t.Fatalf("delete %s:%s: %s", v.Name, snap, res.Error)
		}
	}
	for round := 0; len(d.m.VDIs) > 0; round++ {
		v := d.m.VDIs[round%len(d.m.VDIs)]
		if round > 1000 {
			t.Fatalf("%06x is never collected", v.Vid)
		}
		var did []GroupID
		for g := range 4 {
			id := NewGroupID(v.Pool, g)
			if d.m.collectPlan(v.Vid, id).Do == planDrop {
				maps.DeleteFunc(d.tables, func(c cell, _ int) bool { return c.vid == v.Vid && c.block%4 == g })
			} else if d.m.collectPlan(v.Vid, id).Do != planNone {
				t.Fatalf("%06x: everything is deleted, but the plan is %v", v.Vid, d.m.collectPlan(v.Vid, id))
			}
			did = append(did, id)
		}
		d.apply(t, Command{Collected: &Collected{Vid: v.Vid, Gen: v.Gen, Groups: did}})
	}
}

// TestR14R22R24 runs random histories of VDIs, snapshots, clones, sessions and collectors.
func TestR14R22R24(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := newDisks(t, rapid.SampledFrom([]int{0, 2}).Draw(t, "level"))
		name := rapid.SampledFrom([]string{"a", "b", "c"})
		any := rapid.SampledFrom([]string{"a", "b", "c", "restoring/a", "restoring/b"})
		some := func(t *rapid.T) string { // a name, also of what outlived its disk
			if len(d.m.VDIs) > 0 && rapid.Bool().Draw(t, "there") {
				return rapid.SampledFrom(d.m.VDIs).Draw(t, "of").Name
			}
			return name.Draw(t, "name")
		}
		snap := rapid.SampledFrom([]string{"1", "2", "3", "x", "y"})
		freeze := func(t *rapid.T, v *VDI) Result {
			f := &FreezeVDI{Vid: v.Vid, Closing: v.Closing}
			for _, g := range d.m.PoolGroups(v.Pool) {
				f.Terms = append(f.Terms, g.Term-uint64(rapid.IntRange(0, 20).Draw(t, "late")/20))
			}
			return d.apply(t, Command{FreezeVDI: f})
		}
		closing := func(t *rapid.T) *VDI {
			for _, v := range d.m.VDIs {
				if v.State == Closing {
					return v
				}
			}
			t.Skip()
			return nil
		}
		t.Repeat(map[string]func(*rapid.T){
			"create": func(t *rapid.T) {
				d.apply(t, Command{CreateVDI: &CreateVDI{Name: any.Draw(t, "name"), Size: 1 << 20, Shared: rapid.Bool().Draw(t, "shared")}})
			},
			"snapshot": func(t *rapid.T) {
				n := any.Draw(t, "name")
				if d.apply(t, Command{CloseVDI: &CloseVDI{Name: n, Tag: rapid.SampledFrom([]string{"", "", "x", "y"}).Draw(t, "tag")}}).Code == OK {
					freeze(t, d.m.Working(n))
				}
			},
			"close several": func(t *rapid.T) {
				if d.m.AtLevel(2) {
					d.apply(t, Command{CloseVDI: &CloseVDI{Name: name.Draw(t, "name"), Tag: "x", Also: []string{name.Draw(t, "also")}}})
				}
			},
			"rename": func(t *rapid.T) {
				if !d.m.AtLevel(2) {
					t.Skip()
				}
				c := &RenameVDI{Name: some(t), New: name.Draw(t, "new")}
				was, snaps := d.m.Working(c.Name), d.m.Snapshots(c.Name)
				if d.apply(t, Command{RenameVDI: c}).Code != OK {
					return
				}
				switch now := d.m.Working(c.New); {
				case now == nil || now.Vid != was.Vid || now.Identity() != was.Identity() || d.m.Disk(c.Name, was.Identity()) != now:
					t.Fatalf("%+v became %+v", was, now)
				case len(d.m.Snapshots(c.New)) != len(snaps) || d.m.Working(c.Name) != nil || len(d.m.Snapshots(c.Name)) > 0:
					t.Fatalf("%s had %d snapshots and %s has %d", c.Name, len(snaps), c.New, len(d.m.Snapshots(c.New)))
				}
			},
			"close":  func(t *rapid.T) { d.apply(t, Command{CloseVDI: &CloseVDI{Name: name.Draw(t, "name"), Tag: "x"}}) },
			"freeze": func(t *rapid.T) { freeze(t, closing(t)) },
			"abort": func(t *rapid.T) {
				v := closing(t)
				d.apply(t, Command{AbortClose: &AbortClose{Vid: v.Vid, Closing: v.Closing - uint64(rapid.IntRange(0, 1).Draw(t, "wrong"))}})
			},
			"clone": func(t *rapid.T) {
				d.apply(t, Command{CloneVDI: &CloneVDI{Name: some(t), Snap: snap.Draw(t, "snap"), New: any.Draw(t, "new")}})
			},
			"rollback": func(t *rapid.T) {
				c := &Rollback{Name: name.Draw(t, "name"), Snap: snap.Draw(t, "snap")}
				was, to := d.m.Working(c.Name), (*VDI)(nil)
				if v, err := d.m.Lookup(c.Name, c.Snap); err == nil {
					to = v
				}
				open := was != nil && len(d.m.SessionsOf(was.Vid)) > 0
				if d.apply(t, Command{Rollback: c}).Code != OK {
					return
				}
				now := d.m.Working(c.Name)
				switch {
				case open:
					t.Fatalf("%s was rolled back under its client", c.Name)
				case now.Identity() == was.Identity() || now.Shared != was.Shared || now.Size != to.Size:
					t.Fatalf("%s was %+v and is %+v", c.Name, was, now)
				case !slices.Equal(d.want[life{now.Vid, now.Gen}], d.want[life{to.Vid, to.Gen}]):
					t.Fatalf("%s does not read as its snapshot %s", c.Name, c.Snap)
				}
			},
			"restore": func(t *rapid.T) {
				if !d.m.AtLevel(2) {
					t.Skip()
				}
				c := &RestoreVDI{Name: name.Draw(t, "name"), Tag: rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "tag"), Origin: "there/7"}
				from, was := d.m.Working(RestoringName(c.Name)), d.m.Working(c.Name)
				if was != nil {
					c.Gen, c.SessGen = was.Gen, was.SessGen-uint64(rapid.IntRange(0, 3).Draw(t, "ago")/3)
				}
				open := was != nil && len(d.m.SessionsOf(was.Vid)) > 0
				if d.apply(t, Command{RestoreVDI: c}).Code != OK {
					return
				}
				now, snaps := d.m.Working(c.Name), d.m.Snapshots(c.Name)
				newest := snaps[len(snaps)-1]
				switch {
				case open || was != nil && was.SessGen != c.SessGen:
					t.Fatalf("%s was replaced under its client", c.Name)
				case now.Vid != from.Vid || newest.Vid != now.Parent || newest.Tag != c.Tag || newest.Origin != c.Origin || now.Origin != "":
					t.Fatalf("%+v was restored as %+v, with snapshot %+v", from, now, newest)
				case was != nil && now.Parent != 0 && newest.Parent != was.Parent:
					t.Fatalf("%s was on %06x, and what was restored is on %06x", c.Name, was.Parent, newest.Parent)
				case d.m.Working(RestoringName(c.Name)) != nil:
					t.Fatalf("%s is still being restored", c.Name)
				}
			},
			"resize": func(t *rapid.T) {
				d.apply(t, Command{ResizeVDI: &ResizeVDI{Name: name.Draw(t, "name"), Size: rapid.Uint64().Draw(t, "size")}})
			},
			"delete": func(t *rapid.T) {
				c := &DeleteVDI{Name: some(t), Force: rapid.Bool().Draw(t, "force")}
				if rapid.Bool().Draw(t, "a snapshot") {
					c.Snap = snap.Draw(t, "snap")
				}
				d.apply(t, Command{DeleteVDI: c})
			},
			"delete all": func(t *rapid.T) {
				if !d.m.AtLevel(2) {
					t.Skip()
				}
				c := &DeleteVDI{Name: some(t), Force: rapid.Bool().Draw(t, "force"), Snapshots: d.m.Index - uint64(rapid.IntRange(0, 3).Draw(t, "ago"))}
				if d.apply(t, Command{DeleteVDI: c}).Code == OK && (d.m.Working(c.Name) != nil || len(d.m.Snapshots(c.Name)) > 0) {
					t.Fatalf("something of %s is left", c.Name)
				}
			},
			"raise": func(t *rapid.T) { d.apply(t, Command{Raise: &Raise{Level: 2, Members: d.leased}}) },
			"open": func(t *rapid.T) {
				c := &OpenSess{Name: name.Draw(t, "name"), Client: rapid.SampledFrom([]string{"p", "q"}).Draw(t, "client"), Holder: Member{Node: NoNode}}
				if rapid.Bool().Draw(t, "by a node") {
					c.Holder = rapid.SampledFrom(d.leased).Draw(t, "holder")
				}
				c.Owner = c.Client + " on " + c.Client
				c.Take = d.m.AtLevel(2) && rapid.Bool().Draw(t, "take")
				d.apply(t, Command{OpenSess: c})
			},
			"read": func(t *rapid.T) {
				if !d.m.AtLevel(2) {
					t.Skip()
				}
				c := &OpenRead{Name: some(t), Client: "r", Holder: Member{Node: NoNode}}
				if rapid.Bool().Draw(t, "a snapshot") {
					c.Snap = snap.Draw(t, "snap")
				}
				d.apply(t, Command{OpenRead: c})
			},
			"hand over": func(t *rapid.T) {
				if !d.m.AtLevel(2) {
					t.Skip()
				}
				c := &HandoverVDI{Name: name.Draw(t, "name"), For: time.Minute}
				if rapid.Bool().Draw(t, "to a host") {
					c.To = []string{"q"}
				}
				d.apply(t, Command{HandoverVDI: c})
			},
			"inherit": func(t *rapid.T) {
				if !d.m.AtLevel(2) {
					t.Skip()
				}
				client := rapid.SampledFrom([]string{"p", "q"}).Draw(t, "client")
				d.apply(t, Command{OpenRead: &OpenRead{Name: name.Draw(t, "name"), Client: client, Holder: Member{Node: NoNode}, Owner: client + " on " + client, Heir: true}})
			},
			"end a handover": func(t *rapid.T) {
				if !d.m.AtLevel(2) {
					t.Skip()
				}
				c := &EndHandover{Name: name.Draw(t, "name")}
				if v := d.m.Working(c.Name); v != nil && v.Handover != nil && rapid.Bool().Draw(t, "in time") {
					c.Began = v.Handover.Began
				}
				d.apply(t, Command{EndHandover: c})
			},
			"done": func(t *rapid.T) {
				c := &CloseSess{ID: rapid.Uint64Range(0, d.m.NextSess).Draw(t, "session")}
				c.Silent = d.m.AtLevel(2) && rapid.Bool().Draw(t, "silent")
				d.apply(t, Command{CloseSess: c})
			},
			"unlock": func(t *rapid.T) { d.apply(t, Command{Unlock: &Unlock{Name: name.Draw(t, "name")}}) },
			"restart": func(t *rapid.T) {
				i := rapid.IntRange(0, 2).Draw(t, "node")
				d.inc++
				prev := d.leased[i]
				d.leased[i] = Member{NodeID(i), d.inc}
				d.apply(t, Command{Register: &Register{UUID: fmt.Sprint(i), VNodes: 64, Inc: d.inc, PrevInc: prev.Inc, Leased: d.leased}})
				d.apply(t, Command{InService: &InService{Members: d.leased, Leased: d.leased}})
			},
			"write":       d.write,
			"write 2":     d.write,
			"collect":     d.collect,
			"clean":       d.collect,
			"collect all": d.collectAll,
		})
		d.drain(t)
	})
}

// TestWhoseSnapshots runs histories in which names and tags are given again and again, at either
// level and from one to the other.
func TestWhoseSnapshots(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := newDisks(t, rapid.SampledFrom([]int{0, 0, 2}).Draw(t, "level"))
		name := rapid.SampledFrom([]string{"vm", "vm", "golden"})
		snap := rapid.SampledFrom([]string{"1", "2", "3", "x", "y"})
		create := func(t *rapid.T) {
			d.apply(t, Command{CreateVDI: &CreateVDI{Name: name.Draw(t, "name"), Size: 1 << 20}})
		}
		snapshot := func(t *rapid.T) {
			n := name.Draw(t, "name")
			if d.apply(t, Command{CloseVDI: &CloseVDI{Name: n, Tag: rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "tag")}}).Code != OK {
				return
			}
			v := d.m.Working(n)
			d.apply(t, Command{FreezeVDI: &FreezeVDI{Vid: v.Vid, Closing: v.Closing, Terms: []uint64{1, 1, 1, 1}}})
		}
		remove := func(t *rapid.T) { d.apply(t, Command{DeleteVDI: &DeleteVDI{Name: name.Draw(t, "name")}}) }
		t.Repeat(map[string]func(*rapid.T){
			"create": create, "snapshot": snapshot, "snapshot 2": snapshot, "delete": remove,
			"delete a snapshot": func(t *rapid.T) {
				d.apply(t, Command{DeleteVDI: &DeleteVDI{Name: name.Draw(t, "name"), Snap: snap.Draw(t, "snap")}})
			},
			"clone": func(t *rapid.T) {
				d.apply(t, Command{CloneVDI: &CloneVDI{Name: name.Draw(t, "name"), Snap: snap.Draw(t, "snap"), New: name.Draw(t, "new")}})
			},
			"rollback": func(t *rapid.T) {
				d.apply(t, Command{Rollback: &Rollback{Name: name.Draw(t, "name"), Snap: snap.Draw(t, "snap")}})
			},
			"write":   d.write,
			"collect": d.collect,
		})
		d.apply(t, Command{Raise: &Raise{Level: 2, Members: d.leased}})
		remove(t)
		create(t)
		d.drain(t)
	})
}

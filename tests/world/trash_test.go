package world

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// contents are the first bytes of some blocks, two in each object.
type contents [4]byte

func blockAt(i int) int64 { return int64(i) * client.ObjectSize / 2 }

// modelDisk is a disk as its users think of it, in the trash or not.
type modelDisk struct {
	now       contents
	snapshots map[string]contents
	deleted   []modelItem // snapshots, oldest first
	replaced  []modelItem // by rollbacks
	item      uint64      // while it is deleted itself
}

type modelItem struct {
	id   uint64
	tag  string
	data contents
}

// trashModel does random commands to a cluster and to a model of it.
type trashModel struct {
	w       *World
	r       *rand.Rand
	p       *Program
	living  map[string]*modelDisk
	trashed map[string][]*modelDisk // oldest first
	done    map[string]int
}

func (x *trashModel) do(what string, cmd state.Command) uint64 {
	x.done[what]++
	index := x.w.Propose(&cmd).Index
	x.p.Client.WaitMap(x.w.Ctx, index)
	return index
}

// onFreeName brings a deleted disk back, purges the oldest one, or makes a new one.
func (x *trashModel) onFreeName(name, other string) {
	list := x.trashed[other]
	switch n := x.r.IntN(5); {
	case len(list) > 0 && n < 3:
		x.do("undelete", state.Command{Undelete: &state.Undelete{Name: other, As: name}})
		x.living[name], x.trashed[other] = list[len(list)-1], list[:len(list)-1]
	case len(list) > 0 && n == 3:
		x.do("purge", state.Command{PurgeTrash: &state.PurgeTrash{Items: []uint64{list[0].item}}})
		x.trashed[other] = list[1:]
	case x.living[other] != nil && n == 0:
		x.do("rename", state.Command{RenameVDI: &state.RenameVDI{Name: other, New: name}})
		x.living[name] = x.living[other]
		delete(x.living, other)
	default:
		d := &modelDisk{snapshots: map[string]contents{}}
		cmd := state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 2 * client.ObjectSize}}
		if tag := x.anyTag(x.living[other]); tag != "" {
			cmd, d.now = state.Command{CloneVDI: &state.CloneVDI{Name: other, Snap: tag, New: name}}, x.living[other].snapshots[tag]
		}
		x.do("create", cmd)
		x.living[name] = d
	}
}

func (x *trashModel) anyTag(d *modelDisk) string {
	if d == nil || len(d.snapshots) == 0 {
		return ""
	}
	return slices.Sorted(maps.Keys(d.snapshots))[x.r.IntN(len(d.snapshots))]
}

func (x *trashModel) onDisk(name string, d *modelDisk) {
	tag := x.anyTag(d)
	switch n := x.r.IntN(9); {
	case n == 0:
		d.item = x.do("delete", state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: x.w.Map().Index}})
		x.trashed[name] = append(x.trashed[name], d)
		delete(x.living, name)
	case n <= 2 && tag != "":
		id := x.do("delete a snapshot", state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: tag}})
		d.deleted = append(d.deleted, modelItem{id, tag, d.snapshots[tag]})
		delete(d.snapshots, tag)
	case n == 3 && len(d.deleted) > 0:
		x.do("undelete a snapshot", state.Command{Undelete: &state.Undelete{Name: name, Snap: d.deleted[0].tag}})
		d.snapshots[d.deleted[0].tag], d.deleted = d.deleted[0].data, d.deleted[1:]
	case n == 4 && len(d.deleted) > 0: // the collector merges it, maybe into the trash
		x.do("purge a snapshot", state.Command{PurgeTrash: &state.PurgeTrash{Items: []uint64{d.deleted[0].id}}})
		d.deleted = d.deleted[1:]
	case n == 5 && tag != "":
		id := x.do("rollback", state.Command{Rollback: &state.Rollback{Name: name, Snap: tag}})
		d.replaced, d.now = append(d.replaced, modelItem{id: id, data: d.now}), d.snapshots[tag]
	case n == 6 && len(d.replaced) > 0:
		x.do("undo", state.Command{Rollback: &state.Rollback{Name: name, Undo: true}})
		last := &d.replaced[len(d.replaced)-1]
		last.data, d.now = d.now, last.data
	default:
		x.write(name, d)
		tag := fmt.Sprint("s", x.w.Map().Index)
		x.w.Snapshot(name, tag)
		d.snapshots[tag] = d.now
		x.write(name, d)
	}
}

func (x *trashModel) write(name string, d *modelDisk) {
	disk, i := x.p.Disk(name), x.r.IntN(len(d.now))
	d.now[i] = byte(1 + x.r.IntN(255))
	_, err := disk.WriteAt(d.now[i:i+1], blockAt(i))
	if err := errors.Join(err, disk.Flush(), disk.Close()); err != nil {
		x.w.T.Fatal(err)
	}
}

// compare reads a disk and its snapshots.
func (x *trashModel) compare(name string, d *modelDisk) {
	if got := len(x.w.Map().Snapshots(name)); got != len(d.snapshots) {
		x.w.T.Fatalf("%s has %d snapshots, want %d", name, got, len(d.snapshots))
	}
	all := map[string]contents{name: d.now}
	for tag, data := range d.snapshots {
		all[name+":"+tag] = data
	}
	for export, want := range all {
		disk := x.p.Disk(export)
		for i := range want {
			disk.Holds(want[i:i+1], blockAt(i), export)
		}
		disk.Close()
	}
}

// Deletions, rollbacks, their undoing and purges give the bytes that a model expects, while the
// collector works and nodes lose power.
func TestTrashAgainstAModel(t *testing.T) {
	tier.Long(t)
	Run(t, Options{Trash: true, Groups: 4}, func(t *testing.T, w *World) {
		x := &trashModel{w: w, r: rand.New(rand.NewPCG(1, 0)), p: w.Program("guest"),
			living: map[string]*modelDisk{}, trashed: map[string][]*modelDisk{}, done: map[string]int{}}
		names := []string{"a", "b", "c"}
		for step := range 300 {
			name := names[x.r.IntN(len(names))]
			if d := x.living[name]; d != nil {
				x.onDisk(name, d)
			} else {
				x.onFreeName(name, names[x.r.IntN(len(names))])
			}
			if step%75 == 40 {
				m := w.Machine(x.r.IntN(3))
				m.CutPower()
				m.Start()
				w.Whole()
			}
			w.Pass(time.Duration(x.r.IntN(400)) * time.Millisecond)
			if d := x.living[name]; d != nil {
				x.compare(name, d)
			}
		}
		for _, what := range []string{"undelete", "purge", "undelete a snapshot", "purge a snapshot", "undo"} {
			if x.done[what] == 0 {
				t.Errorf("never tried: %s", what)
			}
		}
		w.NoTrash()
		w.Until(time.Minute, "the trash is freed", func() bool { return len(w.Map().Trash())+len(w.Map().CollectSteps()) == 0 })
		for name, d := range x.living {
			x.compare(name, d)
		}
		w.Whole()
	})
}

// fillUp writes and flushes so many MiB.
func fillUp(d *Disk, mib int, value byte) error {
	data := bytes.Repeat([]byte{value}, 1<<20)
	for i := range int64(mib) {
		if _, err := d.WriteAt(data, i<<20); err != nil {
			return fmt.Errorf("MiB %d: %w", i, err)
		}
	}
	return d.Flush()
}

// A guest that outgrows the free space gets that of the oldest trash, and sees no error. Newer
// trash stays, and so does trash that holds nothing.
func TestTrashGoesBeforeWritesFail(t *testing.T) {
	Run(t, Options{Trash: true, Nodes: 2, Groups: 4}, func(t *testing.T, w *World) {
		p := w.Program("guest")
		for i, name := range []string{"empty", "oldest", "newer"} {
			w.Create(name, 1<<30)
			d := p.Disk(name)
			if err := errors.Join(fillUp(d, []int{0, 48, 4}[i], 7), d.Close()); err != nil {
				t.Fatal(err)
			}
			w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name}})
		}
		if st, err := w.Machine(0).Admin().Status(w.Ctx); err != nil || st.Trash == nil || *st.Trash != (manage.Trash{Items: 3, Bytes: 52 << 20}) {
			t.Errorf("the status shows the trash %+v: %v", st.Trash, err)
		}
		// Only one drive is short, so the other node's primaries depend on it.
		store, drive := w.Machine(1).Node().Stores()[0], w.Machine(1).FS()
		store.Checkpoint()
		drive.SetCapacity(1<<30, 0)
		w.Pass(time.Second)
		drive.SetCapacity(1<<30-store.Space().Free+replica.RoomMargin+16<<20, 0)
		w.Pass(2 * time.Second)
		if n := len(w.Map().Trash()); n != 3 {
			t.Fatalf("%d items are left, though there is space", n)
		}
		w.Create("guest", 1<<30)
		d := p.Disk("guest")
		if err := fillUp(d, 32, 9); err != nil {
			t.Fatalf("a write failed while the trash had space: %v", err)
		}
		w.Pass(time.Minute)
		if items := w.Map().Trash(); len(items) != 2 || items[0].Name != "empty" || items[1].Name != "newer" {
			t.Fatalf("the trash has %+v", items)
		}
		if err := fillUp(d, 200, 9); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("written beyond the drive's size: %v", err)
		}
		if items := w.Map().Trash(); len(items) != 1 || items[0].Name != "empty" {
			t.Errorf("a write failed while the trash had %+v", items)
		}
	})
}

// The trash expires after trash-time and not before, also when the leader changes. The time for
// which the cluster is off does not count.
func TestTrashExpires(t *testing.T) {
	Run(t, Options{Trash: true, Groups: 4}, func(t *testing.T, w *World) {
		w.Propose(&state.Command{Set: &state.Set{Key: "trash-time", Value: "1m"}})
		w.Create("alpha", 1<<20)
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha"}})
		w.Pass(30 * time.Second)
		w.Kill(Power, w.Machines()...)
		time.Sleep(48 * time.Hour)
		for _, m := range w.Machines() {
			m.Start()
		}
		if took := w.Until(time.Minute, "it expires", func() bool { return len(w.Map().Trash()) == 0 }); took < 30*time.Second {
			t.Errorf("it expired %v after the restart", took)
		}
		w.Until(2*time.Minute, "it is collected", func() bool { return len(w.Map().VDIs) == 0 })
	})
}

func TestTrashOverHTTP(t *testing.T) {
	Run(t, Options{Trash: true, Secure: true, Groups: 4}, func(t *testing.T, w *World) {
		a := w.Machine(1).Admin()
		w.Create("alpha", 1<<20)
		w.Snapshot("alpha", "monday")
		was := w.Map().Working("alpha").Vid
		w.Propose(&state.Command{Rollback: &state.Rollback{Name: "alpha", Snap: "monday"}})
		if _, err := a.UndoRollback(w.Ctx, manage.VDIRequest{Name: "alpha"}); err != nil || w.Map().Working("alpha").Vid != was {
			t.Errorf("undo: %v", err)
		}
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Snapshots: w.Map().Index}})
		if v, err := a.Undelete(w.Ctx, manage.UndeleteRequest{Name: "alpha", As: "beta"}); err != nil || v.Name != "beta" || len(v.Snapshots) != 1 {
			t.Errorf("undelete gives %+v: %v", v, err)
		}
		items, err := a.Trash(w.Ctx, "beta")
		if err != nil || len(items) != 1 || items[0].Kind != state.TrashedRollback {
			t.Fatalf("the trash has %+v: %v", items, err)
		}
		if _, err := a.PurgeTrash(w.Ctx, manage.PurgeRequest{ID: items[0].ID}); err != nil || len(w.Map().Trash()) != 0 {
			t.Errorf("purge: %v", err)
		}
	})
}

// A reader goes on through a deletion and its undoing. A writer that was thrown out stays out.
func TestUndeleteWithOpenClients(t *testing.T) {
	Run(t, Options{Trash: true, Groups: 4}, func(t *testing.T, w *World) {
		w.Create("alpha", 1<<20)
		writer, want := w.Program("guest").Disk("alpha"), bytes.Repeat([]byte{7}, 4096)
		if err := fillUp(writer, 1, 7); err != nil {
			t.Fatal(err)
		}
		w.Snapshot("alpha", "monday")
		reader := w.Program("backup").Disk("alpha:monday")
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Snapshots: w.Map().Index, Force: true}})
		reader.Holds(want, 0, "in the trash")
		w.Propose(&state.Command{Undelete: &state.Undelete{Name: "alpha", As: "beta"}})
		w.Pass(5 * time.Second)
		if err := fillUp(writer, 1, 8); err == nil {
			t.Error("the old writer wrote the undeleted VDI")
		}
		w.Machine(1).Disk("beta").Holds(want, 0, "undeleted")
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "beta", Snap: "monday", Purge: true}})
		w.Pass(5 * time.Second)
		reader.Holds(want, 0, "undeleted, then purged")
	})
}

// The trash of a family moves with it to another number of copies.
func TestTrashFollowsAChangeOfCopies(t *testing.T) {
	Run(t, Options{Trash: true, Groups: 4}, func(t *testing.T, w *World) {
		w.Create("alpha", 1<<20)
		w.Snapshot("alpha", "empty")
		p := w.Program("guest")
		d := p.Disk("alpha")
		if err := errors.Join(fillUp(d, 1, 7), d.Close()); err != nil {
			t.Fatal(err)
		}
		w.Propose(&state.Command{Rollback: &state.Rollback{Name: "alpha", Snap: "empty"}})
		w.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "alpha", Copies: 2}})
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Snapshots: w.Map().Index}})
		w.Until(time.Minute, "the transfer ends", func() bool { return len(w.Map().Transfers) == 0 })
		w.Propose(&state.Command{Undelete: &state.Undelete{Name: "alpha"}})
		undone := w.Propose(&state.Command{Rollback: &state.Rollback{Name: "alpha", Undo: true}})
		p.Client.WaitMap(w.Ctx, undone.Index)
		p.Disk("alpha").Holds(bytes.Repeat([]byte{7}, 1<<20), 0, "after the transfer")
		w.Whole()
	})
}

package vdi_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// TestOwners: several people do everything that the owners of disks do, side by side and in random
// order, while nodes end and return. Each disk and each snapshot holds what it ought to. When all
// is deleted, every node is empty. OWNERS_SEED runs one seed, OWNERS_RUNS more of them.
func TestOwners(t *testing.T) {
	first, err := strconv.ParseUint(os.Getenv("OWNERS_SEED"), 10, 64)
	runs, _ := strconv.Atoi(os.Getenv("OWNERS_RUNS"))
	if err != nil {
		first = uint64(time.Now().UnixNano())
	}
	for i := range uint64(max(runs, 1)) {
		t.Run(fmt.Sprint("seed=", first+i), func(t *testing.T) { owners(t, first+i) })
	}
}

func owners(t *testing.T, seed uint64) {
	world.Run(t, world.Options{Seed: seed, Nodes: 4}, func(t *testing.T, w *world.World) {
		done := make(chan struct{})
		var nodes, people sync.WaitGroup
		nodes.Go(func() { trouble(w, rand.New(rand.NewPCG(seed, 0)), done) })
		for i := range uint64(3) {
			o := &owner{World: w, t: t, name: fmt.Sprint("owner", i), rnd: rand.New(rand.NewPCG(seed, i+1)), disks: map[string]*content{}}
			o.program = w.Program(o.name)
			people.Go(func() {
				for range 27 {
					o.step()
				}
				o.look()
				o.deleteAll()
			})
		}
		people.Wait()
		close(done)
		nodes.Wait()
		w.Whole()
		w.Until(10*time.Minute, "every node is empty", func() bool { return held(w) == "" })
	})
}

// trouble ends one node after the other, in one way or another, and has it return.
func trouble(w *world.World, r *rand.Rand, done chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-time.After(time.Duration(r.IntN(5000)) * time.Millisecond):
		}
		m := w.Machine(r.IntN(len(w.Machines())))
		switch r.IntN(3) {
		case 0:
			m.Kill()
		case 1:
			m.CutPower()
		default:
			m.Stop()
		}
		time.Sleep(time.Duration(r.IntN(5000)) * time.Millisecond)
		m.Start()
		w.Whole()
	}
}

// held says which node holds something, "" if none does.
func held(w *world.World) string {
	for _, m := range w.Machines() {
		for _, g := range w.Map().Groups {
			if c, ok := m.Node().Engine().Copy(g.ID, true); ok && len(c.Versions) > 0 {
				return fmt.Sprintf("%s has %v of group %d", m.Host, c.Versions, g.ID)
			}
		}
	}
	return ""
}

// content is what a disk and its snapshots ought to hold.
type content struct {
	now   []byte
	snaps map[string][]byte
}

// owner has disks that nobody else uses.
type owner struct {
	*world.World
	t       *testing.T
	name    string
	rnd     *rand.Rand
	program *world.Program
	disks   map[string]*content
	made    int
}

// fresh is a name that no disk or snapshot has had.
func (o *owner) fresh() string {
	o.made++
	return fmt.Sprintf("%s-%d", o.name, o.made)
}

// pick is one of the keys, "" if there are none.
func pick[V any](r *rand.Rand, m map[string]V) string {
	if len(m) == 0 {
		return ""
	}
	return slices.Sorted(maps.Keys(m))[r.IntN(len(m))]
}

// step does one thing.
func (o *owner) step() {
	name := pick(o.rnd, o.disks)
	if name == "" || o.rnd.IntN(12) == 0 {
		o.create()
		return
	}
	d := o.disks[name]
	snap := pick(o.rnd, d.snaps)
	switch n := o.rnd.IntN(19); {
	case n == 18:
		o.shrink(name)
	case n == 17:
		o.trim(name)
	case n >= 14: // while it is in use
		o.use(name, func() { o.alterCopy(name) })
	case n < 4 || snap == "" && n > 8:
		o.use(name, func() {})
	case n == 4: // while it is in use
		o.use(name, func() { o.snapshot(name) })
	case n == 5:
		o.snapshot(name)
	case n == 6:
		o.grow(name)
	case n == 7: // while it is in use
		o.use(name, func() { o.rename(name) })
	case n == 8:
		if other := pick(o.rnd, o.disks); other != name {
			o.snapshot(name, other)
		}
	case n == 9:
		fresh := o.fresh()
		o.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: name, Snap: snap, New: fresh}})
		o.disks[fresh] = &content{now: bytes.Clone(d.snaps[snap]), snaps: map[string][]byte{}}
	case n == 10:
		o.Propose(&state.Command{Rollback: &state.Rollback{Name: name, Snap: snap}})
		d.now = bytes.Clone(d.snaps[snap])
	case n == 11:
		o.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: snap}})
		delete(d.snaps, snap)
	case n == 12:
		o.restore(name, snap)
	default:
		o.delete(name)
	}
}

func (o *owner) create() {
	name, size := o.fresh(), 512*(1+o.rnd.IntN(20<<10))
	o.Create(name, uint64(size))
	o.disks[name] = &content{now: make([]byte, size), snaps: map[string][]byte{}}
}

// use writes, zeroes and reads the disk at random, and does something else in the middle of it.
func (o *owner) use(name string, middle func()) {
	want := o.disks[name].now
	disk := o.program.Disk(name)
	disk.Exercise(want, 2, o.rnd.Uint64())
	middle()
	disk.Exercise(want, 1, o.rnd.Uint64())
	disk.Holds(want, 0, name)
	if err := disk.Close(); err != nil {
		o.t.Errorf("close %s: %v", name, err)
	}
}

// snapshot takes one of a disk, and of others at the same moment.
func (o *owner) snapshot(name string, also ...string) {
	tag := o.fresh()
	o.Snapshot(name, tag, also...)
	for _, name := range append(also, name) {
		o.disks[name].snaps[tag] = bytes.Clone(o.disks[name].now)
	}
}

func (o *owner) rename(name string) {
	fresh := o.fresh()
	o.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: name, New: fresh}})
	o.disks[fresh] = o.disks[name]
	delete(o.disks, name)
}

// alterCopy begins a change of copies, or turns one back. The next steps meet it on its way.
func (o *owner) alterCopy(name string) {
	res, err := o.Try(time.Minute, &state.Command{AlterCopy: &state.AlterCopy{Name: name, Copies: 2 + o.rnd.IntN(3)}})
	if err != nil && res.Code != state.Busy {
		o.t.Errorf("alter the copies of %s: %v", name, err)
	}
	time.Sleep(time.Duration(o.rnd.IntN(400)) * time.Millisecond)
}

func (o *owner) grow(name string) {
	d := o.disks[name]
	more := 512 * o.rnd.IntN(10<<10)
	o.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: name, Size: uint64(len(d.now) + more)}})
	d.now = append(d.now, make([]byte, more)...)
}

func (o *owner) shrink(name string) {
	d, disk := o.disks[name], o.program.Disk(name)
	d.now = d.now[:512*(1+o.rnd.IntN(len(d.now)/512))]
	if err := errors.Join(vdi.Shrink(o.Ctx, disk.Disk, uint64(len(d.now)), o.propose), disk.Close()); err != nil {
		o.t.Errorf("shrink %s: %v", name, err)
	}
}

// trim discards whole blocks, which read as zeros afterwards.
func (o *owner) trim(name string) {
	const block = 4096
	want := o.disks[name].now
	blocks := len(want) / block
	if blocks == 0 {
		return
	}
	first := o.rnd.IntN(blocks)
	off, n := first*block, (1+o.rnd.IntN(blocks-first))*block
	clear(want[off:][:n])
	disk := o.program.Disk(name)
	if err := errors.Join(disk.Do(&client.Op{Kind: wire.KindTrim, Off: uint64(off), Len: uint64(n)}), disk.Close()); err != nil {
		o.t.Errorf("trim %s: %v", name, err)
	}
}

func (o *owner) propose(_ context.Context, cmd *state.Command) (state.Result, error) {
	return o.Propose(cmd), nil
}

// restore makes another disk of a snapshot's backup.
func (o *owner) restore(name, snap string) {
	s, err := backup.Open(o.Ctx, o.program.Client, name, snap, "")
	if err != nil {
		o.t.Errorf("back up %s:%s: %v", name, snap, err)
		return
	}
	var stream bytes.Buffer
	out, err := backup.NewWriter(&stream, s.Head)
	if err == nil {
		err = s.Save(o.Ctx, out, func(uint64, uint64) {})
	}
	if err := errors.Join(err, s.Close(o.Ctx)); err != nil {
		o.t.Errorf("back up %s:%s: %v", name, snap, err)
		return
	}
	fresh := o.fresh()
	target := &backup.Target{Client: o.program.Client, Report: func(string, uint64, uint64) {}, Propose: o.propose}
	if _, err := target.Restore(o.Ctx, fresh, bufio.NewReader(&stream)); err != nil {
		o.t.Errorf("restore %s:%s as %s: %v", name, snap, fresh, err)
		return
	}
	want := o.disks[name].snaps[snap]
	o.disks[fresh] = &content{now: bytes.Clone(want), snaps: map[string][]byte{snap: want}}
}

// look compares everything.
func (o *owner) look() {
	for name, d := range o.disks {
		o.use(name, func() {})
		for tag, want := range d.snaps {
			disk := o.program.Disk(name + ":" + tag)
			disk.Holds(want, 0, name+":"+tag)
			if err := disk.Close(); err != nil {
				o.t.Errorf("close %s:%s: %v", name, tag, err)
			}
		}
	}
}

func (o *owner) delete(name string) {
	for tag := range o.disks[name].snaps {
		o.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: tag}})
	}
	o.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name}})
	delete(o.disks, name)
}

func (o *owner) deleteAll() {
	for name := range maps.Clone(o.disks) {
		o.delete(name)
	}
}

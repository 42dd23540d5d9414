package fill_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// drive is a source that can stall, fail, change and come back.
type drive struct {
	name    string
	objects uint64
	delay   time.Duration // of a read of a whole object

	mu     sync.Mutex // guards what follows
	blocks world.Blocks
	stamp  string         // "": it is a device
	bad    map[int64]bool // blocks
	away   bool           // it cannot be opened, and all reads fail
	epoch  int            // openings of an earlier one are dead, and their reads hang
}

func newDrive(name string, objects int, stamp string) *drive {
	return &drive{name: name, objects: uint64(objects), blocks: image(objects), stamp: stamp, bad: map[int64]bool{}}
}

func (d *drive) with(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

// copyAs returns a healthy copy.
func (d *drive) copyAs(name, stamp string) *drive {
	c := newDrive(name, int(d.objects), stamp)
	d.with(func() { c.blocks, c.delay = maps.Clone(d.blocks), d.delay })
	return c
}

// rewrite changes the first block of each object.
func (d *drive) rewrite() {
	d.with(func() {
		for i := range int64(d.objects) {
			d.blocks[i*object] = blockOf(255)
		}
	})
}

func (d *drive) open(context.Context) (fill.Disk, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.away {
		return fill.Disk{}, syscall.ECONNREFUSED
	}
	epoch := d.epoch
	return fill.Disk{Size: d.objects * object, Close: func() {},
		Stamp:  func() (stamp string, _ error) { d.with(func() { stamp = d.stamp }); return stamp, nil },
		ReadAt: func(ctx context.Context, p []byte, off uint64) error { return d.read(ctx, epoch, p, int64(off)) }}, nil
}

func (d *drive) read(ctx context.Context, epoch int, p []byte, off int64) (err error) {
	if len(p) == object {
		err = wait.Sleep(ctx, d.delay)
	}
	dead := false
	d.with(func() {
		dead = epoch != d.epoch
		if d.away {
			err = syscall.EIO
		}
		for at := off; at < off+int64(len(p)) && err == nil; at += block {
			if copy(p[at-off:], d.blocks[at]); d.bad[at] {
				err = syscall.EIO
			}
		}
	})
	if dead {
		<-ctx.Done()
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}
	return flow.Moved(ctx, flow.Download, len(p))
}

// importFrom is `sheep vdi import --now`. accepted, if not nil, is called when it has begun to
// fill.
func importFrom(ctx context.Context, p *world.Program, d *drive, accepted func()) (outcome error) {
	src, close, err := fill.OpenDisk(ctx, d.name, state.Ranges{{0, d.objects}}, d.open)
	if err != nil {
		return err
	}
	defer close()
	f, ended := fill.New(ctx, p.Cluster(), fill.Options{}), func(err error) { outcome = err }
	var layer *state.VDI
	if m := staging.Newest(ctx, p.Client); m.HasFills() {
		err = f.Resume(m.Fills()[0], src, func(uint64, uint64) {}, ended)
	} else if m.Working("vm") == nil {
		if layer, err = world.BeginImport(ctx, &staging.Disk{Cluster: p.Cluster(), Name: "vm"}, d.objects*object, src); err == nil {
			err = f.Add(layer, src, ended)
		}
	}
	if err == nil && accepted != nil {
		accepted()
	}
	f.Wait()
	return errors.Join(err, outcome)
}

// substitute is `sheep vdi import --now --same-data`.
func substitute(ctx context.Context, p *world.Program, layer *state.VDI, d *drive) (outcome error) {
	src, close, err := fill.OpenDisk(ctx, d.name, d.blocks.Source(nil).Data, d.open)
	if err != nil {
		return err
	}
	defer close()
	f := fill.New(ctx, p.Cluster(), fill.Options{})
	err = f.Substitute(layer, src, func(uint64, uint64) {}, func(err error) { outcome = err })
	f.Wait()
	return errors.Join(err, outcome)
}

// TestF4ChangedSourceIsNeverStored: so a copy of the original can still complete the VDI.
func TestF4ChangedSourceIsNeverStored(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, device := w.Program("importer"), newDrive("/dev/vm", 10, "")
		device.delay = 10 * time.Second
		backup := device.copyAs("/vm.raw", "1.0")
		time.AfterFunc(15*time.Second, device.rewrite)
		if err := importFrom(w.Ctx, p, device, nil); !errors.Is(err, fill.ErrChanged) {
			t.Fatalf("the source was rewritten: %v", err)
		}
		if err := importFrom(w.Ctx, p, device, nil); !errors.Is(err, state.ErrWrong) {
			t.Fatalf("the same command again: %v", err)
		}
		sibling := backup.copyAs("/dev/sibling", "")
		sibling.blocks[object+1000*block] = blockOf(9) // in no sample
		for range 2 {
			if err := importFrom(w.Ctx, p, sibling, nil); !errors.Is(err, state.ErrWrong) || !strings.Contains(err.Error(), fmt.Sprint(object+1000*block)) {
				t.Fatalf("a disk with the same samples: %v", err)
			}
		}
		if err := importFrom(w.Ctx, p, backup, nil); err != nil {
			t.Fatal(err)
		}
		holds(w.Open(p.Client, "vm"), image(10), "from the copy")
	})
}

// TestSourceIsOpenedAgain: it hangs, then fails in every sector, and comes back.
func TestSourceIsOpenedAgain(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, d := w.Program("importer"), newDrive("nbd://helper", 2, "")
		ended := later(func() error { return importFrom(w.Ctx, p, d, func() { d.with(func() { d.epoch, d.away = 1, true }) }) })
		time.Sleep(time.Minute)
		if f := finding(w, health.FillStalled); f == nil {
			t.Error("there is no finding")
		}
		d.with(func() { d.epoch = 0 })
		time.Sleep(fill.SilenceMax)
		if f := w.Map().Fills()[0].Fill; len(f.Lost) > 0 || !strings.Contains(f.Problem, "refused") {
			t.Errorf("the fill is %+v", f)
		}
		d.with(func() { d.epoch, d.away = 2, false })
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		holds(w.Open(p.Client, "vm"), image(2), "at the end")
	})
}

// TestBadSectorCostsItsBlock also has one within a sample.
func TestBadSectorCostsItsBlock(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, d := w.Program("importer"), newDrive("/dev/vm", 2, "")
		d.blocks[block], d.blocks[2*block], d.bad[block] = blockOf(7), blockOf(8), true
		if err := importFrom(w.Ctx, p, d, nil); !errors.Is(err, fill.ErrDamaged) {
			t.Fatal(err)
		}
		disk := w.Open(p.Client, "vm")
		if err := reads(disk, block, blockOf(7))(); !errors.Is(err, syscall.EIO) {
			t.Errorf("the bad block: %v", err)
		}
		holds(disk, world.Blocks{0: blockOf(1), 2 * block: blockOf(8), 3 * block: blockOf(0), object: blockOf(2)}, "beside it")
		if err := importFrom(w.Ctx, p, d.copyAs("/rescued.raw", "1.0"), nil); err != nil {
			t.Fatal(err)
		}
		holds(disk, d.blocks, "from a copy")
	})
}

func TestGivingUpABadSectorKeepsItsNeighbours(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, d := w.Program("importer"), newDrive("/dev/vm", 1, "")
		d.blocks[100*block], d.bad[101*block] = blockOf(7), true
		if err := importFrom(w.Ctx, p, d, nil); !errors.Is(err, fill.ErrDamaged) {
			t.Fatal(err)
		}
		must(w.Machine(0).Admin().GiveUpFill(w.Ctx, manage.GiveUpFillRequest{Name: "vm", Zeros: true}))
		holds(w.Open(p.Client, "vm"), world.Blocks{0: blockOf(1), 100 * block: blockOf(7), 101 * block: blockOf(0)}, "with zeros")
	})
}

// TestInterruptionCompletesTheLastObjects: no guest has to wait for a second command then.
func TestInterruptionCompletesTheLastObjects(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		d := newDrive("/dev/vm", 2, "")
		d.delay = 2 * time.Second
		ctx, cancel := context.WithCancel(w.Ctx)
		defer cancel()
		if err := importFrom(ctx, w.Program("importer"), d, func() { time.AfterFunc(time.Second, cancel) }); err != nil {
			t.Error(err)
		}
	})
}

// guestOf writes to a VDI that holds want, and checks its reads, until ctx ends. It returns what
// the VDI has to hold then.
func guestOf(ctx context.Context, t *testing.T, d *world.Disk, r *rand.Rand, want world.Blocks, objects int, excused func(off int64, err error) bool) world.Blocks {
	for wait.Sleep(ctx, time.Duration(r.IntN(20))*time.Second) == nil {
		off, got := int64(r.IntN(objects))*object+int64(r.IntN(2))*block, make([]byte, block)
		var err error
		if part := blockOf(byte(100 + r.IntN(100)))[:512<<(3*r.IntN(2))]; r.IntN(2) == 0 {
			if _, err = d.WriteAt(part, off); err == nil {
				want[off] = append(part, want.At(off)[len(part):]...)
			}
		} else if _, err = d.ReadAt(got, off); err == nil && !bytes.Equal(got, want.At(off)) {
			t.Errorf("read %d at %d, not %d", got[0], off, want.At(off)[0])
		}
		if err != nil && !excused(off, err) {
			t.Errorf("at %d: %v", off, err)
		}
	}
	return want
}

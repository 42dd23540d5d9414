package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Cluster is how a program restores and imports.
func (p *Program) Cluster() staging.Cluster { return staging.On(p.Client, p.watcher.Propose) }

// Blocks is the content of a VDI, by the offsets of its blocks. Those that it lacks are zeros.
type Blocks map[int64][]byte

// At returns a block, which must not be changed.
func (b Blocks) At(off int64) []byte {
	if block := b[off]; block != nil {
		return block
	}
	return make([]byte, client.BlockSize)
}

// Source is the blocks as the source of a fill. Each read first calls before, which may be nil.
func (b Blocks) Source(before func(ctx context.Context, object uint32) error) *fill.Source {
	src := &fill.Source{Name: "/images/vm.raw", Identity: "blocks"}
	for off := range b {
		src.Data.Add(uint64(off/client.ObjectSize), uint64(off/client.ObjectSize)+1)
	}
	src.Read = func(ctx context.Context, object uint32) ([]byte, error) {
		if before != nil {
			if err := before(ctx, object); err != nil {
				return nil, err
			}
		}
		data := make([]byte, client.ObjectSize)
		for off, block := range b {
			if off/client.ObjectSize == int64(object) {
				copy(data[off%client.ObjectSize:], block)
			}
		}
		return data, nil
	}
	return src
}

// BeginImport creates a VDI above a fill, and returns the fill.
func BeginImport(ctx context.Context, d *staging.Disk, size uint64, src *fill.Source) (*state.VDI, error) {
	return d.BeginImport(ctx, size, 0, state.Fill{Source: src.Name, Identity: src.Identity, Pending: src.Pending()})
}

// Fill runs a filler in the program until it ends.
func (p *Program) Fill(ctx context.Context, layer *state.VDI, src *fill.Source) (outcome error) {
	f := fill.New(ctx, p.Cluster(), fill.Options{})
	err := f.Add(layer, src, func(err error) { outcome = err })
	f.Wait()
	return errors.Join(err, outcome)
}

// ErrWrongData says that a read differs from the source plus the guest's writes.
var ErrWrongData = errors.New("wrong data")

// FillModel is an import whose guest writes, trims, snapshots and clones while its fillers are
// killed, suspended and doubled. Other faults are the caller's.
type FillModel struct {
	Name       string // of the VDI, and the beginning of the names of its clones and programs
	Rand       *rand.Rand
	Encryption *state.Encryption
	Keys       client.Keys
	Code       *state.Coding

	w      *World
	guest  *Program
	source Blocks
	views  []fillView // the first is the VDI
}

// fillView is a VDI or a snapshot, and what it has to hold.
type fillView struct {
	*vdi.Stream
	name   string
	blocks Blocks
}

const (
	modelObjects = 24 // enough for clients to ask which are vacant
	modelSteps   = 60
)

// modelBlocks are the blocks of each object that the model uses.
var modelBlocks = []int64{0, 1, 2, 500, 1023}

func (f *FillModel) anyBlock() int64 {
	return f.Rand.Int64N(modelObjects)*client.ObjectSize + modelBlocks[f.Rand.IntN(len(modelBlocks))]*client.BlockSize
}

func (f *FillModel) pattern(n int) []byte { return bytes.Repeat([]byte{byte(1 + f.Rand.IntN(255))}, n) }

// Run returns nil when the fill is complete and every read was right. It leaves the VDIs behind.
func (f *FillModel) Run(ctx context.Context, w *World) (err error) {
	f.w, f.source = w, Blocks{}
	for range 40 {
		f.source[f.anyBlock()] = f.pattern(client.BlockSize)
	}
	if f.guest, err = w.TryProgram(f.Name+"-guest", 20*time.Second); err != nil {
		return err
	}
	defer f.guest.Kill()
	d := &staging.Disk{Cluster: f.guest.Cluster(), Name: f.Name, Encryption: f.Encryption, Code: f.Code}
	layer, err := BeginImport(ctx, d, modelObjects*client.ObjectSize, f.source.Source(nil))
	if layer == nil {
		return errors.Join(err, errors.New("the import did not begin"))
	}
	var fillers sync.WaitGroup
	defer fillers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	filled, r := make(chan struct{}), rand.New(rand.NewPCG(f.Rand.Uint64(), 0))
	fillers.Go(func() { f.runFillers(ctx, r, layer, filled) })
	err = f.open(ctx, f.Name, "", f.source)
	for step := 0; step < modelSteps && err == nil; step++ {
		err = errors.Join(f.step(ctx, step), wait.Sleep(ctx, time.Duration(f.Rand.IntN(200))*time.Millisecond))
	}
	if err != nil {
		return err
	}
	select {
	case <-filled:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return f.compareAll()
}

// runFillers starts one filler after the other, until the fill has ended.
func (f *FillModel) runFillers(ctx context.Context, r *rand.Rand, layer *state.VDI, filled chan<- struct{}) {
	var running sync.WaitGroup
	defer running.Wait()
	for n := 0; ctx.Err() == nil; n++ {
		if v := f.guest.Map().VDI(layer.Vid); v == nil || v.Gen != layer.Gen || v.Fill == nil {
			close(filled)
			return
		}
		p, err := f.w.TryProgram(fmt.Sprint(f.Name, "-filler", n), 5*time.Second)
		if err != nil {
			wait.Sleep(ctx, time.Second)
			continue
		}
		// At first only wanted objects arrive, so that the guest meets many unfilled ones.
		early, delay := n < 4, time.Duration(r.IntN(300))*time.Millisecond
		src := f.source.Source(func(ctx context.Context, _ uint32) error { return wait.Sleep(ctx, delay) })
		src.Open.Keys = f.Keys
		life, end := context.WithCancel(ctx)
		running.Go(func() {
			defer p.Kill()
			filler := fill.New(life, p.Cluster(), fill.Options{})
			if filler.Add(layer, src, func(error) {}) == nil && early {
				wait.Sleep(life, 12*time.Second)
			}
			filler.Wait()
		})
		wait.Sleep(ctx, time.Duration(1+r.IntN(5))*time.Second)
		switch fate, pause := r.IntN(3), time.Duration(r.IntN(15))*time.Second; fate {
		case 0:
			p.Kill()
			end()
		case 1:
			f.w.Net.Pause(p.Host)
			running.Go(func() {
				wait.Sleep(ctx, pause)
				f.w.Net.Resume(p.Host)
			})
		}
		context.AfterFunc(ctx, end)
	}
}

func (f *FillModel) open(ctx context.Context, name, snap string, blocks Blocks) error {
	d, err := f.guest.Open(ctx, name, snap, client.OpenOptions{Keys: f.Keys})
	if err == nil {
		f.views = append(f.views, fillView{vdi.NewStream(ctx, d), d.Name(), maps.Clone(blocks)})
	}
	return err
}

// step is one action of the guest.
func (f *FillModel) step(ctx context.Context, n int) (err error) {
	v, off := f.views[0], f.anyBlock()
	switch at := f.Rand.Int64N(7) * 512; f.Rand.IntN(12) {
	case 0, 1:
		v.blocks[off] = f.pattern(client.BlockSize)
		_, err = v.WriteAt(v.blocks[off], off)
	case 2, 3:
		part := f.pattern(512)
		v.blocks[off] = bytes.Clone(v.blocks.At(off))
		copy(v.blocks[off][at:], part)
		_, err = v.WriteAt(part, off+at)
	case 4:
		v.blocks[off] = bytes.Clone(v.blocks.At(off))
		clear(v.blocks[off][at : at+512])
		err = v.ZeroAt(off+at, 512)
	case 5:
		length := min([]int64{client.BlockSize, client.BlockSize, 9 * client.ObjectSize}[f.Rand.IntN(3)], v.Size()-off)
		maps.DeleteFunc(v.blocks, func(b int64, _ []byte) bool { return b >= off && b < off+length })
		err = v.ZeroAt(off, length)
	case 6:
		err = f.views[f.Rand.IntN(len(f.views))].compareHoles()
	case 7:
		err = f.branch(ctx, fmt.Sprint("s", n))
	default:
		err = f.views[f.Rand.IntN(len(f.views))].compare(off)
	}
	return err
}

// branch takes a snapshot and clones it. It deletes some snapshots, for the collector.
func (f *FillModel) branch(ctx context.Context, tag string) error {
	c, clone := f.guest.Cluster(), f.Name+"-"+tag
	snap, err := c.Snapshot(ctx, f.Name, tag)
	if err != nil {
		return err
	}
	switch f.Rand.IntN(3) {
	case 0:
		return c.Discard(ctx, snap)
	case 1:
		return f.open(ctx, f.Name, tag, f.views[0].blocks)
	}
	if _, err := c.Do(ctx, state.Command{CloneVDI: &state.CloneVDI{Name: f.Name, Snap: tag, New: clone}}); err != nil {
		return err
	}
	return f.open(ctx, clone, "", f.views[0].blocks)
}

func (v fillView) compare(off int64) error {
	got, want := make([]byte, client.BlockSize), v.blocks.At(off)
	if _, err := v.ReadAt(got, off); err != nil {
		return err
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("%w: %s at %d begins with %d and ends with %d, not %d and %d", ErrWrongData, v.name, off, got[0], got[len(got)-1], want[0], want[len(want)-1])
	}
	return nil
}

// compareHoles requires that block status calls no data a hole.
func (v fillView) compareHoles() error {
	left := maps.Clone(v.blocks)
	err := v.EachData(func(off, n int64) error {
		maps.DeleteFunc(left, func(b int64, _ []byte) bool { return b >= off && b < off+n })
		return nil
	})
	for off, block := range left {
		if err == nil && len(bytes.Trim(block, "\x00")) > 0 {
			err = fmt.Errorf("%w: %s has a hole at %d", ErrWrongData, v.name, off)
		}
	}
	return err
}

func (f *FillModel) compareAll() error {
	for _, v := range f.views {
		for _, set := range []Blocks{f.source, v.blocks} {
			for off := range set {
				if err := v.compare(off); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

package importer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	chunkBytes = 1 << 20 // the source's smallest object, so a chunk has one owner
	workers    = 16
)

var (
	errDiffers  = errors.New("the copy differs from the source")
	errChanging = errors.New("it changed during the copy: stop the machine that uses it, and run the command again")
)

// pair is a state of the source and the disk here that shall equal it.
type pair struct {
	from   *sheepdog.Image
	to     *client.Disk
	chunks []uint64 // the offsets of all chunks that may differ
}

// fill makes the working VDI of a name equal to a state of the source.
func (j *job) fill(ctx context.Context, name string, base *state.VDI, n sheepdog.Inode) (err error) {
	p := new(pair)
	if p.from, err = j.open(ctx, n); err != nil {
		return err
	}
	if err := j.place(ctx, name, base, p.from.Size); err != nil {
		return err
	}
	if p.to, err = j.Client.Open(ctx, name, "", client.OpenOptions{}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, staging.Close(ctx, p.to)) }()
	if err := j.resize(ctx, p.to, p.from.Size); err != nil {
		return err
	}
	if err := j.plan(ctx, p); err != nil {
		return err
	}
	if err := j.pass(ctx, "copying", p, patch); err != nil {
		return err
	}
	if err := vdi.NewStream(ctx, p.to).Flush(); err != nil {
		return err
	}
	return j.verify(ctx, p)
}

// open reads the index of a state, which must still be the one that was listed.
func (j *job) open(ctx context.Context, n sheepdog.Inode) (*sheepdog.Image, error) {
	img, err := j.From.Open(ctx, n.Vid)
	if err == nil && origin(img.Inode) != origin(n) {
		return nil, errChanging
	}
	return img, err
}

// verify reads both sides once more. That also finds a source that is being written.
func (j *job) verify(ctx context.Context, p *pair) error {
	err := j.pass(ctx, "verifying", p, refuse)
	switch {
	case errors.Is(err, errDiffers) && p.from.Frozen == 0:
		return errChanging
	case errors.Is(err, errDiffers):
		return fmt.Errorf("%w: check the source's replicas with its `dog vdi check`", err)
	case err != nil:
		return err
	}
	now, err := j.open(ctx, p.from.Inode)
	if err == nil && (now.Size != p.from.Size || !slices.Equal(now.Index, p.from.Index)) {
		return errChanging
	}
	return err
}

// equal compares the finished disk with the source. Its error may wrap errDiffers.
func (j *job) equal(ctx context.Context, n sheepdog.Inode) (err error) {
	p := new(pair)
	if p.from, err = j.open(ctx, n); err != nil {
		return err
	}
	if p.to, err = j.Client.Open(ctx, j.name, "", client.OpenOptions{ReadOnly: true}); err != nil {
		return err
	}
	defer staging.Close(ctx, p.to)
	if size, _ := state.RoundSize(p.from.Size); size != p.to.Size() {
		return errDiffers
	}
	if err := j.plan(ctx, p); err != nil {
		return err
	}
	return j.pass(ctx, "comparing", p, refuse)
}

func (j *job) resize(ctx context.Context, d *client.Disk, size uint64) error {
	size, err := state.RoundSize(size)
	switch {
	case err != nil:
	case size < d.Size():
		err = vdi.Shrink(ctx, d, size, j.Propose)
	case size > d.Size():
		err = j.do(ctx, state.Command{ResizeVDI: &state.ResizeVDI{Name: d.Name(), Size: size}})
	}
	for err == nil && d.Size() != size { // the opened disk follows the map a moment later
		time.Sleep(time.Millisecond)
		err = ctx.Err()
	}
	return err
}

// plan finds the chunks that may differ. It leaves out those that both sides take from the same
// snapshot, and those that are holes on both sides.
func (j *job) plan(ctx context.Context, p *pair) error {
	stream := vdi.NewStream(ctx, p.to)
	beneath, written := new(sheepdog.Image), stream.EachData
	if n, ok := j.beneath(p.to); ok && n.Shift == p.from.Shift {
		if img, err := j.open(ctx, n); err == nil { // else all data is compared
			beneath, written = img, stream.EachChange
		}
	}
	chunks := map[uint64]bool{}
	for off := uint64(0); off < p.from.Size; off += chunkBytes {
		end := min(off+chunkBytes, p.from.Size)
		if owner := p.from.Owner(off); owner != beneath.Owner(off) || owner != 0 && end > beneath.Size {
			chunks[off] = true
		}
	}
	err := written(func(off, n int64) error {
		for at := off - off%chunkBytes; at < off+n; at += chunkBytes {
			chunks[uint64(at)] = true
		}
		return nil
	})
	p.chunks = slices.Sorted(maps.Keys(chunks))
	return err
}

// beneath is the snapshot of the source on whose copy a disk stands.
func (j *job) beneath(d *client.Disk) (sheepdog.Inode, bool) {
	m := j.Client.Map()
	if v := m.VDI(d.Vid()); v != nil && v.Parent != 0 {
		parent := []*state.VDI{m.VDI(v.Parent)}
		for _, n := range j.catalog {
			if copyOf(parent, n) != nil {
				return n, true
			}
		}
	}
	return sheepdog.Inode{}, false
}

// pass reads each chunk on both sides, and calls differs for those that are not equal.
func (j *job) pass(ctx context.Context, verb string, p *pair, differs func(to *vdi.Stream, off int64, want, have []byte) error) error {
	step := verb + " " + j.name
	if p.from.Frozen != 0 {
		step += fmt.Sprint(":", p.from.Number)
	}
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(workers)
	stream, size := vdi.NewStream(ctx, p.to), p.to.Size()
	var mu sync.Mutex
	var done int64
	for _, off := range p.chunks {
		if running.Err() != nil {
			break
		}
		group.Go(func() error {
			n := min(chunkBytes, size-off)
			want, have := make([]byte, n), make([]byte, n)
			err := p.from.Read(running, want, off)
			if err == nil {
				_, err = stream.ReadAt(have, int64(off))
			}
			if err == nil && !bytes.Equal(want, have) {
				err = differs(stream, int64(off), want, have)
			}
			mu.Lock()
			defer mu.Unlock()
			done += chunkBytes
			j.Progress(step, done, int64(len(p.chunks))*chunkBytes)
			return err
		})
	}
	return errors.Join(group.Wait(), ctx.Err())
}

func refuse(_ *vdi.Stream, off int64, _, _ []byte) error {
	return fmt.Errorf("%w in the MiB at byte %d", errDiffers, off)
}

// action is what a block needs.
type action int

const (
	keep action = iota
	zero
	write
)

var zeros [client.BlockSize]byte

// patch changes the blocks that differ. Blocks of zeros take no space.
func patch(to *vdi.Stream, off int64, want, have []byte) (err error) {
	needs := func(at int) action {
		switch end := min(at+client.BlockSize, len(want)); {
		case bytes.Equal(want[at:end], have[at:end]):
			return keep
		case bytes.Equal(want[at:end], zeros[:end-at]):
			return zero
		}
		return write
	}
	for start, end := 0, 0; start < len(want) && err == nil; start = end {
		run := needs(start)
		for end < len(want) && needs(end) == run {
			end = min(end+client.BlockSize, len(want))
		}
		switch run {
		case zero:
			err = to.ZeroAt(off+int64(start), int64(end-start))
		case write:
			_, err = to.WriteAt(want[start:end], off+int64(start))
		}
	}
	return err
}

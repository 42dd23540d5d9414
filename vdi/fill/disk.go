package fill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

const (
	// An object with an unreadable sector is read in pieces, and then block by block.
	salvagePiece = 64 << 10
	salvageTries = 2
)

// Disk is an opened disk that others might change: an image, a device or an NBD export.
type Disk struct {
	Size uint64
	// ReadAt fills p, and calls flow.Moved. An error that matches syscall.EIO says that a sector is
	// unreadable. After another error it may still write to p.
	ReadAt func(ctx context.Context, p []byte, off uint64) error
	// Stamp is when the disk's files were last modified; "": that is not known.
	Stamp func() (string, error)
	Close func()
}

// unreadable is the error for an object of which only some blocks could be read. The data of the
// others comes with it.
type unreadable struct {
	Blocks []bool // true: it is unreadable
	Err    error
}

func (e *unreadable) Error() string { return e.Err.Error() }
func (e *unreadable) Unwrap() error { return ErrDamaged }

// watchedDisk is one opening of a Disk. It returns no data unless the disk, examined after that
// data was read, still has the fingerprint of the beginning (F4).
type watchedDisk struct {
	disk    Disk
	first   *Fingerprint
	changed *atomic.Pointer[error] // of all openings: a disk that changes back is not trusted again

	begun    atomic.Uint64 // examinations
	examiner chan struct{} // holds a token during one, and guards what follows
	passed   uint64        // the number of the last one that found no change
	skip     [samples]bool // unreadable samples, which may take long to fail
}

func (w *watchedDisk) Close() { w.disk.Close() }

// OpenDisk makes the source of a fill. data are as in Source. The caller must call close.
func OpenDisk(ctx context.Context, name string, data state.Ranges, open func(context.Context) (Disk, error)) (_ *Source, close func(), _ error) {
	d, err := open(ctx)
	if err != nil {
		return nil, nil, err
	}
	first, err := TakeFingerprint(ctx, d)
	if err != nil {
		d.Close()
		return nil, nil, err
	}
	changed := new(atomic.Pointer[error])
	watch := func(d Disk) *watchedDisk {
		return &watchedDisk{disk: d, first: first, changed: changed, examiner: make(chan struct{}, 1)}
	}
	h := NewHandle(watch(d), func(ctx context.Context) (*watchedDisk, error) {
		d, err := open(ctx)
		if err == nil && d.Size != first.size {
			d.Close()
			err = fmt.Errorf("%w: it has %d bytes instead of %d", ErrChanged, d.Size, first.size)
		}
		return watch(d), err
	})
	src := &Source{Name: name, Identity: first.identity().String(), Data: data}
	src.Read = func(ctx context.Context, object uint32) ([]byte, error) {
		data, err := Use(ctx, h, func(ctx context.Context, w *watchedDisk) ([]byte, error) { return w.read(ctx, object) })
		if err != nil {
			err = fmt.Errorf("read %s: %w", name, err)
		}
		return data, err
	}
	return src, h.Close, nil
}

func (w *watchedDisk) read(ctx context.Context, object uint32) ([]byte, error) {
	data, begin := make([]byte, client.ObjectSize), uint64(object)*client.ObjectSize
	part := data[:min(w.disk.Size-min(w.disk.Size, begin), client.ObjectSize)]
	err := w.disk.ReadAt(ctx, part, begin)
	if errors.Is(err, syscall.EIO) {
		if err = w.examine(ctx); err != nil { // then it is not a matter of some sectors
			return nil, err
		}
		err = w.salvage(ctx, part, begin)
	}
	if failed := w.examine(ctx); failed != nil {
		return nil, failed
	}
	return data, err
}

// salvage reads all blocks of an object that can be read.
func (w *watchedDisk) salvage(ctx context.Context, p []byte, begin uint64) error {
	lost, off := &unreadable{Blocks: make([]bool, blocksPerObject)}, begin
	try := func(p []byte, tries int) (err error) {
		for err = syscall.EIO; tries > 0 && errors.Is(err, syscall.EIO); tries-- {
			if err = w.disk.ReadAt(ctx, p, off); errors.Is(err, syscall.EIO) {
				flow.Moved(ctx, flow.Download, 0) // the source has answered
			}
		}
		return err
	}
	for piece := range slices.Chunk(p, salvagePiece) {
		if err := try(piece, 1); err == nil {
			off += uint64(len(piece))
			continue
		} else if !errors.Is(err, syscall.EIO) {
			return err
		}
		for block := range slices.Chunk(piece, client.BlockSize) {
			if err := try(block, salvageTries); errors.Is(err, syscall.EIO) {
				if lost.Blocks[(off-begin)/client.BlockSize] = true; lost.Err == nil {
					lost.Err = fmt.Errorf("the block at byte %d is unreadable: %v", off, err)
				}
			} else if err != nil {
				return err
			}
			off += uint64(len(block))
		}
	}
	if lost.Err == nil {
		return nil
	}
	return lost
}

// examine fails unless an examination that began after this call finds no change. Concurrent
// callers share one.
func (w *watchedDisk) examine(ctx context.Context) error {
	earlier := w.begun.Load()
	select {
	case w.examiner <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	var err error
	moved := 0
	if w.passed <= earlier {
		moved, err = samples*sampleBytes, w.examineNow(ctx)
	}
	<-w.examiner
	if changed := w.changed.Load(); changed != nil {
		return *changed
	}
	if err != nil {
		return err
	}
	return flow.Moved(ctx, flow.Download, moved)
}

// examineNow does one examination. Wanted objects wait for it, so it heeds no limit and no gate.
func (w *watchedDisk) examineNow(ctx context.Context) error {
	free, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	number := w.begun.Add(1)
	now, err := takeFingerprint(free, w.disk, w.skip)
	if now != nil {
		if changed := w.first.Compare(now); changed != nil {
			w.changed.Store(&changed)
		}
	}
	if err != nil {
		return err
	}
	for i, sample := range now.samples {
		w.skip[i] = sample == nil
	}
	w.passed = number
	return nil
}

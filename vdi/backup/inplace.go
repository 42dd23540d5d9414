package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// A restore in place stages a clone of one of the VDI's snapshots, and compares all of that clone
// with the backup. So the choice of the snapshot decides only how much is written:
//
//	clone ─▶ resize ─▶ write what differs ─▶ flush ─▶ read back ─▶ staging.Cluster.Replace
//	  └─────────┴───────────────┴──────────────┴──────────┴─▶ abandon

// CheckInPlace refuses a backup that cannot replace the contents of a working VDI.
func CheckInPlace(m *state.Map, work *state.VDI, h *Head) error {
	if !work.Encryption.SameBlocks(h.Encryption) {
		return refuse(state.Invalid, "the backup is not encrypted as %s is, so they can share no blocks: restore it under another name", work.Name)
	}
	if fills := m.FillsOf(work.Name); len(fills) > 0 { // reading it could wait for ever
		return refuse(state.Busy, "%s is still being copied from %s: first complete that with `%s`, or restore under another name",
			work.Name, fills[0].Fill.Source, m.FillCommand(fills[0], work.Name))
	}
	return nil
}

// StageInPlace prepares the replacement of a working VDI's contents by a full backup. It does not
// change that VDI. After an error no staging VDI is left, unless the error says so.
func (t *Target) StageInPlace(ctx context.Context, work *state.VDI, r *Reader) (staging.Replacement, error) {
	s := t.stage(state.InPlaceName(work.Name))
	s.head, s.over = r.Head, work
	if r.Head.Base != "" {
		return staging.Replacement{}, refuse(state.Missing, "this backup holds only what changed since %s", r.Head.BaseName)
	}
	if err := s.Clear(ctx); err != nil {
		return staging.Replacement{}, err
	}
	v, err := s.cloneNearest(ctx)
	if errors.Is(err, fs.ErrNotExist) { // a rule may have just deleted that snapshot
		v, err = s.cloneNearest(ctx)
	}
	if err != nil {
		return staging.Replacement{}, err
	}
	if err := s.overwrite(ctx, v, r); err != nil {
		return staging.Replacement{}, errors.Join(err, s.Abandon(ctx))
	}
	return staging.Replacement{Staged: &s.Disk, Old: work}, nil
}

// nearestSnapshot returns the snapshot that a backup was made of, or else the first later one that
// the working VDI descends from, or nil. An earlier one would lack all that was written up to the
// backup, which for a clone is all its own data.
func nearestSnapshot(m *state.Map, work *state.VDI, h *Head) (found *state.VDI) {
	for _, v := range m.Snapshots(work.Name) {
		if m.OriginOf(v) == h.Origin && Related(m, v, work) {
			return v
		}
	}
	for _, a := range m.Chain(work.Vid) {
		if v := m.VDI(a.Vid); v.State == state.Frozen && !v.Frozen.Before(h.Taken) {
			found = v
		}
	}
	return found
}

// cloneNearest makes the staging VDI. Without a suitable snapshot it clones the present state.
func (s *staged) cloneNearest(ctx context.Context) (*state.VDI, error) {
	m := staging.Newest(ctx, s.Client)
	work := m.Working(s.over.Name)
	if work == nil || work.Identity() != s.over.Identity() {
		return nil, refuse(state.Stale, "%s was renamed, rolled back or deleted meanwhile", s.over.Name)
	}
	from := nearestSnapshot(m, work, s.head)
	if from == nil {
		var err error
		if from, err = s.Snapshot(ctx, work.Name, state.NewTemporaryTag()); err != nil {
			return nil, err
		}
		defer s.Discard(ctx, from) // or else the cluster purges it
	}
	return s.Begin(ctx, state.Command{CloneVDI: &state.CloneVDI{Name: from.Name, Snap: number(from), New: state.RestoringName(s.Name)}})
}

// overwrite makes the staging VDI v equal to the backup, and verifies what it has written.
func (s *staged) overwrite(ctx context.Context, v *state.VDI, r *Reader) error {
	if !v.Encryption.SameBlocks(s.head.Encryption) {
		return refuse(state.Invalid, "the backup is not encrypted as %s is", s.over.Name)
	}
	if v.Size != s.head.Size {
		if err := s.resize(ctx, v); err != nil {
			return err
		}
		if _, err := s.Own(ctx); err != nil { // so the client has the map with the new size
			return err
		}
	}
	d, err := s.Client.Open(ctx, v.Name, "", client.OpenOptions{Ciphertext: true, Identity: v.Identity()})
	if err != nil {
		return err
	}
	err = s.writeDifferences(ctx, r, d)
	if err == nil {
		err = do(ctx, d, &client.Op{Kind: wire.KindFlush})
	}
	if err == nil {
		err = s.verify(ctx, d, s.t.Report)
	}
	if closed := staging.Close(ctx, d); err == nil {
		err = closed
	}
	return err
}

// writeDifferences visits each object that the backup or the VDI has data in, several at a time.
func (s *staged) writeDifferences(ctx context.Context, r *Reader, d *client.Disk) error {
	if d.Size() != s.head.storedSize() {
		return fmt.Errorf("%s has %d bytes instead of %d", d.Name(), d.Size(), s.head.storedSize())
	}
	z, err := newDecoder(inFlight)
	if err != nil {
		return err
	}
	defer z.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running errgroup.Group
	running.SetLimit(inFlight)
	filled := (&changes{d: d}).cursor(ctx, 0, objectsIn(d.Size())) // it stays ahead of the writes
	defer filled.stop()
	visit := func(index uint32, rec *record) {
		s.t.Report("comparing", uint64(index)*client.ObjectSize, s.head.Size)
		w, has := &written{index: index}, filled.take(uint64(index))
		s.wrote = append(s.wrote, w)
		running.Go(func() error {
			if err := s.writeDifference(ctx, z, rec, has, w, d); err != nil {
				cancel(err)
			}
			return nil
		})
	}
	for ended := false; !ended && ctx.Err() == nil; {
		rec, err := r.next()
		next := uint64(allObjects)
		ended = errors.Is(err, io.EOF)
		if err == nil {
			next = uint64(rec.index)
		} else if !ended {
			cancel(err)
		}
		for filled.at() < next && ctx.Err() == nil { // the backup does not mention its holes
			visit(uint32(filled.at()), nil)
		}
		if filled.err != nil {
			cancel(filled.err)
		}
		if !ended && ctx.Err() == nil {
			visit(rec.index, rec)
		}
	}
	running.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	s.wrote = slices.DeleteFunc(s.wrote, func(w *written) bool { return len(w.runs) == 0 })
	_, err = r.more()
	return err
}

// writeDifference makes one object equal to the backup's record, which is nil for a hole. filled
// are the runs in which the VDI has data.
func (s *staged) writeDifference(ctx context.Context, z *zstd.Decoder, rec *record, filled []run, w *written, d *client.Disk) error {
	c := &changed{index: w.index}
	if rec != nil {
		var err error
		if c, err = unpack(z, rec.index, rec.body, s.head); err != nil {
			return err
		}
		recycle(rec.body)
	}
	present := &changed{index: c.index, runs: c.runs}
	switch err := present.read(ctx, d); {
	case errors.Is(err, syscall.EIO): // bad blocks may be the reason for the restore
		present.data = nil
	case err != nil:
		return err
	}
	c.keepDifferences(present.data, filled)
	if present.data != nil {
		recycle(present.memory)
	}
	w.expect(c)
	return c.write(ctx, d)
}

// keepDifferences turns the content of an object into the changes that a VDI needs to get it. The
// VDI has data in the runs filled. present is what it has in the place of c.data; nil: unknown.
func (c *changed) keepDifferences(present []byte, filled []run) {
	var blocks [blocksPerObject]layer
	for _, r := range filled {
		for b := range r.blocks {
			blocks[r.first+b] = holdsZeros
		}
	}
	at, kept := 0, 0
	for _, r := range c.runs {
		for b := r.first; r.data && b < r.first+r.blocks; b++ {
			block := c.data[at : at+client.BlockSize]
			if present != nil && bytes.Equal(block, present[at:at+client.BlockSize]) {
				blocks[b] = unchanged
			} else {
				blocks[b] = holdsBytes
				kept += copy(c.data[kept:], block)
			}
			at += client.BlockSize
		}
	}
	c.runs, c.data = nil, c.data[:kept]
	for b, is := range blocks {
		if is != unchanged {
			c.runs = appendRun(c.runs, run{uint16(b), 1, is == holdsBytes})
		}
	}
}

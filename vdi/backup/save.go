package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// inFlight is how many objects are worked on at a time: up to 14 MiB of memory each.
const inFlight = 4

// ErrUnrelated says why a snapshot's changes since another one cannot be backed up.
var ErrUnrelated = errors.New("it is older, or the VDI was rolled back between them")

// ErrAlteredBase says that earlier backups of a snapshot may hold other data than it has now. The
// changes since that snapshot could not be restored on top of them.
var ErrAlteredBase = fmt.Errorf("%w, so its earlier backup cannot be continued", errAltered)

var errAltered = errors.New("may have been changed by a forced recovery, a rescue or a fill that was given up")

// Source is a snapshot that is to be backed up. Both snapshots stay whole until it is closed,
// though somebody deletes them meanwhile.
type Source struct {
	Head *Head

	client  *client.Client
	changes changes
	base    *client.Disk // nil: all of the snapshot
	forks   bool         // base need not be an ancestor
	opened  uint64       // the index of the map that Head describes
}

// Open finds a snapshot, and the one since which changes are wanted; "": everything is. It refuses
// an altered one with ErrAlteredBase. A caller that has compared the origins can use OpenSince.
func Open(ctx context.Context, c *client.Client, name, snap, from string) (*Source, error) {
	s := &Source{client: c}
	if err := s.open(ctx, c, name, snap, from); err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

// OpenSince is Open for snapshots of the cluster map. base may be nil, or any snapshot that snap
// descends from, also one of the VDI that it was cloned from.
func OpenSince(ctx context.Context, c *client.Client, snap, base *state.VDI) (*Source, error) {
	return openSince(ctx, &Source{client: c}, snap, base)
}

func openSince(ctx context.Context, s *Source, snap, base *state.VDI) (*Source, error) {
	c := s.client
	err := s.open(ctx, c, snap.Name, number(snap), "")
	if err == nil && base != nil {
		err = s.openBase(ctx, c, base.Name, number(base))
	}
	if err == nil && (s.changes.d.Vid() != snap.Vid || base != nil && s.base.Vid() != base.Vid) {
		err = fmt.Errorf("%s was renamed or deleted meanwhile: %w", snap.Name, fs.ErrNotExist)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

func (s *Source) open(ctx context.Context, c *client.Client, name, snap, from string) (err error) {
	if s.changes.d, err = c.Open(ctx, name, snap, client.OpenOptions{ReadOnly: true, Ciphertext: true}); err != nil {
		return err
	}
	m := c.Map()
	v := m.VDI(s.changes.d.Vid())
	if v == nil || v.State == state.Deleted {
		return fmt.Errorf("%s was deleted meanwhile: %w", s.changes.d.Name(), fs.ErrNotExist)
	}
	if v.State != state.Frozen {
		return fmt.Errorf("%s is not a snapshot", s.changes.d.Name())
	}
	s.Head, s.opened = HeadOf(m, v, nil), m.Index
	if from == "" {
		return nil
	}
	if err := s.openBase(ctx, c, name, from); err != nil {
		return err
	}
	if base := c.Map().VDI(s.base.Vid()); base != nil && base.Altered != 0 {
		return fmt.Errorf("%s %w", s.base.Name(), ErrAlteredBase)
	}
	return nil
}

// HeadOf describes the stream of a snapshot's changes since base, which may be nil.
func HeadOf(m *state.Map, v, base *state.VDI) *Head {
	h := &Head{Disk: v.Name, Tag: v.Tag, Number: v.SnapID, Size: v.Size, Taken: v.Frozen, Origin: m.OriginOf(v)}
	h.describe(m, v)
	if v.Encryption != nil {
		h.Encryption, h.Needs = v.Encryption, []string{needsEncryption}
	}
	if base != nil {
		h.setBase(m, base)
	}
	return h
}

func (h *Head) setBase(m *state.Map, b *state.VDI) {
	h.Base, h.BaseName, h.BaseSize = m.OriginOf(b), b.Address(), b.Size
}

func (s *Source) openBase(ctx context.Context, c *client.Client, name, snap string) (err error) {
	if s.base, err = c.Open(ctx, name, snap, client.OpenOptions{ReadOnly: true, Ciphertext: true}); err != nil {
		return err
	}
	return s.since(c.Map())
}

// since finds out whose blocks are as they were in the base.
func (s *Source) since(m *state.Map) error {
	chain := m.Chain(s.changes.d.Vid())
	at := slices.IndexFunc(chain, func(a state.VidGen) bool { return a.Vid == s.base.Vid() && a.Gen == s.base.Identity() })
	if at < 0 && s.forks {
		at = s.fork(m, chain)
	}
	switch {
	case at == 0:
		return fmt.Errorf("%s and %s are the same snapshot", s.changes.d.Name(), s.base.Name())
	case at < 0:
		return fmt.Errorf("%s does not descend from %s: %w", s.changes.d.Name(), s.base.Name(), ErrUnrelated)
	}
	s.changes.clean = chain[at:]
	s.Head.setBase(m, m.VDI(s.base.Vid()))
	return nil
}

// Close gives the snapshots back.
func (s *Source) Close(ctx context.Context) error {
	var errs []error
	for _, d := range []*client.Disk{s.changes.d, s.base} {
		if d != nil {
			errs = append(errs, d.Close(ctx))
		}
	}
	return errors.Join(errs...)
}

// packing is an object on its way into the stream.
type packing struct {
	index uint32
	body  []byte
	err   error
	done  chan struct{} // closed when body or err is there
}

// Save writes what the stream still lacks, and ends it. report is told how much of the disk is
// done.
func (s *Source) Save(ctx context.Context, w *Writer, report func(done, size uint64)) error {
	z, err := newEncoder(inFlight)
	if err != nil {
		return err
	}
	defer z.Close()
	ctx, cancel := context.WithCancel(ctx)
	coming := make(chan *packing, inFlight)
	go s.pack(ctx, z, w.next, coming)
	defer func() { // nothing of it goes on behind our back
		cancel()
		for p := range coming {
			<-p.done
		}
	}()
	for {
		p, err := await(w, coming)
		if err != nil {
			return err
		}
		if p == nil {
			if err := s.checkUnaltered(); err != nil {
				return err
			}
			return w.End()
		}
		if _, err := await(w, p.done); err != nil {
			cancel()
			<-p.done
			return err
		}
		if p.err != nil {
			return p.err
		}
		if err := w.object(p.index, p.body); err != nil {
			return err
		}
		recycle(p.body)
		report(uint64(p.index)*client.ObjectSize, s.Head.Size)
	}
}

// checkUnaltered follows the last read, and fails if a snapshot may have changed meanwhile. A
// client that has read from a forced group has the map that tells.
func (s *Source) checkUnaltered() error {
	m := s.client.Map()
	for _, d := range []*client.Disk{s.changes.d, s.base} {
		if d == nil {
			continue
		}
		if v := m.VDI(d.Vid()); v != nil && v.Altered > s.opened {
			return fmt.Errorf("%s %w while it was read: repeat the command", d.Name(), errAltered)
		}
	}
	return nil
}

// pack reads and compresses what changed from an object on, some objects at a time.
func (s *Source) pack(ctx context.Context, z *zstd.Encoder, from uint64, coming chan<- *packing) {
	defer close(coming)
	err := s.changes.each(ctx, from, func(index uint32, runs []run) bool {
		p := &packing{index: index, done: make(chan struct{})}
		select {
		case coming <- p:
		case <-ctx.Done():
			return false
		}
		go func() {
			defer close(p.done)
			c := changed{index: index, runs: runs}
			if p.err = c.read(ctx, s.changes.d); p.err == nil {
				p.body = c.pack(z)
				recycle(c.memory)
			}
		}()
		return true
	})
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		p := &packing{err: err, done: make(chan struct{})}
		close(p.done)
		coming <- p
	}
}

// read gets the bytes of the runs.
func (c *changed) read(ctx context.Context, d *client.Disk) error {
	size := d.Size()
	c.memory = buffer(dataBlocks(c.runs) * client.BlockSize)
	c.data = c.memory
	var ops []*client.Op
	rest := c.data
	for _, r := range c.runs {
		if !r.data {
			continue
		}
		off, n := r.span(c.index, size)
		ops = append(ops, &client.Op{Kind: wire.KindRead, Off: off, Len: n, Data: rest[:n:n]})
		clear(rest[n : int(r.blocks)*client.BlockSize]) // beyond the VDI's end
		rest = rest[int(r.blocks)*client.BlockSize:]
	}
	return do(ctx, d, ops...)
}

// span is where a run lies in a disk. The last block may be less than whole.
func (r *run) span(index uint32, size uint64) (off, n uint64) {
	off = uint64(index)*client.ObjectSize + uint64(r.first)*client.BlockSize
	return off, min(uint64(r.blocks)*client.BlockSize, size-off)
}

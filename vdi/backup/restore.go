package backup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Target is where backups are restored.
type Target struct {
	Client *client.Client
	// Propose has a command agreed on. A refusal is no error: the Result's Code says so.
	Propose func(ctx context.Context, cmd *state.Command) (state.Result, error)
	Copies  int    // of a new VDI; 0: as the cluster was formatted
	Class   string // of a new VDI; "": that of its backup, or else the cluster's default
	// Code is that of a new VDI, as in state.CreateVDI.
	Code *state.Coding
	// Report is told what is being done, and how much of the disk that has done.
	Report func(what string, done, size uint64)
	// Warn, if not nil, is told what the operator should know about a restore.
	Warn func(text string)
	// Omitted is told of each setting that could not be restored. If it is nil, Warn is.
	Omitted func(text string)

	// Parent, if not nil, is a snapshot with the origin Head.Parent. A stream that holds the
	// changes since that parent is restored as a clone of it.
	Parent *state.VDI
	// Adopt lists ancestors of such a clone that become its own snapshots.
	Adopt []state.VidGen
	// Resumable keeps the data of an interrupted restore of a new VDI. A later restore of the same
	// stream continues it.
	Resumable bool
}

var (
	// ErrThere says that a VDI has the snapshot already.
	ErrThere = errors.New("it has this snapshot already")
	// ErrChanged says that a VDI holds writes that a restore would discard.
	ErrChanged = errors.New("has changed")
	// ErrSnapshotOnly says that Update added the snapshot, but left the working VDI as it was.
	ErrSnapshotOnly = errors.New("the backup is stored as a snapshot only")
)

// Restore makes a snapshot of a VDI out of the next stream that in holds. The first backup makes
// the VDI, too. After an error nothing has changed, unless the error says so. ErrThere comes after
// the whole stream was read and found good.
func (t *Target) Restore(ctx context.Context, name string, in *bufio.Reader) (*Head, error) {
	r, err := NewReader(in)
	if err != nil {
		return nil, err
	}
	return t.RestoreFrom(ctx, name, r)
}

// RestoreFrom is Restore for a Reader of which only the head has been read.
func (t *Target) RestoreFrom(ctx context.Context, name string, r *Reader) (*Head, error) {
	return t.stage(name).run(ctx, r)
}

// Update is Restore for a copy that follows its original. A full backup becomes one more snapshot
// of the copy. A copy that is in use or has changed still gets the snapshot: the error then wraps
// ErrSnapshotOnly and the reason.
func (t *Target) Update(ctx context.Context, name string, in *bufio.Reader) (*Head, error) {
	r, err := NewReader(in)
	if err != nil {
		return nil, err
	}
	s := t.stage(name)
	s.update = true
	return s.run(ctx, r)
}

func (t *Target) stage(name string) *staged {
	return &staged{Disk: staging.Disk{Cluster: staging.On(t.Client, t.Propose), Name: name}, t: t}
}

func (s *staged) run(ctx context.Context, r *Reader) (*Head, error) {
	s.head = r.Head
	err := s.fits(ctx)
	if errors.Is(err, ErrThere) && s.t.Resumable && Unfinished(s.Client.Map().Working(s.Name)) {
		return r.Head, s.configure(ctx)
	}
	if errors.Is(err, ErrThere) {
		if damaged := r.rest(); damaged != nil {
			return r.Head, damaged
		}
	}
	if err != nil {
		return r.Head, err
	}
	return r.Head, s.complete(ctx, r)
}

// complete does all steps after fits. r is nil in a transfer.
func (s *staged) complete(ctx context.Context, r *Reader) error {
	defer s.dropScaffold(ctx)
	if err := s.begin(ctx); err != nil {
		return err
	}
	snap, err := s.fill(ctx, r)
	if err == nil {
		err = s.commit(ctx, snap)
	}
	switch {
	case err != nil && s.continuable(ctx, err):
		return err
	case err != nil:
		return errors.Join(err, s.Abandon(ctx))
	case s.kept != nil:
		return s.snapshotOnly()
	}
	return s.configure(ctx)
}

// continuable reports whether the staging VDI is worth keeping after an error.
func (s *staged) continuable(ctx context.Context, err error) bool {
	if s.transfer == nil {
		return s.resumable() && (ctx.Err() != nil || errors.Is(err, errRead) && !errors.Is(err, ErrDamaged))
	}
	return (ctx.Err() != nil || Broken(err)) && (s.next > 0 || s.checkpointed)
}

// rest reads a stream to its end, and says whether it is good.
func (r *Reader) rest() error {
	for {
		rec, err := r.next()
		if errors.Is(err, io.EOF) {
			_, err = r.more()
			return err
		}
		if err != nil {
			return err
		}
		recycle(rec.body)
	}
}

// fits says why a stream does not continue what there is, without having changed anything.
func (s *staged) fits(ctx context.Context) error {
	m, err := s.Latest(ctx)
	if err != nil {
		return err
	}
	if m.ViewerTenant() != "" { // the cluster would refuse the last step
		return &state.Error{Code: state.Denied, Text: "a tenant cannot restore backups: ask an operator"}
	}
	h, work, snaps := s.head, m.Working(s.Name), m.Snapshots(s.Name)
	from := func(origin string) int {
		return slices.IndexFunc(snaps, func(v *state.VDI) bool { return m.OriginOf(v) == origin })
	}
	if from(h.Origin) >= 0 && work != nil {
		return ErrThere
	}
	at := from(h.Base)
	if p := s.t.Parent; p != nil && h.First() && m.OriginOf(p) == h.Base {
		s.base = p
	}
	first := h.Base == "" || s.base != nil
	switch {
	case first && work == nil:
		return nil
	case first && !s.update:
		return refuse(state.Exists, "there is a VDI %s already, and this backup would be a new one: give it another name", s.Name)
	case work == nil:
		return refuse(state.Missing, "this backup holds what changed since %s: restore that one first", h.BaseName)
	case !first && (at < 0 || h.BaseSize != 0 && h.BaseSize != snaps[at].Size):
		return refuse(state.Missing, "this backup holds what changed since %s, which VDI %s does not have: restore that one first", h.BaseName, s.Name)
	case h.Tag != "" && slices.ContainsFunc(snaps, func(v *state.VDI) bool { return v.Tag == h.Tag }):
		return refuse(state.Exists, "%s has another snapshot with the tag %s", s.Name, h.Tag)
	case !work.Encryption.SameBlocks(h.Encryption):
		return refuse(state.Invalid, "the backup is not encrypted as %s is", s.Name)
	case !first:
		s.base = snaps[at]
	}
	s.over = work
	return s.examine(ctx)
}

// refuse is an error of the kind that the cluster itself would give.
func refuse(c state.Code, format string, args ...any) error {
	return &state.Error{Code: c, Text: fmt.Sprintf(format, args...)}
}

// write writes the stream's objects, several at a time, and notes what they should hold.
func (s *staged) write(ctx context.Context, r *Reader, d *client.Disk) error {
	z, err := newDecoder(inFlight)
	if err != nil {
		return err
	}
	defer z.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running errgroup.Group
	running.SetLimit(inFlight)
	for saved := time.Now(); ctx.Err() == nil; {
		rec, err := r.next()
		if err == nil && s.resumable() && uint64(rec.index) > s.next && time.Since(saved) >= progressEvery {
			running.Wait()
			err, saved = s.checkpoint(ctx, d, uint64(rec.index)), time.Now()
		}
		if s.transfer != nil && Broken(err) && r.objects > 0 { // keep what has arrived
			running.Wait()
			if failed := s.checkpoint(ctx, d, r.tally.next); failed != nil {
				err = failed
			}
		}
		if err != nil {
			if !errors.Is(err, io.EOF) {
				cancel(err)
			}
			break
		}
		s.t.Report("writing", uint64(rec.index)*client.ObjectSize, s.head.Size)
		w := &written{index: rec.index}
		s.wrote = append(s.wrote, w)
		running.Go(func() error {
			if err := s.writeObject(ctx, z, rec, w, d); err != nil {
				cancel(err)
			}
			return nil
		})
	}
	running.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if _, err := r.more(); err != nil {
		return err
	}
	if s.resumable() {
		return s.checkpoint(ctx, d, allObjects)
	}
	return do(ctx, d, &client.Op{Kind: wire.KindFlush})
}

// writeObject skips an object that an earlier restore wrote. It is read back like the others.
func (s *staged) writeObject(ctx context.Context, z *zstd.Decoder, rec *record, w *written, d *client.Disk) error {
	c, err := unpack(z, rec.index, rec.body, s.head)
	if err != nil {
		return err
	}
	recycle(rec.body)
	w.expect(c)
	if uint64(rec.index) < s.next {
		recycle(c.memory)
		return nil
	}
	return c.write(ctx, d)
}

// write applies the changes to a VDI, and gives up their memory.
func (c *changed) write(ctx context.Context, d *client.Disk) error {
	size := d.Size()
	var ops []*client.Op
	rest, owner := c.data, lend(c.memory)
	for _, r := range c.runs {
		off, n := r.span(c.index, size)
		op := &client.Op{Kind: wire.KindZero, Off: off, Len: n}
		if r.data {
			op.Kind, op.Data, op.Owner = wire.KindWrite, rest[:n:n], owner
			rest = rest[int(r.blocks)*client.BlockSize:]
		}
		ops = append(ops, op)
	}
	if err := do(ctx, d, ops...); err != nil {
		return err // the client may still use the memory
	}
	owner.Release()
	return nil
}

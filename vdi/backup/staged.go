package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// scaffoldTag is the tag of a snapshot that exists only so that a restore can clone it. Such a
	// snapshot is purged, so no user may happen to choose this tag.
	scaffoldTag = "sheep-restore-scaffold-7f3a"
	// commitTries bounds how often a restore examines a VDI again that others keep opening.
	commitTries = 5
	// snapshotWait bounds each wait for a snapshot that somebody else takes.
	snapshotWait = 10 * time.Second
)

// staged is a disk under the name restoring/NAME, until it gets its own:
//
//	fits ─▶ begin ─▶ write ─▶ snapshot ─▶ read back ─▶ name ─▶ settings
//	           └────────┴─────────┴───────────┴─▶ abandon
type staged struct {
	staging.Disk
	t      *Target
	head   *Head
	update bool // see Target.Update

	transfer *Transfer // nil: the stream is read from its beginning

	base     *state.VDI // the snapshot that the stream continues; nil: none
	over     *state.VDI // the working VDI that it takes the place of, as last examined; nil: none
	nextSess uint64     // of the map in which over was examined
	kept     error      // why over stays as it is; nil: it is replaced

	wrote []*written
	next  uint64 // an earlier restore has written the objects before this one (resume.go)

	checkpointed bool // this restore has recorded progress
}

func number(v *state.VDI) string { return strconv.FormatUint(uint64(v.SnapID), 10) }

// begin makes the disk: a new one, or a clone of a snapshot of the VDI that it continues.
func (s *staged) begin(ctx context.Context) error {
	if resumed, err := s.resume(ctx); resumed || err != nil {
		return err
	}
	if err := s.Clear(ctx); err != nil {
		return err
	}
	fresh := state.RestoringName(s.Name)
	if s.over == nil && s.base == nil {
		_, err := s.Begin(ctx, state.Command{CreateVDI: &state.CreateVDI{Name: fresh, Size: s.head.Size, Copies: s.t.Copies, Code: s.t.Code, Class: s.class(),
			Shared: s.head.Shared, Encryption: s.head.Encryption}})
		return err
	}
	from, err := s.parent(ctx)
	if err != nil {
		return err
	}
	v, err := s.Begin(ctx, state.Command{CloneVDI: &state.CloneVDI{Name: from.Name, Snap: number(from), New: fresh}})
	if errors.Is(err, fs.ErrNotExist) { // another restore may have adopted the parent
		if now := staging.Newest(ctx, s.Client).VDI(from.Vid); now != nil && now.Gen == from.Gen {
			v, err = s.Begin(ctx, state.Command{CloneVDI: &state.CloneVDI{Name: now.Name, Snap: number(now), New: fresh}})
		}
	}
	if err != nil {
		return err
	}
	if v.Parent != from.Vid {
		err = fmt.Errorf("%s was renamed or deleted meanwhile", s.Name)
	} else if v.Size != s.head.Size {
		err = s.resize(ctx, v)
	}
	if err != nil {
		return errors.Join(err, s.Abandon(ctx))
	}
	return nil
}

// parent returns the snapshot to clone. For a full stream any snapshot will do.
func (s *staged) parent(ctx context.Context) (*state.VDI, error) {
	if s.base != nil {
		return s.Client.Map().NewestEqual(s.base), nil
	}
	if v := s.Client.Map().VDI(s.over.Parent); v != nil && v.State == state.Frozen && v.Name == s.Name {
		return v, nil
	}
	s.dropScaffold(ctx)
	v, err := s.Snapshot(ctx, s.Name, scaffoldTag)
	if err != nil {
		return nil, err
	}
	return v, s.examine(ctx)
}

// dropScaffold deletes the snapshot that parent took. If that fails, the next restore does it.
func (s *staged) dropScaffold(ctx context.Context) {
	if v, err := s.Client.Map().Lookup(s.Name, scaffoldTag); err == nil {
		s.Discard(ctx, v)
	}
}

// resize gives the clone the size that the disk had when the backup was made.
func (s *staged) resize(ctx context.Context, v *state.VDI) error {
	if s.head.Size > v.Size {
		_, err := s.Do(ctx, state.Command{ResizeVDI: &state.ResizeVDI{Name: v.Name, Size: s.head.Size}})
		return err
	}
	d, err := s.Client.Open(ctx, v.Name, "", client.OpenOptions{Ciphertext: true, Identity: v.Identity()})
	if err != nil {
		return err
	}
	err = vdi.Shrink(ctx, d, s.head.Size, s.Propose)
	return errors.Join(err, staging.Close(ctx, d))
}

// fill writes the stream to the staging VDI, and returns its verified snapshot.
func (s *staged) fill(ctx context.Context, r *Reader) (*state.VDI, error) {
	v, err := s.Own(ctx)
	if err == nil && (s.transfer == nil || s.next != allObjects) {
		err = s.writeAll(ctx, r, v)
	}
	if err == nil {
		_, err = s.Own(ctx)
	}
	if err != nil {
		return nil, err
	}
	snap, err := s.freeze(ctx, v)
	switch {
	case err != nil:
		return nil, err
	case snap.Disk != v.Disk:
		return nil, fmt.Errorf("%s: %w", v.Name, staging.ErrReplaced)
	case s.transfer != nil: // verified at each checkpoint
		return snap, nil
	}
	return snap, s.readBack(ctx, snap)
}

func (s *staged) writeAll(ctx context.Context, r *Reader, v *state.VDI) error {
	d, err := s.Client.Open(ctx, v.Name, "", client.OpenOptions{Ciphertext: true, Identity: v.Identity()})
	if err != nil {
		return err
	}
	if s.over != nil && s.base == nil && s.next == 0 {
		err = s.erase(ctx, d)
	}
	if err == nil && s.transfer != nil {
		err = s.pull(ctx, d)
	} else if err == nil {
		err = s.write(ctx, r, d)
	}
	if closed := staging.Close(ctx, d); err == nil {
		err = closed
	}
	return err
}

// freeze takes the staging VDI's snapshot, unless an interrupted restore has done that.
func (s *staged) freeze(ctx context.Context, v *state.VDI) (*state.VDI, error) {
	if snaps := s.Client.Map().Snapshots(v.Name); s.next == allObjects && len(snaps) == 1 {
		return snaps[0], nil
	}
	return s.Snapshot(ctx, v.Name, "")
}

// erase zeroes a clone that a full stream is to fill: the stream does not mention its holes.
func (s *staged) erase(ctx context.Context, d *client.Disk) error {
	var failed error
	all := changes{d: d}
	err := all.each(ctx, 0, func(index uint32, runs []run) bool {
		s.t.Report("erasing", uint64(index)*client.ObjectSize, s.head.Size)
		var ops []*client.Op
		for i := range runs {
			runs[i].data = false
			off, n := runs[i].span(index, d.Size())
			ops = append(ops, &client.Op{Kind: wire.KindZero, Off: off, Len: n})
		}
		if failed = do(ctx, d, ops...); failed == nil {
			failed = (&written{index: index, runs: runs}).checkZeros(ctx, d)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

// commit gives the snapshot its name. If the working VDI was opened in the meantime, it is examined
// again.
func (s *staged) commit(ctx context.Context, snap *state.VDI) error {
	for try := 1; ; try++ {
		if _, err := s.Own(ctx); err != nil {
			return err
		}
		r, err := s.Do(ctx, state.Command{RestoreVDI: s.command(snap)})
		if err == nil {
			return s.confirm(ctx, r, snap)
		}
		if s.over == nil || r.Code != state.Stale && r.Code != state.Busy || try == commitTries {
			return err
		}
		s.awaitSnapshot(ctx)
		if again := s.examine(ctx); again != nil {
			return again
		}
		if try == commitTries-1 && s.update {
			s.kept = refuse(state.Busy, "%v", err)
		}
	}
}

// awaitSnapshot waits while a snapshot of the working VDI is being taken, for example by its
// snapshot rule. Otherwise all tries would be used up in that moment.
func (s *staged) awaitSnapshot(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, snapshotWait)
	defer cancel()
	for m, err := staging.Newest(ctx, s.Client), error(nil); err == nil; m, err = s.Client.WaitMap(ctx, m.Index+1) {
		if v := m.Working(s.Name); v == nil || v.State != state.Closing {
			return
		}
	}
}

func (s *staged) command(snap *state.VDI) *state.RestoreVDI {
	cmd := &state.RestoreVDI{Name: s.Name, Tag: s.head.Tag, Origin: s.head.Origin, Taken: s.head.Taken, Encryption: s.head.Encryption}
	if s.over != nil {
		cmd.Gen, cmd.SessGen = s.over.Gen, s.over.SessGen
	}
	cmd.Staged, cmd.NextSess, cmd.SnapshotOnly = snap.Disk, s.nextSess, s.kept != nil
	if s.over == nil && s.base != nil {
		cmd.Clone = &state.RestoredClone{Shared: s.head.Shared, Adopt: s.t.Adopt}
	}
	return cmd
}

// confirm checks that the snapshot that got the name is the one that was read back.
func (s *staged) confirm(ctx context.Context, r state.Result, snap *state.VDI) error {
	m, err := s.Client.WaitMap(ctx, r.Index)
	if err != nil {
		return fmt.Errorf("%s is restored, but this node does not list it yet: %w", s.Name, err)
	}
	if v := m.VDI(r.Vid); v != nil && (v.Vid != snap.Vid || v.Gen != snap.Gen) {
		return fmt.Errorf("another restore of %s ran at the same time, and %s holds its data: "+
			"restore again under another name, or first delete that snapshot, which loses what the other restore wrote", s.Name, v.Address())
	}
	return nil
}

package backup

import (
	"context"
	"errors"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// staged is a disk under the name restoring/NAME, until it gets its own:
//
//	fits ─▶ begin ─▶ write ─▶ snapshot ─▶ read back ─▶ name
//	           └────────┴─────────┴───────────┴─▶ abandon
type staged struct {
	staging.Disk
	t    *Target
	head *Head
	base *state.VDI // the snapshot that the stream continues; nil: none
	over *state.VDI // the working VDI that it takes the place of; nil: none

	wrote []*written
}

// begin makes the disk: a new one, or a clone of the snapshot that the stream continues.
func (s *staged) begin(ctx context.Context) error {
	if err := s.Clear(ctx); err != nil {
		return err
	}
	fresh := state.RestoringName(s.Name)
	if s.base == nil {
		_, err := s.Do(ctx, state.Command{CreateVDI: &state.CreateVDI{Name: fresh, Size: s.head.Size, Copies: s.t.Copies, Encryption: s.head.Encryption}})
		return err
	}
	number := strconv.FormatUint(uint64(s.base.SnapID), 10)
	if _, err := s.Do(ctx, state.Command{CloneVDI: &state.CloneVDI{Name: s.Name, Snap: number, New: fresh}}); err != nil {
		return err
	}
	if s.head.Size == s.base.Size {
		return nil
	}
	if err := s.resize(ctx, fresh); err != nil {
		return errors.Join(err, s.Abandon(ctx))
	}
	return nil
}

// resize gives the clone the size that the disk had when the backup was made.
func (s *staged) resize(ctx context.Context, fresh string) error {
	if s.head.Size > s.base.Size {
		_, err := s.Do(ctx, state.Command{ResizeVDI: &state.ResizeVDI{Name: fresh, Size: s.head.Size}})
		return err
	}
	d, err := s.Client.Open(ctx, fresh, "", client.OpenOptions{Ciphertext: true})
	if err != nil {
		return err
	}
	err = vdi.Shrink(ctx, d, s.head.Size, s.Propose)
	return errors.Join(err, staging.Close(ctx, d))
}

// restore fills the disk from the stream, and gives it its name.
func (s *staged) restore(ctx context.Context, r *Reader) error {
	d, err := s.Client.Open(ctx, state.RestoringName(s.Name), "", client.OpenOptions{Ciphertext: true})
	if err != nil {
		return err
	}
	err = s.write(ctx, r, d)
	if closed := staging.Close(ctx, d); err == nil {
		err = closed
	}
	if err != nil {
		return err
	}
	if err := s.Freeze(ctx); err != nil {
		return err
	}
	if err := s.readBack(ctx); err != nil {
		return err
	}
	cmd := &state.RestoreVDI{Name: s.Name, Tag: s.head.Tag, Origin: s.head.Origin, Taken: s.head.Taken, Encryption: s.head.Encryption}
	if s.over != nil {
		cmd.Gen, cmd.SessGen = s.over.Gen, s.over.SessGen
	}
	_, err = s.Do(ctx, state.Command{RestoreVDI: cmd})
	return err
}

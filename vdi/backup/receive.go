package backup

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Opener returns the transfer stream of a snapshot from an object on (Source.Send).
type Opener func(ctx context.Context, from uint64) (io.ReadCloser, error)

// Transfer is a snapshot on its way from another cluster. Its progress is recorded in the staging
// VDI. After an interruption, even of the process, the same Transfer continues from there.
type Transfer struct {
	Head *Head
	Open Opener
	// Bytes counts what was read from the streams.
	Bytes int64
}

// Receive is Update for a transfer, or Restore if update is false. It opens no stream for a
// snapshot that the VDI has already.
func (t *Target) Receive(ctx context.Context, name string, x *Transfer, update bool) error {
	s := t.stage(name)
	s.head, s.transfer, s.update = x.Head, x, update
	if err := s.fits(ctx); err != nil {
		return err
	}
	return s.complete(ctx, nil)
}

// Stage receives a transfer into the staging VDI restoring/NAME, and returns that VDI's verified
// snapshot. The caller gives it its name. base is the snapshot with the origin Head.Base, or
// nil for a full transfer. The staging VDI stays after an error.
func (t *Target) Stage(ctx context.Context, name string, x *Transfer, base *state.VDI) (*state.VDI, error) {
	s := t.stage(name)
	s.head, s.transfer, s.base = x.Head, x, base
	m := t.Client.Map()
	switch {
	case base == nil && x.Head.Base != "", base != nil && m.OriginOf(base) != x.Head.Base:
		return nil, refuse(state.Missing, "the transfer continues %s, which this cluster does not have", x.Head.BaseName)
	case base != nil && !base.Encryption.SameBlocks(x.Head.Encryption):
		return nil, refuse(state.Invalid, "the transfer is not encrypted as %s is", base.Name)
	}
	if err := s.begin(ctx); err != nil {
		return nil, err
	}
	return s.fill(ctx, nil)
}

// pull writes the part of the transfer that the staging VDI lacks.
func (s *staged) pull(ctx context.Context, d *client.Disk) error {
	in, err := s.transfer.Open(ctx, s.next)
	if err != nil {
		return fmt.Errorf("%w: %w", errRead, err)
	}
	defer in.Close()
	r, err := newTransferReader(in, s.head, s.next)
	if err != nil {
		return err
	}
	defer func() { s.transfer.Bytes += r.bytes }()
	return s.write(ctx, r, d)
}

// Broken reports whether a transfer failed because its stream did. Another attempt continues it.
func Broken(err error) bool {
	return errors.Is(err, ErrCut) || errors.Is(err, errRead) && !errors.Is(err, ErrDamaged)
}

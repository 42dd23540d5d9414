package vdi

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// roundPause is how long Shrink waits for a minutely snapshot, or that of a mirror, to end.
const roundPause = 100 * time.Millisecond

// Shrink cuts off the end of a disk that is open for writing. First it empties what lies there:
// that gives its space back, and reads as zeros if the disk grows again. Snapshots keep what they
// have.
//
//	open ─▶ zeros from the new end on ─▶ flush ─▶ the cluster agrees on the size
//
// The cluster refuses that if the disk is open elsewhere, or was since. After an error the disk has
// its old size, and its end may be empty.
func Shrink(ctx context.Context, d *client.Disk, size uint64, propose func(context.Context, *state.Command) (state.Result, error)) error {
	s, end := NewStream(ctx, d), int64(d.SizeFor(size))
	if err := s.ZeroAt(end, s.Size()-end); err != nil {
		return err
	}
	if err := s.Flush(); err != nil {
		return err
	}
	for {
		cmd := state.Command{ID: rand.Text(), Time: time.Now(), ResizeVDI: &state.ResizeVDI{Name: d.Name(), Size: size, Sess: d.Session()}}
		r, err := propose(ctx, &cmd)
		if err != nil {
			return err
		}
		if !r.MetRound() || wait.Sleep(ctx, roundPause) != nil {
			return r.Err()
		}
	}
}

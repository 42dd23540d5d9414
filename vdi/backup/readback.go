package backup

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// written is what one object of the disk ought to hold.
type written struct {
	index uint32
	runs  []run
	sum   uint32 // CRC-32C of the bytes of the runs with data
}

// expect notes what the object ought to hold.
func (w *written) expect(c *changed) {
	w.runs, w.sum = c.runs, crc32.Checksum(c.data, castagnoli)
}

// readBack reads from the snapshot what was written to it. So a restore does not say that it
// succeeded because it wrote, but because the bytes are there.
func (s *staged) readBack(ctx context.Context, snap *state.VDI) error {
	d, err := s.Client.Open(ctx, snap.Name, number(snap), client.OpenOptions{Ciphertext: true, Identity: snap.Identity()})
	if err != nil {
		return err
	}
	defer staging.Close(ctx, d)
	return s.verify(ctx, d, s.t.Report)
}

// verify compares a VDI with what was written to it.
func (s *staged) verify(ctx context.Context, d *client.Disk, report func(what string, done, size uint64)) error {
	checks, running := errgroup.WithContext(ctx)
	checks.SetLimit(inFlight)
	for _, w := range s.wrote {
		if running.Err() != nil {
			break
		}
		report("verifying", uint64(w.index)*client.ObjectSize, s.head.Size)
		checks.Go(func() error { return w.check(running, d) })
	}
	err := checks.Wait()
	return cmp.Or(context.Cause(ctx), err)
}

// check compares an object with what was written to it.
func (w *written) check(ctx context.Context, d *client.Disk) error {
	c := changed{index: w.index, runs: w.runs}
	if err := c.read(ctx, d); err != nil {
		return err
	}
	if crc32.Checksum(c.data, castagnoli) != w.sum {
		return fmt.Errorf("object %d of %s does not read back as it was written", w.index, d.Name())
	}
	recycle(c.memory)
	return w.checkZeros(ctx, d)
}

// checkZeros looks whether the runs of zeros read as such. Where the cluster says that nothing is
// there, nothing is read.
func (w *written) checkZeros(ctx context.Context, d *client.Disk) error {
	zeros := changed{index: w.index}
	for _, r := range w.runs {
		if !r.data {
			zeros.runs = append(zeros.runs, r)
		}
	}
	if len(zeros.runs) == 0 {
		return nil
	}
	filled := make([]bool, blocksPerObject)
	all := changes{d: d}
	err := all.in(ctx, uint64(w.index)*client.ObjectSize, min(uint64(w.index+1)*client.ObjectSize, d.Size()), func(_ uint32, runs []run) bool {
		for _, r := range runs {
			for b := r.first; b < r.first+r.blocks; b++ {
				filled[b] = true
			}
		}
		return false
	})
	if err != nil {
		return err
	}
	suspect := changed{index: w.index}
	for _, r := range zeros.runs {
		for b := r.first; b < r.first+r.blocks; b++ {
			if filled[b] {
				suspect.runs = appendRun(suspect.runs, run{b, 1, true})
			}
		}
	}
	if err := suspect.read(ctx, d); err != nil {
		return err
	}
	for _, b := range suspect.data {
		if b != 0 {
			return fmt.Errorf("object %d of %s does not hold the zeros that were written to it", w.index, d.Name())
		}
	}
	return nil
}

package main

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// provisionBytes is how much of a new disk is written at a time.
const provisionBytes = 64 << 20

// createWhole makes a disk that has all its space.
func (s *shell) createWhole(c *cli.Context, name string, size uint64, copies int) error {
	if c.Bool("shared") || c.Bool("verbose") {
		return usagef("sheep vdi create: --prealloc goes with neither --shared nor -v")
	}
	return s.makeWhole(c, "Failed to create VDI "+name, name, func(ctx context.Context, d *staging.Disk) (err error) {
		if d.Encryption, d.Keys, err = newEncryption(c, name); err != nil {
			return err
		}
		return d.Make(ctx, size, copies, func(ctx context.Context, disk *client.Disk) error {
			bar := s.dataProgress("writing zeros", nil)
			defer bar.end()
			stream, crew := vdi.NewStream(ctx, disk), newCrew(ctx)
			for off := uint64(0); off < size && crew.ctx.Err() == nil; off += provisionBytes {
				crew.do(func() error { return stream.Provision(int64(off), int64(min(provisionBytes, size-off))) })
				bar.set(int64(off), int64(size))
			}
			return crew.wait()
		})
	})
}

// cloneWhole makes a disk that holds what a snapshot does, and shares nothing with it.
func (s *shell) cloneWhole(c *cli.Context, what, name, snap, fresh string) error {
	if c.Bool("verbose") {
		return usagef("sheep vdi clone: --copy does not go with -v")
	}
	if err := s.reachable(c, name, snap); err != nil {
		return err
	}
	return s.makeWhole(c, what, fresh, func(ctx context.Context, d *staging.Disk) error {
		keys, err := s.keysOfCopy(c, d, name, snap)
		if err != nil {
			return err
		}
		from, err := d.Client.Open(ctx, name, snap, client.OpenOptions{ReadOnly: true, Keys: keys})
		if err != nil {
			return err
		}
		defer staging.Close(ctx, from)
		m := d.Client.Map()
		size, copies := from.Size(), m.Pool(m.VDI(from.Vid()).Pool).Copies
		return d.Make(ctx, size, copies, func(ctx context.Context, disk *client.Disk) error {
			bar := s.dataProgress("copying", nil)
			defer bar.end()
			return copyData(ctx, vdi.NewStream(ctx, from), int64(size), blank{vdi.NewStream(ctx, disk)}, func(done int64) { bar.set(done, int64(size)) })
		})
	})
}

// makeWhole has a disk made that appears when it is whole.
func (s *shell) makeWhole(c *cli.Context, what, name string, f func(ctx context.Context, d *staging.Disk) error) error {
	err := s.ask(c, func(ctx context.Context, a *admin.Client) error { return vacant(ctx, a, name, c.Int("copies")) })
	if err == nil {
		err = s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
			return f(ctx, &staging.Disk{Client: cl, Propose: propose, Name: name})
		})
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// vdiCheck compares the copies of disks, one after the other.
func (s *shell) vdiCheck(c *cli.Context) error {
	names, err := severalNames(c)
	if err != nil {
		return err
	}
	var first error
	for _, name := range names {
		v, err := call(s, c, "Failed to check VDI "+name, (*manage.Client).Verify, manage.VerifyRequest{VDI: name})
		if err != nil {
			return err
		}
		if err := s.checkVerdict(c, v, "check of "+name); err != nil && first == nil {
			first = err
		}
	}
	return first
}

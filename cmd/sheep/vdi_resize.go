package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi"
)

func (s *shell) vdiResize(c *cli.Context) error {
	if err := arguments(c, "NAME", "SIZE"); err != nil {
		return err
	}
	size, err := sizeArgument(c.Args().Get(1))
	if err != nil {
		return err
	}
	name, smaller := c.Args().First(), false
	what := "Failed to resize VDI " + name
	err = s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, name)
		if err != nil {
			return err
		}
		v := m.Working(name)
		if smaller = v != nil && size < v.Size; !smaller {
			return nil // the cluster says what is wrong, if anything is
		}
		if err := mayShrink(m, v); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case smaller && c.Bool("reconnect"):
		return usagef("sheep vdi resize: --reconnect is for VDIs that grow: nobody may have one open that shrinks")
	case smaller:
		return s.shrink(c, name, size)
	}
	return s.tell(c, what, state.Command{ResizeVDI: &state.ResizeVDI{Name: name, Size: size, Reconnect: c.Bool("reconnect")}}, nil)
}

// mayShrink says what keeps a VDI from becoming smaller, before anything is cut off.
func mayShrink(m *state.Map, v *state.VDI) error {
	if !m.AtLevel(2) {
		return errors.New("shrinking needs level 2, and the cluster is at level 1: `sheep cluster upgrade` raises it")
	}
	if v.Shared {
		return errors.New("it may have several writers: such a VDI cannot shrink")
	}
	for _, open := range append(m.SessionsOf(v.Vid), m.ReadersOf(v.Vid)...) {
		return fmt.Errorf("it can shrink only while nobody has it open, and it is in use by %s", open.Owner)
	}
	return nil
}

// shrink cuts off a VDI's end. Nobody else can open it for writing while the question stands.
func (s *shell) shrink(c *cli.Context, name string, size uint64) error {
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		return useDisk(c, cl, name, "", false, func(d *client.Disk) error {
			old, data := d.Size(), uint64(0)
			if size >= old {
				return fmt.Errorf("Failed to resize VDI %s: it has another size since a moment ago: try again", name)
			}
			err := vdi.NewStream(ctx, d).EachDataFrom(int64(size), func(_, n int64) error {
				data += uint64(n)
				return nil
			})
			if err != nil {
				return fmt.Errorf("Failed to resize VDI %s: %w", name, err)
			}
			cut := fmt.Sprintf("This cuts off the last %s of VDI %s. %d bytes there hold data, which is lost but for snapshots.", units.Human(old-size), name, data)
			if err := s.confirm(c, cut); err != nil {
				return err
			}
			if err := vdi.Shrink(ctx, d, size, propose); err != nil {
				return fmt.Errorf("Failed to resize VDI %s: %w", name, err)
			}
			return nil
		})
	})
}

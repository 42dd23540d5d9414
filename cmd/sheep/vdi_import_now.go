package main

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

var importBandwidthFlag = &cli.StringFlag{Name: bandwidthFlag.Name, DefaultText: "unlimited",
	Usage: "with --now: read at most this `SIZE` per second from the source, besides what guests wait for"}

// importNow creates a VDI above a fill, or continues the fill that it has.
func (s *shell) importNow(c *cli.Context, from, name string, keep redundancy) error {
	if from == "-" {
		return image.ErrSequential
	}
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		d := &staging.Disk{Cluster: staging.On(cl, propose), Name: name, Class: c.String("class"), Code: keep.coding}
		m, err := d.Fillable(ctx)
		if err != nil {
			return err
		}
		var layer *state.VDI
		if fills := m.FillsOf(name); len(fills) > 0 {
			layer = fills[len(fills)-1] // an import has no parent
			d.Keys, err = keysFor(c, layer, true)
		} else if err = s.checkImport(c, name, keep); err == nil {
			d.Encryption, d.Keys, err = newEncryption(c, name)
		}
		if err != nil {
			return err
		}
		im, err := image.Open(ctx, from, image.Options{Format: c.String("format"), OtherFiles: c.Bool("other-files"), InPlace: true})
		if err != nil {
			return err
		}
		defer im.Close()
		src, err := im.Source(ctx)
		if err != nil {
			return err
		}
		src.Options, src.Open.Keys = importOptions(c), d.Keys
		if layer == nil {
			layer, err = d.BeginImport(ctx, im.Size, keep.copies, state.Fill{Source: src.Name, Options: src.Options, Identity: src.Identity, Pending: src.Pending()})
		}
		if err != nil || layer == nil {
			return err
		}
		return s.fillImport(ctx, c, d, layer, src)
	})
}

func (s *shell) fillImport(ctx context.Context, c *cli.Context, d *staging.Disk, layer *state.VDI, src *fill.Source) error {
	f := s.startFilling(ctx, c, d.Cluster, d.Name)
	err := f.Add(layer, src, func(err error) { f.ended(layer, err) })
	if err == nil {
		f.announce(d.Name, src.Name)
	}
	if err = f.wait(err); err == nil {
		fmt.Fprintf(s.err, "%s is complete, and no longer needs %s\n", d.Name, src.Name)
	}
	return err
}

// importOptions are those that the command needs again to continue.
func importOptions(c *cli.Context) []string {
	options := fileOption("key-file", c.String("key-file"))
	if c.IsSet("format") {
		options = append(options, "--format="+c.String("format"))
	}
	if c.Bool("other-files") {
		options = append(options, "--other-files")
	}
	return options
}

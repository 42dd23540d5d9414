package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

var importBandwidthFlag = &cli.StringFlag{Name: bandwidthFlag.Name, DefaultText: "unlimited",
	Usage: "with --now: read at most this `SIZE` per second from the source, besides what guests wait for"}

var sameDataFlag = &cli.BoolFlag{Name: "same-data", Usage: "with --now: complete a restore whose backup is lost from this source, which has that backup's data"}

// importNow creates a VDI above a fill, or continues the fill that it has.
func (s *shell) importNow(c *cli.Context, from, given string, keep redundancy) error {
	if from == "-" {
		return image.ErrSequential
	}
	name, snapshots := archive.CutSnapshots(given)
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		d := &staging.Disk{Cluster: staging.On(cl, propose), Name: name, Class: c.String("class"), Code: keep.coding}
		m, err := d.Fillable(ctx)
		if err != nil {
			return err
		}
		var layer *state.VDI
		if fills := m.FillsOf(name); archive.Incomplete(m, given) {
			layer = fills[0]
			d.Keys, err = keysFor(c, layer, true)
			err = cmp.Or(checkRestored(c, m, layer, name), err, checkRepeated(c, m, layer, name, keep))
		} else if snapshots || c.Bool(sameDataFlag.Name) {
			err = &coded{exitMissing, given + " is not being imported or restored"}
		} else if err = s.checkImport(c, name, keep); err == nil {
			d.Encryption, d.Keys, err = newEncryption(c, name)
		}
		if err != nil {
			return err
		}
		im, err := image.Open(ctx, from, image.Options{Format: c.String("format"), OtherFiles: c.Bool("other-files"), InPlace: true,
			Force: c.Bool("force") || begunFrom(layer, from), Warn: s.warn})
		if err != nil {
			return err
		}
		defer im.Close()
		src, err := im.Source(ctx)
		if err != nil {
			return err
		}
		src.Options, src.Open.Keys = importOptions(c), d.Keys
		resumed := layer != nil
		if !resumed {
			layer, err = d.BeginImport(ctx, im.Size, keep.copies, state.Fill{Source: src.Name, Options: src.Options, Identity: src.Identity, Pending: src.Pending()})
		}
		if err != nil || layer == nil {
			return err
		}
		return s.fillImport(ctx, c, d, layer, src, resumed)
	})
}

// begunFrom reports whether an earlier command has accepted this source for a fill. Guests may be
// waiting for its data, and the fill notices if it has changed. layer may be nil.
func begunFrom(layer *state.VDI, from string) bool {
	return layer != nil && (layer.Fill.Source == from || layer.Fill.Source == absolute(from))
}

func (s *shell) fillImport(ctx context.Context, c *cli.Context, d *staging.Disk, layer *state.VDI, src *fill.Source, resumed bool) (err error) {
	f := s.startFilling(ctx, c, d.Cluster, d.Name)
	ended := func(err error) { f.ended(layer, err) }
	if resumed {
		bars, resume := bars{s: s}, f.Resume
		if layer.Fill.Backup != "" {
			resume = f.Substitute
		}
		err = resume(layer, src, func(done, total uint64) { bars.report("comparing", done, total) }, ended)
		bars.end()
	} else {
		err = f.Add(layer, src, ended)
	}
	if err == nil {
		f.announce(d.Name, src.Name)
	}
	switch err = f.wait(err); {
	case err == nil:
		fmt.Fprintf(s.err, "%s is complete, and no longer needs %s\n", d.Name, src.Name)
	case errors.Is(err, fill.ErrChanged) || errors.Is(err, state.ErrWrong):
		err = fmt.Errorf("%w; repeat the command with a source that has the original data, such as a copy or a snapshot; or, %s", err, archive.ToReplace(d.Name))
	case errors.Is(err, fill.ErrDamaged):
		err = fmt.Errorf("%w; repeat the command to try again, also with a copy of the source; or %s puts zeros in their place", err,
			backup.Suggest("vdi fill", []string{d.Name}, "--give-up", "--zeros"))
	}
	return err
}

// checkRestored refuses to continue a restore, unless the user vouches for the source.
func checkRestored(c *cli.Context, m *state.Map, layer *state.VDI, name string) error {
	if layer.Fill.Backup == "" {
		return nil
	}
	text := fmt.Sprintf("it is being restored from %s: `%s` continues that", layer.Fill.Source, m.FillCommand(layer, name))
	switch {
	case layer.Name != name:
		return &coded{exitFailed, fmt.Sprintf("%s; what it lacks belongs to its parent %s, which an image of that snapshot can complete", text, layer.Address())}
	case !c.Bool(sameDataFlag.Name):
		return &coded{exitFailed, fmt.Sprintf("%s; if that backup is lost or damaged, and this source has exactly the data of %s at %s, add --%s; or, %s",
			text, layer.Fill.Backup, layer.Frozen.Local().Format(time.DateTime), sameDataFlag.Name, archive.ToReplace(name))}
	}
	return nil
}

// checkRepeated refuses options that the VDI of an earlier import does not have.
func checkRepeated(c *cli.Context, m *state.Map, layer *state.VDI, name string, keep redundancy) error {
	has := m.Pool(layer.Pool).Layout()
	if c.Bool("encrypt") && layer.Encryption == nil || has.With(keep.copies, keep.coding, c.String("class")) != has {
		return &coded{exitExists, fmt.Sprintf("it was begun with other options for its encryption or its redundancy: `%s` continues that; %s",
			m.FillCommand(layer, name), archive.ToReplace(name))}
	}
	return nil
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

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// growBytes is by how much a disk grows at a time when the image's size is not known.
const growBytes = 32 << 20

// source is an image to be imported.
type source struct {
	*image.Image
	size uint64
	pipe *pipe // raw bytes whose end is not known: size is that of what was read ahead
}

func (s *shell) vdiImport(c *cli.Context) error {
	if sheepdog.IsURL(c.Args().First()) {
		return s.vdiImportSheepdog(c)
	}
	if err := arguments(c, "SOURCE", "NAME"); err != nil {
		return err
	}
	from, name := c.Args().Get(0), c.Args().Get(1)
	if err := newName(name); err != nil {
		return err
	}
	copies, err := copiesOption(c)
	if err != nil {
		return err
	}
	if err := formatOption(c); err != nil {
		return err
	}
	if from == "-" && terminal(s.in) {
		return usagef("%s: no image is given: name its file, or redirect the input", c.Command.HelpName)
	}
	what := fmt.Sprintf("Failed to import %s as %s", from, name)
	if err := s.ask(c, func(ctx context.Context, a *admin.Client) error { return vacant(ctx, a, name, copies) }); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	encryption, keys, err := newEncryption(c, name)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	src, err := s.openSource(c, from)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	defer src.Close()
	err = s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		d := &staging.Disk{Client: cl, Propose: propose, Name: name, Encryption: encryption, Keys: keys}
		return d.Make(ctx, src.size, copies, func(ctx context.Context, disk *client.Disk) error { return s.fill(ctx, d, disk, src) })
	})
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

func formatOption(c *cli.Context) error {
	if format := c.String("format"); c.IsSet("format") {
		if err := image.CheckFormat(format); err != nil {
			return usagef("%s: %v", c.Command.HelpName, err)
		}
	}
	return nil
}

// vacant says early what would be refused when the disk is made.
func vacant(ctx context.Context, a *admin.Client, name string, copies int) error {
	m, err := a.Family(ctx, name)
	switch {
	case err != nil:
		return err
	case !m.Formatted():
		return state.ErrUnformatted
	case m.Working(name) != nil:
		return staging.ErrExists
	case copies > 0:
		return enoughNodes(ctx, a, copies)
	}
	return nil
}

// openSource finds out what is to be imported.
func (s *shell) openSource(c *cli.Context, from string) (*source, error) {
	o := image.Options{Format: c.String("format"), OtherFiles: c.Bool("other-files")}
	if image.Remote(from) && o.Format != "" && o.Format != image.Raw {
		return nil, usagef("an NBD server gives a raw disk, so --format %s does not fit", o.Format)
	}
	bars := bars{s: s}
	defer bars.end()
	o.Report = func(done uint64) { bars.report("unpacking", done, 0) }
	var src source
	var err error
	if from == "-" {
		src.Image, err = image.Read(c.Context, s.in, o)
	} else {
		src.Image, err = image.Open(c.Context, from, o)
	}
	if err != nil {
		return nil, err
	}
	size := src.Size
	if src.Stream != nil {
		src.pipe = newPipe(c.Context, src.Stream)
		src.pipe.first, err = src.pipe.next(c.Context)
		size = uint64(len(src.pipe.first))
	}
	if err == nil {
		err = src.sized(size)
	}
	if err != nil {
		src.Close()
		return nil, err
	}
	return &src, nil
}

func (src *source) sized(size uint64) (err error) {
	if size == 0 {
		return errors.New("the image is empty")
	}
	src.size, err = state.RoundSize(size)
	return err
}

// fill copies the image to a disk that was just made.
func (s *shell) fill(ctx context.Context, d *staging.Disk, disk *client.Disk, src *source) error {
	bar := s.dataProgress("importing", nil)
	defer bar.end()
	switch {
	case src.File != nil:
		_, err := pour(ctx, src.File, span{0, src.size}, blank{vdi.NewStream(ctx, disk)}, func(done uint64) { bar.set(int64(done), int64(src.size)) })
		return err
	case src.pipe != nil:
		return src.pipe.fill(ctx, d, disk, func(done uint64) { bar.set(int64(done), 0) })
	}
	b := vdi.NewBackend(d.Client, vdi.BackendOptions{Only: state.RestoringName(d.Name), Identity: disk.Identity(), Thin: true, Keys: d.Keys})
	uri, stop, err := image.Serve(ctx, b)
	if err != nil {
		return err
	}
	err = src.CopyTo(ctx, uri, func(percent float64) { bar.set(int64(percent/100*float64(src.size)), int64(src.size)) })
	return errors.Join(err, stop())
}

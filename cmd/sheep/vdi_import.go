package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cmd/sheep/image"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// growBytes is by how much a disk grows at a time when the image's size is not known.
const growBytes = 32 << 20

// source is an image to be imported.
type source struct {
	format string
	size   uint64

	name  string   // what qemu-img opens
	file  *os.File // a raw file; nil: none
	pipe  *pipe    // raw bytes whose end is not known: size is that of what was read ahead
	close func() error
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
	defer src.close()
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
	src := &source{format: c.String("format"), name: from, close: func() error { return nil }}
	switch {
	case image.Remote(from):
		if src.format != "" && src.format != image.Raw {
			return nil, usagef("an NBD server gives a raw disk, so --format %s does not fit", src.format)
		}
		src.format = image.Raw
		return src, src.measure(c.Context)
	case from == "-":
		return src, src.readAhead(c.Context, s.in)
	}
	f, err := os.Open(from)
	if err != nil {
		return nil, err
	}
	src.close = f.Close
	if err = src.open(c, f); err != nil {
		f.Close()
	}
	return src, err
}

func (src *source) open(c *cli.Context, f *os.File) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	if st.Mode()&(os.ModeNamedPipe|os.ModeCharDevice) != 0 {
		return src.readAhead(c.Context, f)
	}
	if src.format == "" {
		head := make([]byte, image.HeadBytes)
		n, err := f.ReadAt(head, 0)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if src.format, err = image.Detect(head[:n]); err != nil {
			return err
		}
	}
	if src.format == image.Raw {
		end, err := f.Seek(0, io.SeekEnd) // also of a block device
		if err == nil {
			_, err = f.Seek(0, io.SeekStart)
		}
		if err != nil {
			return err
		}
		src.file = f
		return src.sized(uint64(end))
	}
	names, err := image.NamesFiles(f, src.format)
	if err != nil {
		return err
	}
	if names && !c.Bool("other-files") {
		return errors.New("the image names other files, whose bytes would be read too: --other-files allows it, if you trust whoever made the image")
	}
	// An absolute path is never taken for one of QEMU's protocols.
	if src.name, err = filepath.Abs(f.Name()); err != nil {
		return err
	}
	return src.measure(c.Context)
}

// measure has qemu-img say how large the disk is.
func (src *source) measure(ctx context.Context) error {
	size, err := image.Size(ctx, src.format, src.name)
	if err != nil {
		return err
	}
	return src.sized(size)
}

func (src *source) sized(size uint64) (err error) {
	if size == 0 {
		return errors.New("the image is empty")
	}
	src.size, err = state.RoundSize(size)
	return err
}

// readAhead begins to read bytes whose end is not known.
func (src *source) readAhead(ctx context.Context, in io.Reader) error {
	src.pipe = newPipe(ctx, in)
	first, err := src.pipe.next(ctx)
	if err != nil {
		return err
	}
	src.pipe.first = first
	if src.format == "" {
		if src.format, err = image.Detect(first); err != nil {
			return err
		}
	}
	if src.format != image.Raw {
		return fmt.Errorf("qemu-img reads no %s image from a pipe: name its file, or say --format raw if a disk begins so", src.format)
	}
	return src.sized(uint64(len(first)))
}

// fill copies the image to a disk that was just made.
func (s *shell) fill(ctx context.Context, d *staging.Disk, disk *client.Disk, src *source) error {
	bar := s.dataProgress("importing", nil)
	defer bar.end()
	switch {
	case src.file != nil:
		_, err := pour(ctx, src.file, span{0, src.size}, blank{vdi.NewStream(ctx, disk)}, func(done uint64) { bar.set(int64(done), int64(src.size)) })
		return err
	case src.pipe != nil:
		return src.pipe.fill(ctx, d, disk, func(done uint64) { bar.set(int64(done), 0) })
	}
	b := vdi.NewBackend(d.Client, vdi.BackendOptions{Only: state.RestoringName(d.Name), Identity: disk.Identity(), Thin: true, Keys: d.Keys})
	uri, stop, err := image.Serve(ctx, b)
	if err != nil {
		return err
	}
	err = image.Convert(ctx, func(percent float64) { bar.set(int64(percent/100*float64(src.size)), int64(src.size)) },
		"-n", "--target-is-zero", "-W", "-m", "16", "-f", src.format, "-O", image.Raw, src.name, uri)
	return errors.Join(err, stop())
}

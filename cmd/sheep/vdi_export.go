package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

func (s *shell) vdiExport(c *cli.Context) error {
	if err := arguments(c, "NAME[:SNAP]", "TARGET"); err != nil {
		return err
	}
	if err := formatOption(c); err != nil {
		return err
	}
	from, to, format := c.Args().Get(0), c.Args().Get(1), c.String("format")
	name, snap := vdi.SplitName(from)
	if snap == "" && strings.HasSuffix(from, ":") {
		return usagef("%s: the snapshot's tag or number is missing in %s", c.Command.HelpName, from)
	}
	info, err := os.Stat(to)
	device := err == nil && to != "-" && info.Mode().Type() == fs.ModeDevice
	direct := to == "-" || image.Remote(to) || device
	if direct && format != "" && format != image.Raw {
		return usagef("%s: only a file can have the format %s", c.Command.HelpName, format)
	}
	format, compression, err := image.OutputOf(to, format)
	if err != nil && !direct {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	if err := s.reachable(c, name, snap); err != nil {
		return err
	}
	switch {
	case to == "-" && terminal(s.stdout):
		return usagef("%s: a disk is no text for a terminal: name a file, or redirect the output", c.Command.HelpName)
	case to == "-":
		err = s.withDisk(c, name, snap, true, func(ctx context.Context, d *client.Disk) error { return s.emit(ctx, d, span{0, d.Size()}) })
	case direct:
		if err := s.confirm(c, fmt.Sprintf("This overwrites the disk %s with %s.", to, from)); err != nil {
			return err
		}
		if device {
			err = s.withDisk(c, name, snap, true, func(ctx context.Context, d *client.Disk) error { return s.exportDevice(ctx, d, to) })
		} else {
			err = s.convert(c, from, "-n", "-W", "-m", "16", "-f", image.Raw, "-O", image.Raw, to)
		}
	default:
		err = s.exportFile(c, from, format, compression, to)
	}
	if err != nil {
		return fmt.Errorf("Failed to export %s to %s: %w", from, to, err)
	}
	return nil
}

// exportDevice overwrites the beginning of a block device, holes included.
func (s *shell) exportDevice(ctx context.Context, d *client.Disk, device string) error {
	f, err := os.OpenFile(device, os.O_WRONLY|os.O_EXCL, 0) // refused while it is mounted
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if uint64(size) < d.Size() {
		return fmt.Errorf("the device has %d bytes, and the VDI %d: %w", size, d.Size(), syscall.ENOSPC)
	}
	if err := s.exportAll(ctx, d, io.NewOffsetWriter(f, 0)); err != nil {
		return err
	}
	return f.Sync()
}

// exportAll writes every byte of a disk, in order.
func (s *shell) exportAll(ctx context.Context, d *client.Disk, to io.Writer) error {
	bar := s.dataProgress("exporting", nil)
	defer bar.end()
	stream, size := vdi.NewStream(ctx, d), d.Size()
	return inOrder(span{0, size}, func(off uint64, n int) ([]byte, error) {
		buf := make([]byte, n)
		_, err := stream.ReadAt(buf, int64(off))
		return buf, err
	}, func(off uint64, chunk []byte) error {
		bar.set(int64(off)+int64(len(chunk)), int64(size))
		_, err := to.Write(chunk)
		return err
	})
}

// exportFile writes a VDI to a new image file.
func (s *shell) exportFile(c *cli.Context, from, format, compression, file string) error {
	name, snap := vdi.SplitName(from)
	if format != image.Raw {
		return s.createCompressed(c.Context, file, compression, func(_ *os.File, part string) error {
			return s.convert(c, from, append(image.OutputOptions(format), "-f", image.Raw, part)...)
		})
	}
	return createImage(file, func(f *os.File, _ string) error {
		return s.withDisk(c, name, snap, true, func(ctx context.Context, d *client.Disk) error {
			if compression == "" {
				return s.sparse(ctx, d, f)
			}
			return image.Compress(ctx, f, compression, func(w io.Writer) error { return s.exportAll(ctx, d, w) })
		})
	})
}

// createCompressed is createImage for a file that is compressed after write has filled it.
// compression may be "".
func (s *shell) createCompressed(ctx context.Context, file, compression string, write func(f *os.File, part string) error) error {
	if compression == "" {
		return createImage(file, write)
	}
	return createImage(file, func(packed *os.File, part string) error {
		name := cmp.Or(strings.TrimSuffix(filepath.Base(part), filepath.Ext(part)), "image")
		plain, err := os.Create(filepath.Join(filepath.Dir(part), name))
		if err != nil {
			return systemf("%w", err)
		}
		defer plain.Close()
		if err := write(plain, plain.Name()); err != nil {
			return err
		}
		bars := bars{s: s}
		defer bars.end()
		return image.CompressFile(ctx, packed, compression, plain.Name(), func(done, size uint64) { bars.report("compressing", done, size) })
	})
}

// createImage has write fill a temporary file, whose absolute path is part. The file gets its name
// when it is complete and durable.
func createImage(file string, write func(f *os.File, part string) error) error {
	if _, err := os.Lstat(file); err == nil {
		return fs.ErrExist
	}
	// A directory of its own, since some formats hold the file's name.
	dir := file + partSuffix
	if err := os.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s is in the way: another export is writing there, or one was killed; then delete it", dir)
	} else if err != nil {
		return systemf("%w", err)
	}
	defer os.RemoveAll(dir)
	part := filepath.Join(dir, filepath.Base(file))
	f, err := os.OpenFile(part, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return systemf("%w", err)
	}
	defer f.Close()
	path, err := filepath.Abs(part)
	if err == nil {
		err = write(f, path)
	}
	if err != nil {
		return err
	}
	return publish(f, part, file)
}

// fileSink is a new file to pour into.
type fileSink struct{ *os.File }

func (fileSink) ZeroAt(int64, int64) error { return nil }

// sparse copies a disk to a new file that has holes where the disk has them.
func (s *shell) sparse(ctx context.Context, d *client.Disk, f *os.File) error {
	size := int64(d.Size())
	if err := f.Truncate(size); err != nil {
		return systemf("%w", err)
	}
	bar := s.dataProgress("exporting", nil)
	defer bar.end()
	return copyData(ctx, vdi.NewStream(ctx, d), size, fileSink{f}, func(done int64) { bar.set(done, size) })
}

// copyData copies the first size bytes of a disk to what reads as zeros already.
func copyData(ctx context.Context, from *vdi.Stream, size int64, to sink, report func(done int64)) error {
	crew := newCrew(ctx)
	done := int64(0) // all chunks before are on their way
	err := from.EachData(func(off, n int64) error {
		end := min(off+n, size) // it may have grown
		for done = max(done, off-off%chunkBytes); done < end && crew.ctx.Err() == nil; {
			at, buf := done, make([]byte, min(chunkBytes, size-done))
			crew.do(func() error {
				if _, err := from.ReadAt(buf, at); err != nil {
					return err
				}
				return put(to, buf, uint64(at))
			})
			done += int64(len(buf))
			report(done)
		}
		return context.Cause(crew.ctx)
	})
	if failed := crew.wait(); failed != nil {
		return failed
	}
	return err
}

// convert has qemu-img copy a VDI. What args lack is its source, which comes before the last one.
func (s *shell) convert(c *cli.Context, from string, args ...string) error {
	return s.withClient(c, func(ctx context.Context, cl *client.Client, _ proposer) error {
		name, snap := vdi.SplitName(from)
		v, _, err := cl.Lookup(ctx, name, snap)
		if err != nil {
			return err
		}
		keys, err := unlock(c, cl, name, snap)
		if err != nil {
			return err
		}
		uri, stop, err := image.Serve(ctx, vdi.NewBackend(cl, vdi.BackendOptions{Only: from, ReadOnly: true, Keys: keys}))
		if err != nil {
			return err
		}
		bar := s.dataProgress("exporting", nil)
		defer bar.end()
		last := len(args) - 1
		args = append(args[:last:last], uri, args[last])
		err = image.Convert(ctx, func(percent float64) { bar.set(int64(percent/100*float64(v.Size)), int64(v.Size)) }, args...)
		return errors.Join(err, stop())
	})
}

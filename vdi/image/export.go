package image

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

	"github.com/sheepdog-go/sheepdog/internal/durable"
)

// SystemError is a failure of this machine, such as a directory that cannot be written.
type SystemError struct{ Err error }

func (e *SystemError) Error() string { return e.Err.Error() }
func (e *SystemError) Unwrap() error { return e.Err }

// ToFile writes the disk to a new image file. format and compression come from OutputOf. The file
// gets its name when it is complete and durable.
func (s *Source) ToFile(ctx context.Context, file, format, compression string, report Report) error {
	if _, err := os.Lstat(file); err == nil {
		return fs.ErrExist
	}
	dir, err := filepath.Abs(file + ".part") // a directory, because some formats hold the file's name
	if err == nil {
		err = os.Mkdir(dir, 0o700)
	}
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s.part is in the way: name another file, or delete it if no other export is running, which loses only that unfinished export", file)
	} else if err != nil {
		return &SystemError{err}
	}
	defer os.RemoveAll(dir)
	f, err := os.OpenFile(filepath.Join(dir, filepath.Base(file)), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return &SystemError{err}
	}
	defer f.Close()
	if err := s.fillFile(ctx, f, format, compression, report); err != nil {
		return err
	}
	if err = cmp.Or(f.Sync(), f.Close()); err == nil {
		err = durable.RenameNew(f.Name(), file)
	}
	if err != nil {
		return &SystemError{err}
	}
	return nil
}

func (s *Source) fillFile(ctx context.Context, f *os.File, format, compression string, report Report) error {
	switch {
	case format == Raw && compression == "":
		if err := f.Truncate(int64(s.Size)); err != nil {
			return &SystemError{err}
		}
		return s.copyData(ctx, f, report.as("exporting"))
	case format == Raw:
		return Compress(ctx, f, compression, func(w io.Writer) error { return s.WriteRange(ctx, w, 0, s.Size, report.as("exporting")) })
	case compression == "":
		return s.convert(ctx, f.Name(), OutputOptions(format), report)
	}
	dir, name := filepath.Split(f.Name())
	plain := dir + cmp.Or(strings.TrimSuffix(name, filepath.Ext(name)), "image")
	if err := s.convert(ctx, plain, OutputOptions(format), report); err != nil {
		return err
	}
	return CompressFile(ctx, f, compression, plain, func(done, size uint64) { report("compressing", done, size) })
}

// ToServer overwrites an export of an NBD server. qemu-img ignores the result of its last flush,
// and a server may end with its first connection, so each write has to be durable by itself.
func (s *Source) ToServer(ctx context.Context, uri string, report Report) error {
	return s.convert(ctx, uri, []string{"-n", "-t", "writethrough", "-W", "-m", "16", "-O", Raw}, report)
}

// ToDevice overwrites the beginning of a block device, holes included.
func (s *Source) ToDevice(ctx context.Context, device string, report Report) error {
	f, err := os.OpenFile(device, os.O_WRONLY|os.O_EXCL, 0) // refused while it is mounted
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("%w: it is mounted, or in use by LVM or RAID; `lsblk` shows that", err)
	} else if err != nil {
		return err
	}
	defer f.Close()
	if qemuWrites(f) {
		return errors.New("a running QEMU writes the device: stop its guest first")
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if uint64(size) < s.Size {
		return fmt.Errorf("the device has %d bytes, and the VDI has %d: %w", size, s.Size, syscall.ENOSPC)
	}
	if err := s.WriteRange(ctx, io.NewOffsetWriter(f, 0), 0, s.Size, report.as("exporting")); err != nil {
		return err
	}
	return f.Sync()
}

// convert has qemu-img copy the disk to a target.
func (s *Source) convert(ctx context.Context, target string, options []string, report Report) error {
	uri, stop, err := Serve(ctx, s.Backend())
	if err != nil {
		return err
	}
	err = Convert(ctx, report.percent("exporting", s.Size), append(options, "-f", Raw, uri, target)...)
	return errors.Join(err, stop())
}

// as reports under another name of the phase.
func (r Report) as(phase string) Report {
	return func(_ string, done, total uint64) { r(phase, done, total) }
}

// percent takes the progress of qemu-img.
func (r Report) percent(phase string, size uint64) func(float64) {
	return func(percent float64) { r(phase, uint64(percent/100*float64(size)), size) }
}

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

	"golang.org/x/sys/unix"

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
		return s.copyData(ctx, blank{f}, report.as("exporting"))
	case format == Raw:
		return Compress(ctx, f, compression, func(w io.Writer) error { return s.WriteRange(ctx, w, 0, s.Size, report.as("exporting")) })
	case compression == "":
		return s.convert(ctx, f.Name(), outputOptions(format), report)
	}
	dir, name := filepath.Split(f.Name())
	plain := dir + cmp.Or(strings.TrimSuffix(name, filepath.Ext(name)), "image")
	if err := s.convert(ctx, plain, outputOptions(format), report); err != nil {
		return err
	}
	return compressFile(ctx, f, compression, plain, func(done, size uint64) { report("compressing", done, size) })
}

// ToServer overwrites the beginning of an NBD server's export, and flushes it.
func (s *Source) ToServer(ctx context.Context, uri string, report Report) error {
	c, err := dialNBD(ctx, uri)
	if errors.Is(err, errOldProtocol) { // qemu-img ignores the result of its last flush
		return s.convert(ctx, uri, []string{"-n", "-t", "writethrough", "-W", "-m", "16", "-O", Raw}, report)
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), errors.New(err.Error())) // a missing socket is not a missing VDI
	}
	defer c.close()
	defer context.AfterFunc(ctx, func() { c.conn.Close() })() // a write may be stuck in the socket
	switch {
	case c.flags&nbdReadOnly != 0:
		return errors.New("the export is read-only")
	case c.size < s.Size:
		return fmt.Errorf("the export is smaller than the VDI: it has %d bytes, and the VDI has %d", c.size, s.Size)
	}
	if err := s.copyData(ctx, serverSink{c, ctx}, report.as("exporting")); err != nil || c.flags&nbdCanFlush == 0 {
		return err
	}
	return c.do(ctx, &nbdRequest{command: nbdCmdFlush})
}

// ToDevice overwrites the beginning of a block device, holes included.
func (s *Source) ToDevice(ctx context.Context, device string, report Report) error {
	f, err := os.OpenFile(device, os.O_RDWR|os.O_EXCL, 0) // refused while it is mounted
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
	unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // another host may have written the device
	if err := s.copyData(ctx, deviceSink{f, ctx}, report.as("exporting")); err != nil {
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
	if err := errors.Join(err, stop()); err != nil {
		return err
	}
	return s.confirmed()
}

// as reports under another name of the phase.
func (r Report) as(phase string) Report {
	return func(_ string, done, total uint64) { r(phase, done, total) }
}

// percent takes the progress of qemu-img.
func (r Report) percent(phase string, size uint64) func(float64) {
	return func(percent float64) { r(phase, uint64(percent/100*float64(size)), size) }
}

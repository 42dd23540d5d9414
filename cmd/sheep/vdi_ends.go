package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

// This file has what import, export, read, write and backup share: the files, devices and pipes at
// their other end, and the advice about them.

// retyped is the running command with other arguments, as a shell takes it. It keeps the options,
// except those that are named.
func retyped(c *cli.Context, args []string, without ...string) string {
	var options []string
	for _, flag := range c.Command.Flags {
		switch name := flag.Names()[0]; {
		case !c.IsSet(name) || slices.Contains(without, name):
		case c.Value(name) == true:
			options = append(options, "--"+name)
		default:
			options = append(options, "--"+name+"="+backup.Quote(c.String(name)))
		}
	}
	if slices.ContainsFunc(args, func(arg string) bool { return arg != "-" && strings.HasPrefix(arg, "-") }) {
		options = append(options, "--")
	}
	words := append([]string{c.Command.HelpName}, options...)
	for _, arg := range args {
		words = append(words, backup.Quote(arg))
	}
	return strings.Join(words, " ")
}

// warn prints a warning, unless it is "".
func (s *shell) warn(text string) {
	if text != "" {
		fmt.Fprintf(s.err, "Warning: %s\n", text)
	}
}

// isStream reports whether a name such as /dev/stdin stands for the stream with this number.
func isStream(name, device string, fd int) bool {
	return name == device || name == fmt.Sprint("/dev/fd/", fd) || name == fmt.Sprint("/proc/self/fd/", fd)
}

// stored reports whether a stream is a regular file or a block device.
func stored(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && (info.Mode().IsRegular() || info.Mode().Type() == fs.ModeDevice)
}

// syncOutput makes the data on stdout durable, if that is a file or a device. A full share or a
// failing drive reports its error only then.
func (s *shell) syncOutput() error {
	if err := s.out.Flush(); err != nil {
		return systemf("write the output: %w", err)
	}
	if !stored(s.stdout) {
		return nil
	}
	if err := s.stdout.(*os.File).Sync(); !errors.Is(err, syscall.EINVAL) { // not every file system can
		return err
	}
	return nil
}

var (
	otherAddress = regexp.MustCompile(`^([a-z][a-z0-9+]*://|rbd:)`)
	webAddress   = regexp.MustCompile(`^(https?|ftps?)://`)
)

// explainSource says how to import from an address that was taken for the name of a file.
func explainSource(c *cli.Context, err error, from, name string) error {
	if path, ok := errors.AsType[*fs.PathError](err); !ok || path.Path != from || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	switch uri := image.URIOf(from); {
	case uri != "":
		return fmt.Errorf("%w; write an NBD address as a URI: `%s`", err, retyped(c, []string{uri, name}))
	case webAddress.MatchString(from):
		return fmt.Errorf("%w; sheep does not download, but reads a pipe: `curl -fL %s | %s`", err, backup.Quote(from),
			retyped(c, []string{"-", name}, nowFlag.Name, importBandwidthFlag.Name, sameDataFlag.Name))
	case otherAddress.MatchString(from):
		return fmt.Errorf("%w; sheep does not read such addresses: download the file, or serve the disk with `qemu-nbd -r -t -e 0` and import its nbd:// address", err)
	}
	return err
}

// checkNewFile refuses the name of a file that exists, or that is meant as an address or a device.
// piped is the command that writes the same to stdout.
func (s *shell) checkNewFile(file, piped string) error {
	if _, err := os.Lstat(file); err == nil {
		if info, err := os.Stat(file); err == nil && !info.Mode().IsRegular() && !info.IsDir() {
			return fmt.Errorf("%w; to write to a pipe or a device, use `%s >%s`", fs.ErrExist, piped, backup.Quote(file))
		}
		return fs.ErrExist
	}
	dir, _ := filepath.Abs(filepath.Dir(file))
	switch _, absent := os.Stat(dir); {
	case image.URIOf(file) != "" || absent != nil && otherAddress.MatchString(file):
		return systemf("it is an address, but not one that this command writes to: name a file, or pipe `%s` to another program", piped)
	case absent == nil && strings.HasPrefix(dir+"/", "/dev/") && !strings.HasPrefix(dir+"/", "/dev/shm/"):
		return &coded{exitMissing, fmt.Sprintf("there is no device %s, and a reboot would remove a file in /dev: `lsblk -p` lists the devices", file)}
	}
	return nil
}

// Errors of qemu-img and xz are only text.
var (
	driveFull    = regexp.MustCompile(`(?i)no space left on device|disk quota exceeded`)
	fileTooLarge = regexp.MustCompile(`(?i)file too large|file size limit exceeded`)
)

// explainTarget adds the way out to an error of writing a file. whenFull is that for a full drive.
func explainTarget(err error, file, piped, whenFull string) error {
	switch {
	case err == nil:
		return nil
	case fileTooLarge.MatchString(err.Error()):
		return fmt.Errorf("%w; `ulimit -f` or the file system limits the size of a file, as FAT32 does to 4 GiB: write pieces with `%s | split -b 2G - %s`, which cat joins again",
			err, piped, backup.Quote(absolute(file)+"."))
	case driveFull.MatchString(err.Error()):
		return fmt.Errorf("%w; %s", err, whenFull)
	}
	return err
}

// explainMoment adds the way out to the error of a copy that would not show one moment of a VDI.
func explainMoment(c *cli.Context, err error, name string) error {
	anyway := backup.Suggest("vdi read", []string{name}, "-f")
	switch {
	case errors.Is(err, image.ErrNoSnapshot):
		return accessOf(c).Direct(fmt.Errorf("%w; copy a snapshot that exists, or stop the writer; %s reads the VDI anyway, and may mix data of different times", err, anyway))
	case errors.Is(err, image.ErrWritten):
		return fmt.Errorf("%w; repeat the command, or copy a snapshot", err)
	}
	return err
}

package image

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

const (
	// layersMax bounds the wrappings around an image: vm.ova.gz may hold disk.vmdk.gz.
	layersMax  = 3
	chunkBytes = 1 << 20
)

// Options say how an image is read.
type Options struct {
	Format     string            // one of Formats; "": it is detected
	OtherFiles bool              // it may name other files, such as a backing file
	InPlace    bool              // refuse what would be unpacked, with ErrSequential
	Report     func(done uint64) // is told how many bytes were unpacked to a temporary file
	Alive      func()            // is called each second in which qemu-img works on a copy
	Force      bool              // accept an image whose disk may be wrong
	Warn       func(text string) // is told what Force has accepted
}

// Image is an opened image. Its disk is read from File or Stream if one is set, or else by copyTo.
type Image struct {
	Size   uint64    // of the disk; not known for a Stream
	File   *os.File  // a raw file, at its beginning
	Stream io.Reader // raw bytes

	o       Options
	format  string
	path    string     // what qemu-img opens
	passed  []*os.File // what it inherits for that
	files   []*os.File // to be closed
	closers []func()   // to be called, the last one first
	cancel  context.CancelFunc

	head []byte // of a Stream

	parts      []*os.File // the files that hold the image, whose changes count
	firstStamp string     // theirs when they were opened
}

// Open opens an image: a file, a named pipe, a block device, or a disk of an NBD server.
func Open(ctx context.Context, name string, o Options) (*Image, error) {
	inPlace := o
	inPlace.InPlace = true // nothing is unpacked, so it cannot take long
	im, err := flow.Bound(ctx, fill.OpenMax, func(ctx context.Context) (*Image, error) { return open(ctx, name, inPlace) })
	if o.InPlace || !errors.Is(err, ErrSequential) {
		return im, err
	}
	return open(ctx, name, o)
}

func open(ctx context.Context, name string, o Options) (*Image, error) {
	return opened(ctx, o, func(ctx context.Context, im *Image) (err error) {
		if Remote(name) {
			im.format, im.path = Raw, name
			return im.openExport(ctx)
		}
		if info, err := os.Stat(name); err == nil && sequential(info) && o.InPlace {
			return ErrSequential // before it is opened, which its writer would notice
		}
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		im.files = append(im.files, f)
		if err := im.watch(f); err != nil {
			return err
		}
		return im.openFile(ctx, f)
	})
}

// doubt refuses the image for the reasons why its disk may be wrong, unless it is forced. Reasons
// that are "" do not count.
func (im *Image) doubt(reasons ...string) error {
	reasons = slices.DeleteFunc(reasons, func(text string) bool { return text == "" })
	if len(reasons) > 0 && !im.o.Force {
		return fmt.Errorf("%s; or use -f to import it as it is", strings.Join(reasons, "; "))
	}
	for _, text := range reasons {
		if im.o.Warn != nil {
			im.o.Warn(text)
		}
	}
	return nil
}

// Read opens an image that can be read only once.
func Read(ctx context.Context, in io.Reader, o Options) (*Image, error) {
	return opened(ctx, o, func(ctx context.Context, im *Image) error {
		if f, ok := in.(*os.File); ok { // it may be redirected from a file
			if err := im.watch(f); err != nil {
				return err
			}
			if err := im.doubt(InUse(f)); err != nil {
				return err
			}
		}
		return im.unpack(ctx, pipeFrom(ctx, in, math.MaxInt64), "", 0)
	})
}

func opened(ctx context.Context, o Options, open func(context.Context, *Image) error) (*Image, error) {
	im := &Image{o: o}
	ctx, im.cancel = context.WithCancel(ctx)
	if err := open(ctx, im); err != nil {
		im.Close()
		return nil, err
	}
	return im, nil
}

// Close releases the image, and its temporary file with it.
func (im *Image) Close() {
	im.cancel()
	for _, f := range slices.Backward(im.closers) {
		f()
	}
	for _, f := range im.files {
		f.Close()
	}
}

// copyTo has qemu-img write the disk to an NBD export that reads as zeros.
func (im *Image) copyTo(ctx context.Context, uri string, report func(percent float64)) error {
	options := []string{"-n", "--target-is-zero", "-W", "-m", "16", "-O", Raw}
	if im.o.Alive != nil {
		ctx = flow.Gate(ctx, func(context.Context) error { im.o.Alive(); return nil })
	}
	return convert(ctx, report, im.passed, slices.Concat(options, input(im.format, im.path), []string{uri})...)
}

// detect is detect unless the format is given. A wrapping is then still removed. A raw disk can
// look like anything, so it loses only a compression that the file's name states too.
func (im *Image) detect(head []byte, name string) (string, error) {
	if im.o.Format == "" {
		return detect(head, name)
	}
	k := byContent(head)
	wrapped := k != nil && !k.isFormat() && k.refusal == ""
	namedSo := wrapped && k == byName(name) && decoders[k.name] != nil
	if wrapped && im.o.Format != Raw || namedSo {
		return k.name, nil
	}
	return im.o.Format, nil
}

func sequential(info os.FileInfo) bool { return info.Mode()&(os.ModeNamedPipe|os.ModeCharDevice) != 0 }

func (im *Image) openFile(ctx context.Context, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if sequential(info) {
		return im.unpack(ctx, pipeFrom(ctx, f, math.MaxInt64), f.Name(), 0)
	}
	head := make([]byte, headBytes)
	n, err := f.ReadAt(head, 0)
	if errors.Is(err, syscall.EIO) {
		err = im.unexamined(err)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if im.format, err = im.detect(head[:n], f.Name()); err != nil {
		return err
	}
	if !slices.Contains(Formats, im.format) {
		return im.unpack(ctx, boundFile{ctx, f}, f.Name(), 0)
	}
	if im.path, err = pathOf(f); err != nil {
		return err
	}
	return im.examine(ctx, f)
}

var ownDescriptor = regexp.MustCompile(`^/(dev/stdin|(dev|proc/self)/fd/\d+)$`)

// pathOf returns a path by which other programs can open a file. It is absolute, and therefore
// never taken for one of QEMU's protocols.
func pathOf(f *os.File) (string, error) {
	path, err := filepath.Abs(f.Name())
	if err != nil || !ownDescriptor.MatchString(path) {
		return path, err
	}
	if path, err = filepath.EvalSymlinks(path); err != nil { // the file has no name any more
		return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd()), nil
	}
	return path, nil
}

// examine checks a file that holds the image itself, and measures its disk.
func (im *Image) examine(ctx context.Context, f *os.File) error {
	size, err := f.Seek(0, io.SeekEnd) // also of a block device
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return err
	}
	guessedRaw := im.format == Raw && im.o.Format == "" && !namedRaw(f.Name())
	if guessedRaw && fixedVHD(f, size) {
		im.format = "vhd"
	}
	if im.format == Raw {
		im.File, im.Size = f, uint64(size)
		return im.doubt(InUse(f), Shortfall(headOf(f), im.Size))
	}
	names, err := namesFiles(f, im.format)
	if err != nil {
		return err
	}
	if err := checkComplete(f, size, im.format); err != nil {
		return err
	}
	if err := im.doubt(markedCorrupt(f, im.format), internalSnapshots(f, im.format)); err != nil {
		return err
	}
	if names && !im.o.OtherFiles {
		return errors.New("the image names other files, whose bytes would be read too: --other-files allows it, if you trust the image's source")
	}
	if im.Size, err = Size(ctx, im.format, im.path, im.passed...); err != nil {
		return cmp.Or(context.Cause(ctx), obstacle(f, size, im.format), im.explain(err))
	}
	if err := checkSize(f, size, im.format, im.Size); err != nil || !names {
		return err
	}
	return im.openParts(ctx, f)
}

// explain adds the way out to an error of qemu-img.
func (im *Image) explain(err error) error {
	switch missing := strings.Contains(err.Error(), "No such file or directory"); {
	case strings.Contains(err.Error(), `"write" lock`):
		return fmt.Errorf("a running QEMU writes the image: stop its guest, or import a snapshot (%w)", err)
	case missing && im.passed != nil:
		return fmt.Errorf("a part of the image is missing: an image from a pipe or an archive has no files beside it, so unpack it beside its parts, and import that file (%w)", err)
	case missing:
		return fmt.Errorf("a part of the image is missing: copy it to the place that the image names (%w)", err)
	}
	return err
}

// unpack removes the wrappings of a stream. A raw disk stays a stream. Other images go to a
// temporary file, because qemu-img reads no pipes.
func (im *Image) unpack(ctx context.Context, in io.Reader, name string, layers int) error {
	if im.o.InPlace {
		return ErrSequential
	}
	r := bufio.NewReaderSize(in, chunkBytes)
	head, err := r.Peek(tableHeadBytes)
	if err != nil && err != io.EOF {
		return err
	}
	im.head = bytes.Clone(head)
	if im.format, err = im.detect(head[:min(len(head), headBytes)], name); err != nil {
		return err
	}
	switch {
	case im.format == Raw && im.o.Format == "" && !namedRaw(name):
		im.Stream = &footerless{in: r}
		return nil
	case im.format == Raw:
		im.Stream = r
		return nil
	case slices.Contains(Formats, im.format):
		return im.spool(ctx, r)
	case layers == layersMax:
		return fmt.Errorf("it is packed more than %d times: %s", layersMax, unpackFirst)
	case im.format == "tar":
		return im.untar(ctx, r, layers+1)
	}
	layer := strict{layer: im.format}
	if layer.in, err = decoders[im.format](ctx, r); err != nil {
		return layer.explain(err)
	}
	return im.unpack(ctx, layer, unwrapped(name), layers+1)
}

// spool copies an image to a sparse temporary file. That has no name, so a killed import leaves
// nothing behind.
func (im *Image) spool(ctx context.Context, in io.Reader) error {
	dir := cmp.Or(os.Getenv("TMPDIR"), "/var/tmp") // /tmp is often in memory
	f, err := os.CreateTemp(dir, "sheep-import-")
	if err != nil {
		return fmt.Errorf("make a temporary file: %v; TMPDIR names another directory", err)
	}
	im.files, im.passed, im.path, im.Stream = append(im.files, f), []*os.File{f}, "/dev/fd/3", nil
	if err := os.Remove(f.Name()); err != nil {
		return err
	}
	size := int64(0)
	err = eachChunk(ctx, in, func(chunk []byte, off int64) error {
		if size = off + int64(len(chunk)); im.o.Report != nil {
			im.o.Report(uint64(size))
		}
		if bytes.Equal(chunk, zeroChunk[:len(chunk)]) {
			return nil
		}
		if _, err := f.WriteAt(chunk, off); err != nil {
			return fmt.Errorf("unpack it in %s: %w; TMPDIR names another directory", dir, err)
		}
		return nil
	})
	if err == nil {
		err = f.Truncate(size)
	}
	if err != nil {
		return err
	}
	return im.examine(ctx, f)
}

// eachChunk reads to the end, or until ctx ends.
func eachChunk(ctx context.Context, in io.Reader, f func(chunk []byte, off int64) error) error {
	buf := make([]byte, chunkBytes)
	for off := int64(0); ctx.Err() == nil; {
		n, err := io.ReadFull(in, buf)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		if failed := f(buf[:n], off); failed != nil || err != nil {
			return failed
		}
		off += int64(n)
	}
	return context.Cause(ctx)
}

package image

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

const (
	socketPoll   = 10 * time.Millisecond
	cacheSeconds = 5
)

// ErrSequential refuses an image that cannot be read at random.
var ErrSequential = errors.New("a pipe or a packed image cannot be read at random: unpack it to a file first, or import it without --now")

// Source prepares an image that was opened with InPlace for a fill. It is valid until Close.
func (im *Image) Source(ctx context.Context) (*fill.Source, error) {
	if im.Size == 0 {
		return nil, errors.New("the image is empty")
	}
	if _, err := state.RoundSize(im.Size); err != nil {
		return nil, err
	}
	name := im.path
	if u, err := url.Parse(im.path); Remote(im.path) && err == nil && u.User != nil {
		u.User = nil
		name = u.String()
	}
	data, err := flow.Bound(ctx, fill.OpenMax, im.allocated)
	if err != nil {
		return nil, fmt.Errorf("find the data of %s: %w", name, err)
	}
	src, close, err := fill.OpenDisk(ctx, name, data, im.openDisk)
	if err != nil {
		return nil, err
	}
	im.closers = append(im.closers, close)
	return src, im.checkStamp() // otherwise data may lie in what was a hole
}

// openDisk opens the image once more, by its name.
func (im *Image) openDisk(ctx context.Context) (fill.Disk, error) {
	again := &Image{Size: im.Size, format: Raw, path: im.path, cancel: func() {}}
	if !Remote(im.path) {
		var err error
		quiet := im.o
		quiet.Force, quiet.Warn = true, nil // it was accepted, and a change since then is noticed
		if again, err = Open(ctx, im.path, quiet); err != nil {
			return fill.Disk{}, err
		}
	}
	d, err := again.disk(ctx)
	if err != nil {
		again.Close()
	}
	d.Close = again.Close
	return d, err
}

func addBytes(r *state.Ranges, first, end uint64) {
	r.Add(first/client.ObjectSize, (end+client.ObjectSize-1)/client.ObjectSize)
}

// allocated returns the objects that may hold something other than zeros.
func (im *Image) allocated(ctx context.Context) (data state.Ranges, err error) {
	if im.File == nil {
		return im.mapped(ctx)
	}
	for at := int64(0); uint64(at) < im.Size && ctx.Err() == nil; {
		first, err := im.File.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break
		}
		end, failed := im.File.Seek(first, unix.SEEK_HOLE)
		if err != nil || failed != nil || end <= at { // a device does not tell
			first, end = at, int64(im.Size)
		}
		addBytes(&data, min(uint64(first), im.Size), min(uint64(end), im.Size))
		at = (end + client.ObjectSize - 1) &^ (client.ObjectSize - 1)
	}
	return data, context.Cause(ctx)
}

// mapped is allocated by qemu-img.
func (im *Image) mapped(ctx context.Context) (data state.Ranges, err error) {
	var out bytes.Buffer
	if err := run(ctx, &out, nil, append([]string{"map", "--output=json"}, input(im.format, im.path)...)...); err != nil {
		return nil, err
	}
	var extents []struct {
		Start, Length uint64
		Zero          bool
	}
	if err := json.Unmarshal(out.Bytes(), &extents); err != nil {
		return nil, fmt.Errorf("qemu-img map: %w", err)
	}
	at := uint64(0)
	for _, e := range extents {
		if e.Start != at {
			break
		}
		if at += e.Length; !e.Zero {
			addBytes(&data, e.Start, min(at, im.Size))
		}
	}
	if at < im.Size {
		return nil, fmt.Errorf("qemu-img map describes only %d of %d bytes", at, im.Size)
	}
	return data, nil
}

// disk reads a raw file directly, and everything else over NBD. It is valid until im.Close.
func (im *Image) disk(ctx context.Context) (d fill.Disk, err error) {
	d = fill.Disk{Size: im.Size, Stamp: im.stamp}
	if im.File != nil {
		d.ReadAt = im.fileReader()
		return d, nil
	}
	uri := im.path
	if !Remote(uri) {
		if uri, err = im.export(ctx); err != nil {
			return d, err
		}
	}
	c, err := dialNBD(ctx, uri)
	if err != nil {
		return d, err
	}
	im.closers = append(im.closers, c.close)
	d.Size, d.ReadAt = (c.size+state.SectorSize-1)&^(state.SectorSize-1), c.readAt // as qemu-img rounds it
	return d, nil
}

// fileReader reads im.File. Another host may write to a device behind this one's cache, so the
// cache of a device is dropped every few seconds.
func (im *Image) fileReader() func(ctx context.Context, p []byte, off uint64) error {
	var dropped atomic.Int64 // the period of the last time
	return func(ctx context.Context, p []byte, off uint64) error {
		if now := time.Now().Unix() / cacheSeconds; im.firstStamp == "" && dropped.Swap(now) != now {
			unix.Fadvise(int(im.File.Fd()), 0, 0, unix.FADV_DONTNEED)
		}
		_, err := io.ReadFull(flow.Reader(ctx, io.NewSectionReader(im.File, int64(off), int64(len(p)))), p)
		return err
	}
}

// export has qemu-nbd serve the image until Close, or until this process dies.
func (im *Image) export(ctx context.Context) (uri string, err error) {
	dir, err := socketDir()
	if err != nil {
		return "", err
	}
	im.closers = append(im.closers, func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "nbd")
	cmd := exec.Command("qemu-nbd", append([]string{"--read-only", "--persistent", "--socket", socket}, input(im.format, im.path)...)...)
	var said bytes.Buffer
	cmd.Stderr, cmd.SysProcAttr = &said, &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	ended := make(chan struct{})
	if err := startPinned(cmd, ended); err != nil {
		return "", err
	}
	im.closers = append(im.closers, func() { cmd.Process.Signal(syscall.SIGTERM); <-ended })
	for {
		select {
		case <-ended:
			return "", fmt.Errorf("qemu-nbd has ended: %s", strings.TrimSpace(said.String()))
		default:
		}
		if listens(socket) {
			return socketURI(socket, ""), nil
		}
		if err := wait.Sleep(ctx, socketPoll); err != nil {
			return "", err
		}
	}
}

// startPinned starts a program, and closes ended when it has ended. The kernel sends Pdeathsig when
// the starting thread ends, so that thread is kept until then.
func startPinned(cmd *exec.Cmd, ended chan<- struct{}) error {
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer close(ended)
		err := cmd.Start()
		if started <- err; err == nil {
			cmd.Wait()
		}
	}()
	return <-started
}

func listens(socket string) bool {
	conn, err := net.Dial("unix", socket)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

package image

import (
	"bytes"
	"context"
	"crypto/sha256"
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
	// An image's identity has a digest of so many samples (F4).
	samples     = 16
	sampleBytes = 64 << 10
	socketPoll  = 10 * time.Millisecond
)

// ErrSequential refuses an image that cannot be read at random.
var ErrSequential = errors.New("a pipe or a packed image cannot be read at random: unpack it to a file first, or import it without --now")

// readAt fills p with the disk's bytes from an offset.
type readAt func(ctx context.Context, p []byte, off uint64) error

// Source prepares an image that was opened with InPlace for a fill. It is valid until Close.
func (im *Image) Source(ctx context.Context) (*fill.Source, error) {
	if im.Size == 0 {
		return nil, errors.New("the image is empty")
	}
	if _, err := state.RoundSize(im.Size); err != nil {
		return nil, err
	}
	src := &fill.Source{Name: im.path}
	if u, err := url.Parse(im.path); Remote(im.path) && err == nil && u.User != nil {
		u.User = nil
		src.Name = u.String()
	}
	stamp, err := im.stamp()
	if err == nil {
		src.Data, err = im.allocated(ctx)
	}
	if err != nil {
		return nil, err
	}
	read, server, err := im.reader(ctx)
	if err != nil {
		return nil, err
	}
	digest, err := im.digest(ctx, read)
	src.Identity = fmt.Sprintf("%d/%s/%x", im.Size, stamp, digest)
	var compared atomic.Uint64 // the connection whose server has the same digest
	compared.Store(server.connections())
	src.Read = func(ctx context.Context, object uint32) ([]byte, error) {
		data, begin := make([]byte, client.ObjectSize), uint64(object)*client.ObjectSize
		if err := read(ctx, data[:min(im.Size-min(im.Size, begin), client.ObjectSize)], begin); err != nil {
			return nil, fmt.Errorf("read %s: %w", src.Name, err)
		}
		if n := server.connections(); n != compared.Load() {
			if now, err := im.digest(ctx, read); err != nil {
				return nil, fmt.Errorf("read %s: %w", src.Name, err)
			} else if !bytes.Equal(now, digest) {
				return nil, fmt.Errorf("%w: %s serves other data than before", fill.ErrChanged, src.Name)
			}
			compared.Store(n)
		}
		now, err := im.stamp()
		if err == nil && now != stamp {
			err = fmt.Errorf("%w: %s was modified", fill.ErrChanged, src.Name)
		}
		return data, err
	}
	return src, err
}

// stamp is the time at which a regular file was modified, in seconds and their fraction.
func (im *Image) stamp() (string, error) {
	if len(im.files) == 0 {
		return "", nil
	}
	info, err := im.files[0].Stat()
	if err != nil || !info.Mode().IsRegular() {
		return "", err
	}
	return fmt.Sprintf("%d.%09d", info.ModTime().Unix(), info.ModTime().Nanosecond()), nil
}

// digest hashes samples at fixed places. The second lies where most disks have the superblock of
// their first file system, which changes whenever a guest runs.
func (im *Image) digest(ctx context.Context, read readAt) ([]byte, error) {
	sum := sha256.New()
	for i := range uint64(samples) {
		off := im.Size / samples * i &^ (sampleBytes - 1)
		if i == 1 {
			off = min(off, 1<<20)
		}
		sample := make([]byte, min(sampleBytes, im.Size-off))
		if err := read(ctx, sample, off); err != nil {
			return nil, err
		}
		sum.Write(sample)
	}
	return sum.Sum(nil)[:16], nil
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

// reader reads a raw file directly, and everything else over NBD.
func (im *Image) reader(ctx context.Context) (_ readAt, _ *nbdClient, err error) {
	if im.File != nil {
		return func(ctx context.Context, p []byte, off uint64) error {
			_, err := io.ReadFull(flow.Reader(ctx, io.NewSectionReader(im.File, int64(off), int64(len(p)))), p)
			return err
		}, nil, nil
	}
	uri := im.path
	if !Remote(uri) {
		if uri, err = im.export(ctx); err != nil {
			return nil, nil, err
		}
	}
	c, err := newNBDClient(uri, im.Size)
	if err != nil {
		return nil, nil, err
	}
	im.closers = append(im.closers, c.close)
	return c.readAt, c, nil
}

// export has qemu-nbd serve the image until Close, or until this process dies.
func (im *Image) export(ctx context.Context) (uri string, err error) {
	dir, err := os.MkdirTemp("", "sheep-")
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
			return "nbd+unix:///?socket=" + url.QueryEscape(socket), nil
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

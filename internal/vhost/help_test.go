package vhost

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/vhost/vhosttest"
)

const (
	patience  = 20 * time.Second      // for what must happen
	moment    = 50 * time.Millisecond // for what must not
	diskBytes = partBytes + 64<<10
)

// testDisk is a Backend in memory. While manual is set, the test answers its requests.
type testDisk struct {
	peer atomic.Value // the last Peer

	size    atomic.Uint64
	manual  atomic.Bool
	refuse  atomic.Bool
	open    atomic.Int32
	pending chan *block.Request

	mu           sync.Mutex
	data         []byte
	predecessors []string
}

func (d *testDisk) Open(ctx context.Context, predecessor string) (Disk, error) {
	d.peer.Store(PeerFromContext(ctx))
	if d.refuse.Load() {
		return nil, errors.New("busy")
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.predecessors = append(d.predecessors, predecessor)
	d.open.Add(1)
	return d, nil
}

func (d *testDisk) NewDevice() block.Device { return d }
func (d *testDisk) Size() uint64            { return d.size.Load() }
func (d *testDisk) Signature() string       { return "the test's disk" }
func (d *testDisk) Close() error            { d.open.Add(-1); return nil }
func (d *testDisk) Push()                   {}

func (d *testDisk) Submit(r *block.Request) {
	if d.manual.Load() {
		d.pending <- r
	} else {
		d.do(r)
	}
}

func (d *testDisk) do(r *block.Request) {
	d.mu.Lock()
	switch part := d.data[r.Offset:][:r.Length]; r.Op {
	case block.Read:
		copy(r.Data, part)
	case block.Write:
		copy(part, r.Data)
	case block.Zero, block.Trim:
		clear(part)
	}
	d.mu.Unlock()
	r.From.Queue(nil).Flush()
}

// rig is a server with a guest of two queues.
type rig struct {
	*vhosttest.Guest
	t      testing.TB
	disk   *testDisk
	server *Server
	path   string
	q      *vhosttest.Queue // the first
}

func newRig(t testing.TB, cfg Config) *rig {
	dir, err := os.MkdirTemp("", "vhost") // a test's name may be too long for a socket
	must(t, err)
	r := &rig{t: t, path: filepath.Join(dir, "s"), disk: &testDisk{data: make([]byte, diskBytes+4096), pending: make(chan *block.Request, 1024)}}
	r.disk.size.Store(diskBytes)
	r.Guest = r.newGuest()
	r.q = r.Queues[0]
	r.listen(cfg)
	t.Cleanup(func() {
		r.Disconnect()
		r.disk.manual.Store(false)
		for len(r.disk.pending) > 0 {
			r.disk.do(<-r.disk.pending)
		}
		if !t.Failed() {
			r.shutdown()
		}
		os.RemoveAll(dir)
	})
	return r
}

// started returns a rig whose guest runs.
func started(t testing.TB) *rig {
	r := newRig(t, Config{Serial: "a name of more than twenty bytes"})
	r.start()
	return r
}

func (r *rig) newGuest() *vhosttest.Guest {
	g, err := vhosttest.NewGuest(2, 2*diskBytes)
	must(r.t, err)
	r.t.Cleanup(g.Close)
	return g
}

func (r *rig) listen(cfg Config) {
	os.Remove(r.path)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: r.path})
	must(r.t, err)
	l.SetUnlinkOnClose(false)
	r.server, err = NewServer(cfg, r.disk)
	must(r.t, err)
	go r.server.Serve(l)
}

func (r *rig) shutdown() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := r.server.Shutdown(ctx); err != nil || r.disk.open.Load() != 0 {
		r.t.Errorf("shut down: %v; the disk is open %d times", err, r.disk.open.Load())
	}
}

func (r *rig) start() {
	r.t.Helper()
	must(r.t, r.Connect(r.path))
	must(r.t, r.Start())
}

func (r *rig) call(kind proto.Kind, body []byte, fds ...int) {
	r.t.Helper()
	_, err := r.Call(kind, body, fds...)
	must(r.t, err)
}

func (r *rig) add(slot int, kind uint32, offset, buffer uint64, length uint32) {
	r.q.Add(slot, kind, offset, buffer, length)
	r.q.Kick()
}

// answered waits for the next answer, and checks it.
func (r *rig) answered(slot int, status uint8) vhosttest.Answer {
	r.t.Helper()
	a, err := r.q.Wait(patience)
	if err != nil || a.Slot != slot || a.Status != status {
		r.t.Fatalf("answer %+v, %v; want status %d in slot %d", a, err, status, slot)
	}
	return a
}

// do runs one request that must succeed.
func (r *rig) do(kind uint32, offset, buffer uint64, length uint32) vhosttest.Answer {
	r.t.Helper()
	r.add(0, kind, offset, buffer, length)
	return r.answered(0, proto.StatusOK)
}

// submitted waits for the next request at the disk.
func (r *rig) submitted() *block.Request {
	r.t.Helper()
	select {
	case req := <-r.disk.pending:
		return req
	case <-time.After(patience):
		r.t.Fatal("no request reached the disk")
		return nil
	}
}

// quiet checks that nothing reaches the disk or the guest for a moment.
func (r *rig) quiet() {
	r.t.Helper()
	if a, err := r.q.Wait(moment); err == nil || len(r.disk.pending) > 0 {
		r.t.Fatalf("answer %+v, %v, and %d requests at the disk; want none", a, err, len(r.disk.pending))
	}
}

// broken checks that the server stops the first queue, and still serves the second.
func (r *rig) broken() {
	r.t.Helper()
	if a, err := r.q.Wait(patience); err != vhosttest.ErrBroken {
		r.t.Fatalf("answer %+v, %v; want a stopped queue", a, err)
	}
	r.disk.manual.Store(false)
	r.q = r.Queues[1]
	r.do(proto.TypeFlush, 0, 0, 0)
}

// buffer returns guest memory that is filled with a byte.
func (r *rig) buffer(n int, fill byte) (uint64, []byte) {
	at := r.Alloc(n)
	b := r.Memory[at:][:n]
	for i := range b {
		b[i] = fill
	}
	return at, b
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

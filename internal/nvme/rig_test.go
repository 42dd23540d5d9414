package nvme_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/internal/nvme/nvmetest"
)

const (
	hostA    = "nqn.2026-01.test:a"
	hostB    = "nqn.2026-01.test:b"
	diskSize = 4 << 20
)

var (
	portals      = []string{"p0:4420", "p1:4420"}
	hostSecret   = nvme.Secret(fill(1, 32))
	targetSecret = nvme.Secret(fill(2, 48))
)

func fill(b byte, n int) []byte { return bytes.Repeat([]byte{b}, n) }

// rig is two portals of one disk, in virtual time. Portal 0 is the holder.
type rig struct {
	*testing.T
	net     *memnet.Net
	disk    *nvmetest.Disk
	servers []*nvme.Server

	mu      sync.Mutex
	held    []*block.Request
	refused []string
}

// run runs a test on a rig, and then checks that the servers have given everything back.
func run(t *testing.T, cfg nvme.Config, test func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, net: memnet.New(), disk: nvmetest.NewDisk(nvmetest.State{Size: diskSize, Hosts: []string{hostA, hostB}})}
		cfg.Refused = func(_ net.Addr, _, host string, _ error) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.refused = append(r.refused, host)
		}
		for i, addr := range portals {
			l, err := r.net.Host(fmt.Sprint("p", i)).Listen(addr)
			r.must(err)
			s := nvme.NewServer(r.disk.Portal(i), cfg)
			r.servers = append(r.servers, s)
			go s.Serve(l)
		}
		t.Cleanup(r.stop)
		test(r)
	})
}

func (r *rig) stop() {
	r.release()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for i, s := range r.servers {
		r.must(s.Shutdown(ctx))
		if stats := s.Stats(); stats != (nvme.Stats{}) {
			r.Errorf("portal %d after Shutdown: %+v", i, stats)
		}
	}
	if attachments, volumes := r.disk.Open(); attachments+volumes != 0 {
		r.Errorf("%d attachments and %d volumes are still open", attachments, volumes)
	}
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// settle lets all that needs no timer happen.
func settle() { time.Sleep(100 * time.Millisecond) }

func (r *rig) change(f func(*nvmetest.State)) {
	r.disk.Change(f)
	for _, s := range r.servers {
		s.Refresh()
	}
	settle()
}

func (r *rig) move(holder int) { r.change(func(s *nvmetest.State) { s.Holder = holder }) }

// hold keeps the requests that a function picks in the device, until release.
func (r *rig) hold(pick func(*block.Request) bool) {
	r.change(func(s *nvmetest.State) {
		s.Intercept = func(q *block.Request) {
			if !pick(q) {
				r.disk.Serve(q)
				return
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.held = append(r.held, q)
		}
	})
}

func all(*block.Request) bool { return true }

func (r *rig) holding() []*block.Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.held
}

func (r *rig) release() {
	r.change(func(s *nvmetest.State) { s.Intercept = nil })
	r.mu.Lock()
	held := r.held
	r.held = nil
	r.mu.Unlock()
	for _, q := range held {
		r.disk.Serve(q).Flush()
	}
	settle()
}

func (r *rig) config(host string) initiator.Config {
	return initiator.Config{Host: host, Subsystem: r.disk.NQN, Dial: func(_ context.Context, addr string) (net.Conn, error) {
		return r.net.Host("h").Dial(addr, time.Second)
	}}
}

func (r *rig) connect(cfg initiator.Config, portal int) *initiator.Controller {
	r.Helper()
	c, err := initiator.Connect(r.Context(), cfg, portals[portal])
	r.must(err)
	r.Cleanup(func() { c.Close() })
	settle()
	return c
}

func (r *rig) open(cfg initiator.Config) *initiator.Disk {
	d := initiator.Open(cfg, portals...)
	r.Cleanup(func() { d.Close() })
	settle()
	return d
}

// expect checks that a range of the disk is filled with one byte.
func (r *rig) expect(off, n int, b byte) {
	r.Helper()
	if got := r.disk.Bytes(off, n); !bytes.Equal(got, fill(b, n)) {
		r.Fatalf("the disk has %x... at %d+%d, want all %#x", got[:4], off, n, b)
	}
}

// start runs f beside the test, and settles.
func start(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	settle()
	return done
}

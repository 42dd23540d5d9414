package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	tendInterval = 250 * time.Millisecond
	retryPause   = 100 * time.Millisecond
	askTimeout   = 5 * time.Second // of one question to the leader
)

// Config is what a Server stands on. All fields but BytesMax are needed.
type Config struct {
	// Propose and Latest are as in client.Config.
	Propose func(context.Context, *state.Command) (state.Result, error)
	Latest  func(context.Context) (uint64, error)
	// Formatted says whether the node belongs to a cluster. If so, requests wait for Start.
	Formatted func() bool
	// Admit returns the reason why a connection is not served, or nil.
	Admit func(net.Conn) error
	// BytesMax bounds the requests under way; 0: 256 MiB. Those of one connection always fit.
	BytesMax int64

	FS       vfs.FS
	LockFile string // its path in FS
	Logger   *slog.Logger
}

// Server serves the disks of one node's cluster client.
type Server struct {
	cfg     Config
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup

	memory  *semaphore.Weighted
	starved atomic.Int32 // requests that wait for memory
	logged  atomic.Int64 // Unix second of the last complaint

	ready   chan struct{} // closed when the next four are set
	c       *client.Client
	admin   staging.Cluster // proposes commands and takes snapshots
	locks   *locks
	handles *handles

	list      atomic.Pointer[listing]
	announced announcements
}

// New makes a server. Clients may connect before their node has joined its cluster, so the cluster
// client comes later, with Start.
func New(cfg Config) *Server {
	memory := min(max(cmp.Or(cfg.BytesMax, bytesMax), connBytesMax), bytesMax)
	s := &Server{cfg: cfg, memory: semaphore.NewWeighted(memory), ready: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Start begins to answer. b serves the NBD clients of c; they take turns with ours.
func (s *Server) Start(c *client.Client, b *vdi.Backend) {
	s.c, s.admin = c, staging.On(c, s.cfg.Propose)
	s.locks, s.handles = loadLocks(s, b), &handles{s: s, open: map[handleKey]*handle{}}
	close(s.ready)
	s.running.Go(func() {
		for wait.Sleep(s.ctx, beat.Until(tendInterval)) == nil {
			s.locks.tend()
			s.handles.tend()
		}
	})
}

// Serve accepts connections in the background. Close closes the listener.
func (s *Server) Serve(l net.Listener) {
	s.running.Go(func() {
		<-s.ctx.Done()
		l.Close()
	})
	s.running.Go(func() {
		for {
			nc, err := l.Accept()
			switch {
			case err == nil:
				s.running.Go(func() { s.serve(nc) })
			case errors.Is(err, net.ErrClosed) || wait.Sleep(s.ctx, retryPause) != nil:
				return
			}
		}
	})
}

// Close ends all connections without a further answer: clients connect again and repeat their
// requests. Then it flushes and closes the locked disks, until ctx ends. The locks stay in their
// file.
func (s *Server) Close(ctx context.Context) {
	s.cancel()
	select {
	case <-s.ready:
		s.locks.suspend(ctx)
	default:
	}
}

// Wait waits for the goroutines of a closed server. Close the cluster client first: that ends the
// requests which wait for the cluster.
func (s *Server) Wait() { s.running.Wait() }

// latest waits for a map that is as new as the leader's.
func (s *Server) latest(ctx context.Context) (*state.Map, error) {
	for {
		ask, cancel := context.WithTimeout(ctx, askTimeout)
		index, err := s.cfg.Latest(ask)
		cancel()
		if err == nil {
			return s.c.WaitMap(ctx, index)
		}
		if wait.Sleep(ctx, retryPause) != nil {
			return nil, ctx.Err()
		}
	}
}

// do has a command agreed on, and returns the VDI that it concerns.
func (s *Server) do(ctx context.Context, cmd state.Command) (*state.VDI, error) {
	r, err := s.admin.Do(ctx, cmd)
	if err != nil {
		return nil, err
	}
	m, err := s.c.WaitMap(ctx, r.Index)
	if err != nil {
		return nil, err
	}
	v := m.VDI(r.Vid)
	if v == nil && cmd.DeleteVDI == nil {
		return nil, errDeleted
	}
	return v, nil
}

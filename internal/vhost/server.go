package vhost

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/cpu"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// Backend opens the disk of a Server, for one connection at a time.
type Backend interface {
	// Open opens the disk. If the guest was running before, predecessor is the Signature of the
	// Disk that served it last. A nil error promises that no request of that Disk can overwrite a
	// request of the new one (V4).
	Open(ctx context.Context, predecessor string) (Disk, error)
}

// Disk is an open disk.
type Disk interface {
	// NewDevice returns the device of one queue. A flush on any of them covers all.
	NewDevice() block.Device
	// Size is the current size in bytes.
	Size() uint64
	// Signature is a text of up to 1 KiB that the hypervisor keeps for the next Open.
	Signature() string
	// Close is called after the last request was answered.
	Close() error
}

// Config describes the device.
type Config struct {
	ReadOnly bool
	Serial   string       // the guest sees its first 20 bytes
	Logger   *slog.Logger // default: silent
	// Observe, if set, is told of each answered request. It must be fast.
	Observe func(op block.Op, length uint64, took time.Duration, failed bool)
}

// drainTimeout is how long Shutdown lets requests finish. The successor repeats the others.
const drainTimeout = 5 * time.Second

// Server serves a disk to one hypervisor at a time.
type Server struct {
	cfg     Config
	backend Backend
	turn    chan struct{} // full while a connection has the disk open

	closing  context.Context // ends when Shutdown begins
	shutdown context.CancelFunc
	cut      context.Context // ends when its time is over
	cutOff   context.CancelFunc
	starting sync.Mutex // orders additions to conns before the end of closing
	conns    sync.WaitGroup
}

// NewServer returns a server that is ready to Serve.
func NewServer(cfg Config, b Backend) (*Server, error) {
	if cpu.IsBigEndian {
		return nil, fmt.Errorf("vhost-user on a big-endian machine: %w", errors.ErrUnsupported)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{cfg: cfg, backend: b, turn: make(chan struct{}, 1)}
	s.closing, s.shutdown = context.WithCancel(context.Background())
	s.cut, s.cutOff = context.WithCancel(context.Background())
	return s, nil
}

// Serve accepts connections on a unix socket, and closes it. It returns nil after Shutdown.
func (s *Server) Serve(l net.Listener) error {
	defer l.Close()
	defer context.AfterFunc(s.closing, func() { l.Close() })()
	for {
		nc, err := l.Accept()
		switch {
		case err == nil:
			s.serveConn(nc.(*net.UnixConn))
		case s.closing.Err() != nil:
			return nil
		default:
			return fmt.Errorf("accept on %s: %w", l.Addr(), err)
		}
	}
}

func (s *Server) serveConn(nc *net.UnixConn) {
	s.starting.Lock()
	defer s.starting.Unlock()
	if s.closing.Err() != nil {
		nc.Close()
		return
	}
	s.conns.Go(newConn(s, nc).serve)
}

// Shutdown answers the requests that were taken, closes the disk, and disconnects. The guest's
// other requests wait for the next server. It may be called more than once.
func (s *Server) Shutdown(ctx context.Context) error {
	s.starting.Lock()
	s.shutdown()
	s.starting.Unlock()
	defer time.AfterFunc(drainTimeout, s.cutOff).Stop()
	defer s.cutOff()
	done := make(chan struct{})
	go func() {
		s.conns.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("requests are still pending: %w", context.Cause(ctx))
	}
}

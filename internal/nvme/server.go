package nvme

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// ErrServerClosed is what Serve returns after Shutdown.
var ErrServerClosed = errors.New("nvme: server closed")

var errCrowded = errors.New("too many connections")

// Server is an NVMe/TCP target.
type Server struct {
	cfg     Config
	backend Backend
	budget  *block.Budget
	running sync.WaitGroup // readers, and the controllers' turns

	mu         sync.Mutex
	closed     bool
	listeners  map[net.Listener]bool
	queues     map[*queue]bool
	strangers  list.List // of *queue, oldest first
	subsystems map[string]*subsystem
	nextID     int
	warned     time.Time // when a warning about a stranger was last logged
}

// NewServer returns a server of b's subsystems.
func NewServer(b Backend, cfg Config) *Server {
	cfg = cfg.withDefaults()
	return &Server{
		cfg: cfg, backend: b, budget: block.NewBudget(cfg.MaxBytes), nextID: rand.IntN(slotIDs),
		listeners: map[net.Listener]bool{}, queues: map[*queue]bool{}, subsystems: map[string]*subsystem{},
	}
}

// Serve accepts connections until Shutdown, or until l fails. It closes l.
func (s *Server) Serve(l net.Listener) error {
	defer l.Close()
	s.mu.Lock()
	s.listeners[l] = true
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.listeners, l)
	}()
	for !s.isClosed() {
		conn, err := l.Accept()
		var errno syscall.Errno
		switch {
		case err == nil:
			s.accept(conn)
		case s.isClosed():
		case errors.As(err, &errno) && (errno.Temporary() || errno == syscall.ENOBUFS || errno == syscall.ENOMEM):
			s.warn("cannot accept an NVMe connection", "err", err)
			time.Sleep(100 * time.Millisecond)
		default:
			return fmt.Errorf("accept NVMe connections on %s: %w", l.Addr(), err)
		}
	}
	return ErrServerClosed
}

func (s *Server) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

// accept starts a connection's reader. At a limit, the oldest stranger makes room, so that idle
// connections cannot keep hosts out.
func (s *Server) accept(conn net.Conn) {
	q := newQueue(s, conn)
	var evicted *queue
	s.mu.Lock()
	full := len(s.queues) >= s.cfg.MaxConns
	if (full || s.strangers.Len() >= strangersMax) && s.strangers.Len() > 0 {
		evicted, full = s.strangers.Front().Value.(*queue), false
		s.forgetLocked(evicted)
	}
	if s.closed || full {
		evicted = q
	} else {
		s.queues[q], q.stranger = true, s.strangers.PushBack(q)
		s.running.Go(q.serve)
	}
	s.mu.Unlock()
	if evicted != nil {
		evicted.close(errCrowded)
		s.warn("NVMe connection dropped", "from", evicted.conn.RemoteAddr(), "err", errCrowded)
	}
}

// trustLocked ends a connection's time as a stranger.
func (s *Server) trustLocked(q *queue) {
	if q.stranger != nil {
		s.strangers.Remove(q.stranger)
		q.stranger = nil
	}
}

func (s *Server) forgetLocked(q *queue) {
	s.trustLocked(q)
	delete(s.queues, q)
}

// warn logs at most one line a second, since strangers can cause any number.
func (s *Server) warn(msg string, args ...any) {
	s.mu.Lock()
	quiet := s.closed || time.Since(s.warned) < time.Second
	if !quiet {
		s.warned = time.Now()
	}
	s.mu.Unlock()
	if !quiet {
		s.cfg.Logger.Warn(msg, args...)
	}
}

// Refresh asks the Backend about each controller again. Hosts are notified of a new size or new
// paths, and controllers that are now refused end. The caller must hold no lock that the Backend
// needs.
func (s *Server) Refresh() {
	for _, c := range s.controllers() {
		c.refresh()
	}
}

// controllers returns those that are enabled and have not ended.
func (s *Server) controllers() []*controller {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []*controller
	for _, name := range slices.Sorted(maps.Keys(s.subsystems)) {
		all = append(all, s.subsystems[name].enabled...)
	}
	return all
}

// Controllers lists the controllers that are attached, by subsystem and age.
func (s *Server) Controllers() []Controller {
	var all []Controller
	for _, c := range s.controllers() {
		if !c.discovery {
			all = append(all, c.describe())
		}
	}
	return all
}

// Stats is a server's present load.
type Stats struct {
	Conns, Controllers int
	BytesHeld          int64 // of Config.MaxBytes
}

// Stats returns the present load.
func (s *Server) Stats() Stats {
	controllers := len(s.Controllers())
	s.mu.Lock()
	defer s.mu.Unlock()
	return Stats{len(s.queues), controllers, s.budget.Held()}
}

// Shutdown closes all listeners and connections, so that hosts fail over. It then waits until every
// Attachment is detached, or ctx ends. It may be called again.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	listeners, queues := slices.Collect(maps.Keys(s.listeners)), slices.Collect(maps.Keys(s.queues))
	s.mu.Unlock()
	for _, l := range listeners {
		l.Close()
	}
	for _, q := range queues {
		q.close(ErrServerClosed)
	}
	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("NVMe requests are still under way: %w", context.Cause(ctx))
	}
}

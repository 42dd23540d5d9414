package direct

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Export is the disk of one link.
type Export interface {
	nbd.Backend
	// Observe is nbd.Config.Observe.
	Observe(op nbd.Op, length uint64, took time.Duration, code uint32)
	// Allowed returns nil while the link's user has its right to the disk (DC4).
	Allowed() error
	// Leave says that the link is ending, and that its clients will continue elsewhere.
	Leave()
	// Close returns when the link's sessions have ended, or ctx has.
	Close(ctx context.Context)
}

// Server is a node's end of its links. Each link has two goroutines, besides those of its NBD
// server.
type Server struct {
	listener *net.UnixListener
	open     func(Offer) (Export, error)
	log      *slog.Logger

	closing  context.Context // ends when Shutdown begins
	shutdown context.CancelFunc
	cut      context.Context // ends when its time is over
	cutOff   context.CancelFunc
	running  sync.WaitGroup
}

// Listen accepts the links to the node with this UUID until Shutdown.
func Listen(node string, open func(Offer) (Export, error), log *slog.Logger) (*Server, error) {
	l, err := net.ListenUnix("unixpacket", address(node))
	if err != nil {
		return nil, err
	}
	s := &Server{listener: l, open: open, log: log}
	s.closing, s.shutdown = context.WithCancel(context.Background())
	s.cut, s.cutOff = context.WithCancel(context.Background())
	s.running.Go(s.accept)
	return s, nil
}

// Shutdown answers the requests that have begun, flushes, and ends all links (DC3). When ctx ends
// it stops waiting for that.
func (s *Server) Shutdown(ctx context.Context) {
	defer s.cutOff()
	defer context.AfterFunc(ctx, s.cutOff)()
	s.shutdown()
	s.listener.Close()
	s.running.Wait()
}

func (s *Server) accept() {
	for s.closing.Err() == nil {
		c, err := s.listener.AcceptUnix()
		if err != nil { // out of descriptors, most likely
			wait.Sleep(s.closing, beat.Rest)
			continue
		}
		if w, err := newWire(c); err == nil {
			s.running.Go(func() { s.serve(w) })
		}
	}
}

func (s *Server) serve(w *wire) {
	defer w.Close()
	offer, export, err := s.welcome(w)
	if err != nil {
		w.send(note{Refused: err.Error()}, nil)
		return
	}
	ctx, end := context.WithCancelCause(s.closing)
	l := &servedLink{wire: w, ctx: ctx, end: end}
	server, err := nbd.NewServer(nbd.Config{Logger: s.log, Observe: export.Observe, QuietDrain: true,
		HandshakeTimeout: max(offer.Handshake, 0), Closed: l.closed}, export)
	if err != nil {
		panic(err) // nothing in that configuration can be refused
	}
	go l.receive(server)
	for ctx.Err() == nil {
		if err := errors.Join(export.Allowed(), w.send(note{}, nil)); err != nil {
			end(err)
		}
		select {
		case <-beat.After(beat.Rest):
		case <-ctx.Done():
		}
	}
	s.log.Debug("a link of sheep-nbd --direct ended", "owner", offer.Owner, "reason", context.Cause(ctx))
	export.Leave()
	server.Shutdown(s.cut)
	w.Close()
	export.Close(s.cut)
}

func (s *Server) welcome(w *wire) (*Offer, Export, error) {
	n, err := w.await()
	switch {
	case err != nil:
		return nil, nil, err
	case n.Offer == nil || n.Offer.Version != version:
		return nil, nil, fmt.Errorf("this node knows only version %d of --direct: upgrade it", version)
	}
	w.SetReadDeadline(time.Time{})
	export, err := s.open(*n.Offer)
	return n.Offer, export, err
}

// servedLink is a link at the node.
type servedLink struct {
	*wire
	ctx   context.Context // ends when the link begins to
	end   context.CancelCauseFunc
	conns sync.Map // net.Conn → its number
}

func (l *servedLink) receive(server *nbd.Server) {
	for {
		n, passed, err := l.wire.receive()
		if err == nil && passed == nil {
			err = errors.New("a connection came without its descriptor: the node may have too many open files")
		}
		if err != nil {
			l.end(err)
			return
		}
		l.conns.Store(passed, n.Conn)
		server.ServeConn(passed)
	}
}

// closed has sheep-nbd close its duplicate. While the link ends, the end itself says that, so that
// the client does not come back here.
func (l *servedLink) closed(c net.Conn) {
	if number, _ := l.conns.LoadAndDelete(c); l.ctx.Err() == nil {
		if err := l.send(note{Conn: number.(uint64)}, nil); err != nil {
			l.end(err)
		}
	}
}

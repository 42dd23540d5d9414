package direct

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Export is the disk of one link.
type Export interface {
	nbd.Backend
	// Borrow is Open for a connection with a ticket: see [claim.Borrow].
	Borrow(ctx context.Context, name string, t claim.Ticket) (nbd.Device, claim.Receipt, error)
	// Observe is nbd.Config.Observe.
	Observe(op nbd.Op, length uint64, took time.Duration, code uint32)
	// Allowed returns nil while the link's user has its right to the disk (DC4).
	Allowed() error
	// Close returns when the link's sessions have ended, or ctx has.
	Close(ctx context.Context)
}

// Opener makes the Export of a link. ending reports that the link is ending, so that its clients
// will continue elsewhere. That is true before sheep-nbd's end of the link ends a connection (DC8).
type Opener func(o Offer, ending func() bool) (Export, error)

// Server is a node's end of its links. Each link has two goroutines, besides those of its NBD
// server.
type Server struct {
	listener *net.UnixListener
	open     Opener
	log      *slog.Logger

	closing  context.Context // ends when Shutdown begins
	shutdown context.CancelFunc
	cut      context.Context // ends when its time is over
	cutOff   context.CancelFunc
	running  sync.WaitGroup
}

// Listen accepts the links to the node with this UUID until Shutdown.
func Listen(node string, open Opener, log *slog.Logger) (*Server, error) {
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
	ctx, end := context.WithCancelCause(s.closing)
	defer end(nil)
	offer, export, err := s.welcome(w, func() bool { return ctx.Err() != nil || w.hungUp() })
	if err != nil {
		w.send(note{Refused: err.Error()}, nil)
		return
	}
	l := &servedLink{Export: export, wire: w, ctx: ctx, end: end}
	server, err := nbd.NewServer(nbd.Config{Logger: s.log, Observe: export.Observe, QuietDrain: true,
		HandshakeTimeout: max(offer.Handshake, 0), Closed: l.closed}, l)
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
	server.Shutdown(s.cut)
	w.Close()
	export.Close(s.cut)
}

func (s *Server) welcome(w *wire, ending func() bool) (*Offer, Export, error) {
	n, err := w.await()
	switch {
	case err != nil:
		return nil, nil, err
	case n.Offer == nil || n.Offer.Version != version:
		return nil, nil, fmt.Errorf("this node knows only version %d of --direct: install the same release for both programs", version)
	}
	w.SetReadDeadline(time.Time{})
	n.Offer.Unseen = w.unseen
	export, err := s.open(*n.Offer, ending)
	return n.Offer, export, err
}

// servedLink is a link at the node, and the backend of its NBD server.
type servedLink struct {
	Export
	wire  *wire
	ctx   context.Context // ends when the link begins to
	end   context.CancelCauseFunc
	conns sync.Map // net.Conn → *passedConn
	noted sync.Map // number of a connection → the channel on which its handshake waits
}

// passedConn is a connection at the node. Only its own goroutine uses it.
type passedConn struct {
	number uint64
	ticket claim.Ticket
	peer   nbd.Peer
}

func (l *servedLink) receive(server *nbd.Server) {
	for {
		n, passed, err := l.wire.receive()
		if err == nil && passed == nil && !n.Noted {
			err = errors.New("a connection came without its descriptor: the node may have too many open files")
		}
		if passed != nil && n.Ticket == nil {
			passed.Close()
			err = errors.New("a connection came without its ticket")
		}
		if err != nil {
			l.end(err)
			return
		}
		if passed != nil {
			l.conns.Store(passed, &passedConn{number: n.Conn, ticket: *n.Ticket})
			server.ServeConn(passed)
		} else if noted, ok := l.noted.LoadAndDelete(n.Conn); ok {
			close(noted.(chan struct{}))
		}
	}
}

// Open implements nbd.Backend. The client sends no request before sheep-nbd has recorded its claim.
// A client that has one already is never refused: sheep-nbd takes it back (DC6).
func (l *servedLink) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	peer, _ := nbd.PeerFromContext(ctx)
	entry, _ := l.conns.Load(peer.Conn())
	c := entry.(*passedConn)
	c.peer = peer
	var held atomic.Bool
	c.ticket.Changes = func(begins bool) bool {
		n := note{Wrote: c.number}
		if waited := held.Swap(!begins); !begins {
			n = note{Held: c.number}
		} else if waited && (l.ctx.Err() != nil || l.wire.hungUp()) {
			held.Store(true)
			return false // the writer has not left: it continues at sheep-nbd
		}
		if err := l.wire.send(n, nil); err != nil {
			l.end(err)
		}
		return true
	}
	d, receipt, err := l.Borrow(ctx, name, c.ticket)
	info := receipt.Info
	if err != nil {
		if c.ticket.Terms != nil {
			l.end(err)
		}
		return nil, info, err
	}
	noted := make(chan struct{})
	l.noted.Store(c.number, noted)
	receipt.Info.Contexts = nil // there may be more than a note holds
	if err := l.wire.send(note{Conn: c.number, Receipt: &receipt}, nil); err != nil {
		l.end(err)
	}
	select {
	case <-noted:
		return d, info, nil
	case <-l.ctx.Done():
		return nil, info, errors.Join(context.Cause(l.ctx), d.Close())
	}
}

// closed has sheep-nbd close its duplicate. While the link ends, the end itself says that, so that
// the client does not come back here.
func (l *servedLink) closed(nc net.Conn) {
	entry, _ := l.conns.LoadAndDelete(nc)
	if c := entry.(*passedConn); l.ctx.Err() == nil {
		if err := l.wire.send(note{Conn: c.number, Parted: c.peer.Parted(), Disc: c.peer.Disconnected()}, nil); err != nil {
			l.end(err)
		}
	}
}

package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Node is one incarnation of a node.
type Node struct {
	UUID string
	Inc  uint64
}

// Cluster is what a Router knows of the cluster. Its methods are called one at a time.
type Cluster interface {
	// Choose returns the node of this machine that may get connections now, or why there is none.
	// That is fs.ErrNotExist if the disk is missing.
	Choose() (Node, error)
	// Serves returns nil while a node may keep its connections.
	Serves(Node) error
	// Offer describes a new link to a node. ended is called when that link has ended.
	Offer(Node) (o Offer, ended func())
	// Lend hands the disk to the newest link, for a connection (DC6). After an error, the
	// connection must not be passed.
	Lend(net.Conn) (Loan, error)
}

// Loan is a [claim.Loan].
type Loan interface {
	Ticket() claim.Ticket
	Opened(claim.Receipt) error
	Changes(begins bool)
	End(parted bool) (recall bool)
	Recall()
}

const (
	// ReturnAfter is how long a node must be fit before it gets connections back (DC5).
	ReturnAfter = time.Minute

	lookInterval = 500 * time.Millisecond
	idleMax      = 10 * time.Second // of a link without connections
	moveMax      = 5 * time.Second  // for the connections here to end
)

// Router decides who serves each connection of a sheep-nbd. All are served on one side, since only
// one process can have the VDI's session.
//
//	        the node is fit                      it ends, is silent, or is out of service
//	idle ─────────────────────▶ at the node ───────────────────────────────────────────┐
//	 │ it is not                     ▲ the connections here have ended                 │
//	 └──▶ here ────────────────▶ returning                                             │
//	       ▲    fit for a minute                                                       │
//	       └───────────────────────────────────────────────────────────────────────────┘
type Router struct {
	cluster     Cluster
	returnAfter time.Duration
	log         *slog.Logger

	mu        sync.Mutex        // guards what follows; it is held for seconds while a connection is passed
	link      *link             // nil: there is none
	here      map[net.Conn]bool // connections that this process serves
	kept      map[net.Conn]bool // those of them whose clients do not reconnect
	chosen    Node
	notBefore time.Time // of the next link
	said      string    // the last reason that was logged
	hadLink   bool
	closed    bool
}

// link is a link at sheep-nbd.
type link struct {
	*wire
	node  Node
	ended func()
	conns map[uint64]duplicate
	count uint64
	used  time.Time
}

// duplicate is a passed connection. It is never read or written, and stays out of Go's poller,
// which each request would wake.
type duplicate struct {
	fd    int
	loan  Loan
	ended func(disconnected bool)
}

// NewRouter returns a Router. Run it.
func NewRouter(c Cluster, returnAfter time.Duration, log *slog.Logger) *Router {
	return &Router{cluster: c, returnAfter: returnAfter, log: log, here: map[net.Conn]bool{}, kept: map[net.Conn]bool{}}
}

// Pass gives a new connection to the node, and later calls ended, which must not block, with
// nbd.Peer.Disconnected. If it returns false, the caller serves the connection, and calls Closed
// after its end.
func (r *Router) Pass(c *net.UnixConn, ended func(disconnected bool)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.link == nil || len(r.link.conns) == 0 {
		r.choose()
	}
	if r.link == nil && len(r.here) == 0 {
		r.connect()
	}
	for end := time.Now().Add(moveMax); r.link != nil && len(r.here) > 0; {
		if time.Now().After(end) {
			r.cut(errors.New("earlier connections are still busy"))
		}
		r.mu.Unlock()
		time.Sleep(time.Millisecond)
		r.mu.Lock()
	}
	if r.link != nil {
		err := r.link.pass(c, r.cluster, ended)
		if err == nil {
			return true
		}
		r.cut(err)
	}
	r.here[c] = true
	return false
}

// keep notes a connection that the caller serves, and that must never be moved. The node's
// connections come here, and stay until it has ended (DC7).
func (r *Router) keep(c net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.here[c], r.kept[c] = true, true
	var why error
	if r.link != nil && len(r.link.conns) > 0 {
		why = errOtherClient
	}
	r.cut(why)
}

// Closed is nbd.Config.Closed of the server that gets the other connections.
func (r *Router) Closed(c net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.here, c)
	delete(r.kept, c)
}

// Run follows the node until ctx ends, and then closes the Router. server has the connections that
// were not passed.
func (r *Router) Run(ctx context.Context, server *nbd.Server) {
	defer r.Close()
	for last := uint64(0); wait.Sleep(ctx, lookInterval) == nil; {
		conns, requests := server.Sessions(), uint64(0)
		for _, c := range conns {
			requests += c.Stats().Requests
		}
		if r.look(requests > last) {
			for _, c := range conns {
				c.Peer().Reconnect()
			}
		}
		last = requests
	}
}

// look reports whether connections are to return to the node. They do only while they are busy.
func (r *Router) look(busy bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l := r.link; l != nil && len(l.conns) > 0 {
		if err := r.cluster.Serves(l.node); err != nil {
			r.cut(err)
		}
		return false
	}
	r.choose()
	switch {
	case r.link == nil && len(r.here) > 0 && len(r.kept) == 0 && busy:
		r.connect()
	case r.link != nil && time.Since(r.link.used) > idleMax:
		r.cut(nil)
	}
	return r.link != nil && len(r.here) > 0
}

// choose notes which node is fit. No connection is at a node.
func (r *Router) choose() {
	node, err := r.cluster.Choose()
	if err == nil && node != r.chosen && r.chosen != (Node{}) {
		err = errors.New("the node has restarted, or was out of service")
	}
	switch r.chosen = node; {
	case errors.Is(err, fs.ErrNotExist): // the disk may be recreated, and its guest need not wait
		r.cut(nil)
	case err != nil:
		r.cut(err)
	}
}

// connect makes a link to the chosen node, if it is time.
func (r *Router) connect() {
	if r.closed || r.chosen == (Node{}) || time.Now().Before(r.notBefore) {
		return
	}
	offer, ended := r.cluster.Offer(r.chosen)
	w, err := dial(r.chosen, offer)
	if err != nil {
		ended()
		r.cut(fmt.Errorf("%w; %w", err, errUnfitNode))
		return
	}
	r.hadLink = true
	r.link, r.said = &link{wire: w, node: r.chosen, ended: ended, conns: map[uint64]duplicate{}, used: time.Now()}, ""
	r.log.Info("the local node serves the clients")
	go r.follow(r.link)
}

func dial(node Node, offer Offer) (*wire, error) {
	c, err := net.DialUnix("unixpacket", nil, address(node.UUID))
	if err != nil {
		return nil, err
	}
	w, err := newWire(c)
	if err != nil {
		return nil, err
	}
	offer.Version = version
	var answer note
	if err = w.send(note{Offer: &offer}, nil); err == nil {
		answer, err = w.await()
	}
	if err == nil && answer.Refused != "" {
		err = fmt.Errorf("the node refused: %s", answer.Refused)
	}
	if err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// pass leaves c untouched if it fails.
func (l *link) pass(c *net.UnixConn, cluster Cluster, ended func(bool)) error {
	loan, err := cluster.Lend(c)
	if err != nil {
		return err
	}
	err = control(c, func(fd int) error {
		own, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return err
		}
		l.count++
		if err := l.send(note{Conn: l.count, Ticket: new(loan.Ticket())}, unix.UnixRights(own)); err != nil {
			unix.Close(own)
			return err
		}
		l.conns[l.count] = duplicate{own, loan, ended}
		return nil
	})
	if err != nil {
		loan.End(false)
		return err
	}
	c.Close()
	return nil
}

// drop ends a connection for the client and for the node, whether or not the node runs (DC1). Its
// loan has ended.
func (l *link) drop(number uint64, disconnected bool) {
	d := l.conns[number]
	delete(l.conns, number)
	unix.Shutdown(d.fd, unix.SHUT_RDWR)
	unix.Close(d.fd)
	l.used = time.Now()
	d.ended(disconnected)
}

// take handles a note of the node. After an error the link must end.
func (l *link) take(n note) error {
	if d, ok := l.conns[cmp.Or(n.Wrote, n.Held)]; ok {
		d.loan.Changes(n.Wrote != 0)
	}
	d, ok := l.conns[n.Conn]
	if !ok {
		return nil
	}
	if n.Receipt != nil {
		if err := d.loan.Opened(*n.Receipt); err != nil {
			return err
		}
		return l.send(note{Conn: n.Conn, Noted: true}, nil)
	}
	recall := d.loan.End(n.Parted)
	if l.drop(n.Conn, n.Disc); recall {
		return errors.New("the client that writes was disconnected, and others were not")
	}
	return nil
}

// errNodeLeft is part of every restart of a node, and so no reason for a warning.
var errNodeLeft = errors.New("the node has closed the link")

// follow reads a link's notes until it has ended.
func (r *Router) follow(l *link) {
	for err := error(nil); err == nil; {
		var n note
		n, err = l.await()
		r.mu.Lock()
		if err = cmp.Or(err, l.take(n)); err != nil && r.link == l {
			if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
				r.cut(errNodeLeft)
			} else {
				r.cut(fmt.Errorf("the link to the node has ended: %w", err))
			}
		}
		r.mu.Unlock()
	}
}

var (
	errOtherClient = errors.New("another client has come, which does not reconnect")
	errUnfitNode   = errors.New("the node must run as the same user")
)

// lasts is false for the reasons that a node's restart causes, after which the link returns.
func lasts(why error) bool {
	return why == errOtherClient || errors.Is(why, errUnfitNode) && !errors.Is(why, syscall.ECONNREFUSED)
}

// cut ends the link, if there is one. With a reason, the next one has to wait (DC5).
func (r *Router) cut(why error) {
	if why != nil {
		r.notBefore = time.Now().Add(r.returnAfter)
		switch {
		case why.Error() == r.said:
		case r.said == errNodeLeft.Error() && errors.Is(why, syscall.ECONNREFUSED): // it is not back yet
		case r.hadLink && !lasts(why):
			r.said = why.Error()
			go r.log.Info("sheep-nbd serves its clients itself", "reason", why)
		default:
			r.said = why.Error()
			go r.log.Warn("sheep-nbd serves its clients itself", "reason", why, "next", "nothing to do for clients that reconnect: they are only slower")
		}
	}
	l := r.link
	if l == nil {
		return
	}
	r.link = nil
	// The link ends first (DC8). A child that is being started may keep it open beyond Close.
	l.CloseWrite()
	l.Close()
	for number, d := range l.conns {
		d.loan.Recall()
		l.drop(number, false)
	}
	l.ended()
}

// CloseRead has the node take no more requests on its connections, and close them.
func (r *Router) CloseRead() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.link != nil {
		for _, d := range r.link.conns {
			unix.Shutdown(d.fd, unix.SHUT_RD)
		}
	}
}

// Close ends the node's connections, and passes no more. The node then flushes.
func (r *Router) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.cut(nil)
}

// Listener returns those connections of a unix socket that are not passed. stays chooses those that
// must never be, such as the connections of clients that do not reconnect.
func (r *Router) Listener(l net.Listener, stays func(net.Conn) bool) net.Listener {
	return &listener{l, r, stays}
}

type listener struct {
	net.Listener
	r     *Router
	stays func(net.Conn) bool
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		switch c, err := l.Listener.Accept(); {
		case err != nil:
			return nil, err
		case l.stays(c):
			l.r.keep(c)
			return c, nil
		case !l.r.Pass(c.(*net.UnixConn), func(bool) {}):
			return c, nil
		}
	}
}

// Plain returns all connections of a socket for clients that do not reconnect.
func (r *Router) Plain(l net.Listener) net.Listener {
	return r.Listener(l, func(net.Conn) bool { return true })
}

package nvme

import (
	"container/list"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

var (
	errSilent = errors.New("no keep-alive or handshake in time")
	errLeft   = errors.New("the host has closed a connection")
)

// queue is one connection: an admin queue, an I/O queue, or a stranger that is neither yet.
type queue struct {
	srv      *Server
	conn     net.Conn
	socket   *socket       // nil if conn is not a socket of the kernel
	timer    *time.Timer   // closes the connection: the handshake's limit, then the keep-alive
	stranger *list.Element // Server.mu guards it

	// The reader owns these. It sets terms, id, entries and c before others use them.
	in       *proto.Reader
	terms    proto.Terms
	id       uint16
	entries  uint32
	c        *controller // set by Connect
	admitted bool        // Connect and authentication have succeeded
	joined   bool        // the end of this connection ends c
	auth     authentication
	batch    batch
	now      time.Time // when the latest bytes arrived

	fetched atomic.Uint32 // commands so far

	mu      sync.Mutex
	settled sync.Cond // when a sender or the waiter for memory makes progress
	err     error     // why the connection is closed
	commands
	sender
}

func newQueue(s *Server, conn net.Conn) *queue {
	q := &queue{srv: s, conn: conn, socket: newSocket(conn), entries: queueEntries}
	q.settled.L, q.wake = &q.mu, make(chan struct{}, 1)
	q.in = proto.NewReader((*source)(q))
	return q
}

// source is a queue as the source of its Reader.
type source queue

// Read starts all gathered work before it waits for the host.
func (s *source) Read(p []byte) (n int, err error) {
	q := (*queue)(s)
	q.push()
	if q.socket != nil {
		n, err = q.socket.read(p)
	} else {
		n, err = q.conn.Read(p)
	}
	q.now = time.Now()
	return n, err
}

func (q *queue) push() {
	q.batch.push()
	q.Flush()
}

// serve is a connection's reader.
func (q *queue) serve() {
	q.timer = time.AfterFunc(handshakeTimeout, func() { q.close(errSilent) })
	err := q.read()
	q.batch.push()
	if errors.Is(err, io.EOF) {
		err = errLeft
	}
	if violation := (*proto.Violation)(nil); errors.As(err, &violation) {
		q.srv.warn("NVMe connection dropped", "from", q.conn.RemoteAddr(), "err", err)
		q.timer.Reset(time.Second)
		q.terminate(violation)
	}
	err = q.close(err)
	q.timer.Stop()
	if q.joined {
		q.c.end(err)
	}
	if q.joined && q.id == 0 {
		q.c.leave(err)
	}
	q.release()
	q.srv.mu.Lock()
	defer q.srv.mu.Unlock()
	q.srv.forgetLocked(q)
}

// close closes the connection, and returns the first reason that was given. The reader cleans up.
func (q *queue) close(why error) error {
	q.mu.Lock()
	first := q.err == nil
	if first {
		q.err = why
		q.settled.Broadcast()
		q.wakeLocked()
	}
	why = q.err
	q.mu.Unlock()
	if first {
		q.conn.Close()
	}
	return why
}

func (q *queue) read() error {
	if err := q.initialize(); err != nil {
		return err
	}
	for {
		if err := q.awaitRoom(); err != nil {
			return err
		}
		p, err := q.in.Next()
		switch {
		case err != nil:
		case p.Type == proto.Capsule:
			err = q.capsule(p)
		case p.Type == proto.H2CData:
			err = q.receive(p)
		default:
			err = &proto.Violation{Code: proto.BadSequence, What: "a PDU that a host may not send now"}
		}
		if err != nil {
			return err
		}
	}
}

// initialize answers the ICReq. The host chooses the digests.
func (q *queue) initialize() error {
	p, err := q.in.Next()
	if err != nil {
		return err
	}
	if p.Type != proto.ICReq {
		return &proto.Violation{Code: proto.BadSequence, What: "the first PDU is no ICReq"}
	}
	terms := proto.ParseTerms(p.Header)
	if terms.Version != 0 || terms.Align > 31 {
		return &proto.Violation{Code: proto.Unsupported, What: "an unknown version or alignment"}
	}
	q.terms, q.in.Terms = terms, terms
	terms.Align, terms.Limit = 0, TransferMax
	q.mu.Lock()
	defer q.mu.Unlock()
	q.next.heads = terms.Append(q.next.heads, proto.ICResp)
	return nil
}

// capsule handles one command.
func (q *queue) capsule(p proto.PDU) error {
	if p.DataLen > inCapsuleMax {
		return &proto.Violation{Code: proto.TooMuchData, What: "too much data in a capsule"}
	}
	cmd := proto.Command(p.Header[8:])
	q.fetched.Add(1)
	if q.id != 0 && q.admitted && cmd.Opcode() != proto.OpFabrics {
		return q.ioCommand(&cmd, p.DataLen)
	}
	return q.control(cmd, p.DataLen)
}

// control handles a fabrics or admin command with n bytes of data in its capsule.
func (q *queue) control(cmd proto.Command, n int) error {
	data := make([]byte, n)
	var a answer
	switch err := q.in.Data(data); {
	case errors.Is(err, proto.ErrDataDigest):
		a.status = proto.TransportError
	case err != nil:
		return err
	case n > 0 && !cmd.InCapsule(n):
		a.status = proto.InvalidSGL
	case cmd.Opcode() == proto.OpFabrics:
		a = q.fabrics(&cmd, data)
	case q.c == nil:
		a.status = proto.SequenceError
	case !q.admitted:
		a.status = proto.NeedsAuth
	default:
		a = q.c.adminCommand(&cmd)
	}
	if a.data != nil && (!cmd.ByTransport() || int(cmd.DataLen()) != len(a.data)) {
		a = answer{status: proto.InvalidSGL}
	}
	if !a.later {
		q.respond(cmd.ID(), a)
	}
	return nil
}

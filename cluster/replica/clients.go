package replica

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// clientState is a client of other processes: its newest connection is the only one served.
type clientState struct {
	seen  atomic.Int64 // when it last sent something, as time since start
	mu    sync.RWMutex // read-held while a request of it is numbered
	epoch uint64
}

// clientIdleMax is how long a client may be silent before it is forgotten. A forgotten client has
// to greet again. Its late frames are still refused by the generation of their session, or by the
// term of their group.
const clientIdleMax = time.Hour

// clients are those of other processes that have sent something lately.
type clients struct {
	mu    sync.Mutex
	names map[string]*clientState
}

func (e *Engine) client(name string) *clientState {
	e.clients.mu.Lock()
	defer e.clients.mu.Unlock()
	c, known := e.clients.names[name], len(e.clients.names)
	if c == nil {
		c = &clientState{}
		if known == 0 {
			e.clients.names = map[string]*clientState{}
		}
		e.clients.names[name] = c
		if (known+1)%256 == 0 {
			for n, x := range e.clients.names {
				if x != c && e.now()-time.Duration(x.seen.Load()) > clientIdleMax {
					delete(e.clients.names, n)
				}
			}
		}
	}
	c.seen.Store(int64(e.now()))
	return c
}

// clientConn is what a connection is known by after its hello.
type clientConn struct {
	name   string
	client *clientState
	epoch  uint64
}

// hello lets a client's connection in. It is answered when nothing of an older one can be numbered
// any more (R15).
func (e *Engine) hello(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.ClientHello
	if err := m.Parse(f.Meta); err != nil {
		e.refuse(c, f, wire.StatusInvalid, err, b)
		return
	}
	cs := e.client(m.Client)
	if !cs.raise(m.Epoch) {
		e.answer(c, f, wire.StatusOldConn, nil, b)
		return
	}
	c.User = &clientConn{m.Client, cs, m.Epoch}
	moved := wire.Moved{Index: e.agreed().Index}
	e.alive(c, f, moved.Append(nil), b)
}

// raise makes epoch the newest; false if a newer one is known.
func (c *clientState) raise(epoch uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if epoch < c.epoch {
		return false
	}
	c.epoch = epoch
	return true
}

// connRequest is a request that came by a connection.
type connRequest struct {
	wire.Request
	conn   *wire.Conn
	id     uint64
	client *clientState
	buf    *wire.Buf // Data's or Dst's
	crcs   []byte    // IO.CRCs of ours
	meta   []byte
	cost   int // bytes that are charged to the connection's account

	relayed bool // another node has passed it on (R18)
	waits   bool // cost counts as waiting (mayWait)
}

// discharge gives the request's memory back to its account.
func (cr *connRequest) discharge() {
	if cr.waits {
		cr.conn.Account().EndWait(cr.cost)
	}
	cr.conn.Discharge(cr.IO.Vid, cr.cost)
	cr.cost, cr.waits = 0, false
}

// requestBytes is what a request takes besides its data.
const requestBytes = 1 << 10

var connRequests = sync.Pool{New: func() any { return new(connRequest) }}

// clientRequest takes a request frame.
func (e *Engine) clientRequest(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	cc, ok := c.User.(*clientConn)
	if !ok {
		e.answer(c, f, wire.StatusOldConn, nil, b)
		return
	}
	e.serve(c, f, f.Kind, f.Meta, cc.name, cc.client, cc.epoch, b)
}

// relay takes a request that another node passes on for a client that cannot reach us (R18).
func (e *Engine) relay(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.Relay
	if err := m.Parse(f.Meta); err != nil || m.Kind < wire.KindRead || m.Kind > wire.KindExtents {
		e.answer(c, f, wire.StatusInvalid, []byte("malformed relay"), b)
		return
	}
	sg := e.agreed().Group(state.GroupID(f.Group))
	switch {
	case sg == nil || sg.Primary != e.self():
		var io wire.IO
		_ = io.Parse(m.Meta) // the primary refuses a malformed request
		e.forward(c, f, sg, io.Vid, b)
		return
	case f.Flags&relayedOnce == 0:
		// the client reaches us: it means another node. Serving it here would supersede its own
		// connection to us
		e.answer(c, f, wire.StatusNotPrimary, (&wire.Moved{Index: e.agreed().Index}).Append(nil), b)
		return
	}
	cs := e.client(m.Client)
	if !cs.raise(m.Epoch) {
		e.answer(c, f, wire.StatusOldConn, nil, b)
		return
	}
	e.serve(c, f, m.Kind, m.Meta, m.Client, cs, m.Epoch, b)
}

// forward passes a relayed request to its primary, and the answer back.
func (e *Engine) forward(c *wire.Conn, f *wire.Frame, sg *state.Group, vid uint32, b *wire.Batch) {
	if f.Flags&relayedOnce != 0 || sg == nil || sg.Primary.Node == state.NoNode {
		e.answer(c, f, wire.StatusNotPrimary, (&wire.Moved{Index: e.agreed().Index}).Append(nil), b)
		return
	}
	h := wire.Header{Kind: wire.KindRelay, Flags: f.Flags | relayedOnce, Group: f.Group, Term: f.Term}
	id, cost := f.ID, requestBytes+len(f.Data)
	if c.Charge(vid, cost) != nil {
		e.answer(c, f, wire.StatusBusy, (&wire.Moved{}).Append(nil), b)
		return
	}
	buf := f.Keep()
	ok := e.peer(sg.Primary.Node).call(&h, f.Meta, buf.B, buf, replicaSilenceMax, func(a *wire.Frame, b *wire.Batch) {
		back := wire.Header{Kind: wire.KindRelay | wire.KindAnswer, ID: id, Group: h.Group, Status: wire.StatusBehind}
		var meta, data []byte
		if a != nil {
			back.Status, back.Term, meta, data = a.Status, a.Term, a.Meta, a.Data
		}
		c.Discharge(vid, cost)
		c.Send(&back, meta, data, nil)
		b.Flush(c)
	}, b)
	buf.Release()
	if !ok {
		c.Discharge(vid, cost)
		e.answer(c, f, wire.StatusBehind, (&wire.Moved{}).Append(nil), b)
	}
}

// relayedOnce marks, in a relay's flags, that it was passed on: it is not passed on again.
const relayedOnce = 0x80

// requestFlags are those that a client may set.
const requestFlags = wire.FlagFUA | wire.FlagAgain | wire.FlagMark | wire.FlagBulk | wire.FlagOwn | wire.FlagProbe | wire.FlagFill

func (e *Engine) serve(c *wire.Conn, f *wire.Frame, kind wire.Kind, meta []byte, name string, cs *clientState, epoch uint64, b *wire.Batch) {
	r := connRequests.Get().(*connRequest)
	crcs, m := r.crcs[:0], r.meta[:0]
	*r = connRequest{conn: c, id: f.ID, client: cs, meta: m, relayed: f.Kind == wire.KindRelay}
	r.Kind, r.Flags, r.Group, r.Term = kind, f.Flags&requestFlags, f.Group, f.Term
	r.Client, r.Epoch, r.Crossed, r.To = name, epoch, true, r
	if err := r.IO.Parse(meta); err != nil {
		r.Status, r.Message = wire.StatusInvalid, err.Error()
		b.Complete(&r.Request)
		return
	}
	r.crcs = append(crcs, r.IO.CRCs...)
	r.IO.CRCs = r.crcs
	cost := requestBytes + len(f.Data)
	if kind == wire.KindRead {
		cost += int(min(r.IO.Len, objstore.ObjectSize))
	}
	if c.Charge(r.IO.Vid, cost) != nil {
		r.Status = wire.StatusBusy
		b.Complete(&r.Request)
		return
	}
	r.cost = cost
	switch kind {
	case wire.KindWrite:
		r.buf = f.Keep()
		r.Data, r.Owner = r.buf.B, r.buf
	case wire.KindRead:
		if r.IO.Len > objstore.ObjectSize {
			r.Status = wire.StatusInvalid
			b.Complete(&r.Request)
			return
		}
		if r.Flags&(wire.FlagProbe|wire.FlagOwn) != wire.FlagProbe {
			r.buf = wire.GetBuf(int(r.IO.Len))
			r.Dst = r.buf.B
		}
	}
	cs.seen.Store(int64(e.now()))
	if kind == wire.KindRead && r.Flags&wire.FlagOwn != 0 {
		e.readOwnFrame(&r.Request, b)
		return
	}
	if kind == wire.KindFlush && r.Flags&wire.FlagPoll != 0 {
		e.pollFlush(r, b)
		return
	}
	if !e.hasTurn(&r.Request) {
		return
	}
	cs.mu.RLock()
	if cs.epoch != epoch {
		r.Status = wire.StatusOldConn
		b.Complete(&r.Request)
	} else {
		e.group(state.GroupID(f.Group)).submit(&r.Request, b)
	}
	cs.mu.RUnlock()
}

// Answered sends the outcome to the client.
func (cr *connRequest) Answered(r *wire.Request, b *wire.Batch) {
	kind := r.Kind
	h := wire.Header{Kind: kind | wire.KindAnswer, Status: r.Status, ID: cr.id, Group: r.Group, Term: r.Done.Term}
	meta := cr.meta[:0]
	var data []byte
	switch r.Status {
	case wire.StatusOK:
		switch kind {
		case wire.KindRead:
			data = r.Dst
			meta = appendSums(meta, r.IO.Off, data)
			if r.Flags&(wire.FlagMark|wire.FlagProbe) != 0 {
				meta = r.Mark.Append(meta)
			}
		case wire.KindExtents:
			for i := range r.Extents {
				meta = r.Extents[i].Append(meta)
			}
		case wire.KindWrite, wire.KindZero, wire.KindTrim:
			meta = r.Done.Append(meta)
		case wire.KindFlush:
			meta = append(meta, r.Dst...) // of a poll
		}
	case wire.StatusInvalid, wire.StatusFailed, wire.StatusBad:
		meta = append(meta, r.Message...)
	default:
		meta = (&wire.Moved{Index: r.Done.Index}).Append(meta)
	}
	var owner wire.Holder
	if cr.buf != nil {
		owner = cr.buf
	}
	cr.discharge()
	cr.conn.Send(&h, meta, data, owner)
	b.Flush(cr.conn)
	if cr.buf != nil {
		cr.buf.Release()
	}
	cr.buf, cr.meta, cr.conn, cr.client = nil, meta, nil, nil
	cr.Request = wire.Request{}
	connRequests.Put(cr)
}

// appendSums adds the checksums under which read data travels: one for each block if the range is
// whole blocks, else one.
func appendSums(meta []byte, off uint32, data []byte) []byte {
	if len(data) > 0 && off%objstore.BlockSize != 0 || len(data)%objstore.BlockSize != 0 {
		return binary.LittleEndian.AppendUint32(meta, wire.Checksum(data))
	}
	for ; len(data) > 0; data = data[objstore.BlockSize:] {
		meta = binary.LittleEndian.AppendUint32(meta, wire.Checksum(data[:objstore.BlockSize]))
	}
	return meta
}

package initiator

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// call is a command on its way.
type call struct {
	cmd      proto.Command
	out, in  []byte // data to send, or to receive
	received int
	watched  bool      // it has no timer, and overdue looks after it
	seen     time.Time // when overdue first saw it
	done     func(result uint64, err error)
}

// queue is one connection of a controller.
type queue struct {
	c         *Controller
	conn      net.Conn
	terms     proto.Terms
	in        *proto.Reader
	inCapsule int         // the most data that may go with a command
	ids       chan uint16 // the free command IDs

	mu      sync.Mutex
	calls   []*call // by ID
	heads   []byte  // what is to be sent: headers and small data
	large   []insert
	failed  bool // the calls have been failed
	writing bool
	written sync.Cond

	spare []byte // the writer's
}

// insert is data that is sent from where it lies.
type insert struct {
	at   int // in heads
	data []byte
}

// copyMax is the most data that is copied for sending.
const copyMax = 8 << 10

// newQueue exchanges ICReq and ICResp.
func newQueue(c *Controller, conn net.Conn, entries int) (*queue, error) {
	q := &queue{c: c, conn: conn, inCapsule: 8 << 10, ids: make(chan uint16, entries), calls: make([]*call, entries)}
	q.written.L = &q.mu
	for id := range entries - 1 {
		q.ids <- uint16(id)
	}
	q.in = proto.NewReader((*source)(q))
	q.in.Grow = true
	q.heads = proto.Terms{HeaderDigest: c.cfg.Digests, DataDigest: c.cfg.Digests}.Append(nil, proto.ICReq)
	p, err := q.in.Next()
	if err != nil {
		return nil, err
	}
	if p.Type != proto.ICResp {
		return nil, errors.New("the target sent no ICResp")
	}
	q.terms = proto.ParseTerms(p.Header)
	q.in.Terms = q.terms
	if q.terms.Limit == 0 || q.terms.Align > 31 {
		return nil, errors.New("the target's ICResp is invalid")
	}
	return q, nil
}

// source is a queue as the source of its Reader.
type source queue

// Read first sends what the answers so far have caused.
func (s *source) Read(p []byte) (int, error) {
	(*queue)(s).flush()
	return s.conn.Read(p)
}

// start queues a command, and waits if the queue is full.
func (q *queue) start(k *call) {
	var id uint16
	select {
	case id = <-q.ids:
	default:
		q.flush()
		select {
		case id = <-q.ids:
		case <-q.c.done:
			k.done(0, q.c.Err())
			return
		}
	}
	inCapsule := len(k.out) > 0 && len(k.out) <= q.inCapsule
	k.cmd.SetID(id)
	k.cmd.SetData(len(k.out)+len(k.in), inCapsule)
	q.mu.Lock()
	if q.failed {
		q.mu.Unlock()
		k.done(0, q.c.Err())
		return
	}
	defer q.mu.Unlock()
	q.calls[id] = k
	if inCapsule {
		q.heads = q.terms.AppendCapsule(q.heads, &k.cmd, len(k.out))
		q.appendDataLocked(k.out)
	} else {
		q.heads = q.terms.AppendCapsule(q.heads, &k.cmd, 0)
	}
}

func (q *queue) appendDataLocked(data []byte) {
	if len(data) <= copyMax {
		q.heads = append(q.heads, data...)
	} else {
		q.large = append(q.large, insert{len(q.heads), data})
	}
	if q.terms.DataDigest {
		q.heads = proto.LE.AppendUint32(q.heads, proto.Digest(data))
	}
}

// flush sends what is queued, unless another goroutine does so already.
func (q *queue) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.writing && !q.failed && len(q.heads) > 0 {
		heads, large := q.heads, q.large
		q.heads, q.large, q.writing = q.spare[:0], nil, true
		q.mu.Unlock()
		if err := q.write(heads, large); err != nil {
			q.c.giveUp(err)
		}
		q.mu.Lock()
		q.spare, q.writing = heads, false
		q.written.Broadcast()
	}
}

func (q *queue) write(heads []byte, large []insert) error {
	if len(large) == 0 {
		_, err := q.conn.Write(heads)
		return err
	}
	var vector net.Buffers
	at := 0
	for _, in := range large {
		vector, at = append(vector, heads[at:in.at], in.data), in.at
	}
	if at < len(heads) {
		vector = append(vector, heads[at:])
	}
	_, err := vector.WriteTo(q.conn)
	return err
}

// do waits for a command. A timeout of 0 means none.
func (q *queue) do(cmd proto.Command, out, in []byte, timeout time.Duration) (result uint64, err error) {
	done := make(chan struct{})
	if timeout > 0 {
		timer := time.AfterFunc(timeout, func() { q.c.giveUp(errTimeout) })
		defer timer.Stop()
	}
	q.start(&call{cmd: cmd, out: out, in: in, done: func(r uint64, e error) {
		result, err = r, e
		close(done)
	}})
	q.flush()
	<-done
	return result, err
}

// read handles the target's PDUs until the connection fails.
func (q *queue) read() error {
	for {
		p, err := q.in.Next()
		switch {
		case err != nil:
		case p.Type == proto.Response:
			err = q.complete(proto.ParseCompletion(p.Header))
		case p.Type == proto.C2HData:
			err = q.receive(proto.ParseTransfer(p.Header), p)
		case p.Type == proto.R2T:
			err = q.sendData(proto.ParseTransfer(p.Header))
		default:
			err = fmt.Errorf("unexpected PDU of type %d", p.Type)
		}
		if err != nil {
			return err
		}
	}
}

var errStray = errors.New("a PDU fits no command")

func (q *queue) find(id uint16, take bool) (k *call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if int(id) < len(q.calls) {
		if k = q.calls[id]; take {
			q.calls[id] = nil
		}
	}
	return k
}

func (q *queue) complete(c proto.Completion) error {
	k := q.find(c.ID, true)
	if k == nil {
		return errStray
	}
	if c.Status == proto.OK && k.received != len(k.in) {
		c.Status = proto.TransportError
	}
	q.ids <- c.ID
	if c.Status == proto.OK {
		k.done(c.Result, nil)
		return nil
	}
	if c.Status == proto.Inaccessible {
		q.c.doubt()
	}
	k.done(c.Result, statusError(c.Status))
	return nil
}

func (q *queue) receive(x proto.Transfer, p proto.PDU) error {
	k := q.find(x.ID, false)
	if k == nil || int(x.Offset) != k.received || p.DataLen > len(k.in)-k.received {
		return errStray
	}
	k.received += p.DataLen
	return q.in.Data(k.in[x.Offset:k.received])
}

func (q *queue) sendData(x proto.Transfer) error {
	k := q.find(x.ID, false)
	if k == nil || uint64(x.Offset)+uint64(x.Length) > uint64(len(k.out)) {
		return errStray
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for end := x.Offset + x.Length; x.Offset < end; x.Offset += x.Length {
		flags := byte(0)
		if x.Length = min(end-x.Offset, q.terms.Limit); x.Offset+x.Length == end {
			flags = proto.FlagLast
		}
		q.heads = q.terms.AppendTransfer(q.heads, proto.H2CData, flags, x)
		q.appendDataLocked(k.out[x.Offset:][:x.Length])
	}
	return nil
}

// overdue reports whether a command has been under way for IOTimeout.
func (q *queue) overdue() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for _, k := range q.calls {
		switch {
		case k == nil || !k.watched:
		case k.seen.IsZero():
			k.seen = now
		case now.Sub(k.seen) >= q.c.cfg.IOTimeout:
			return true
		}
	}
	return false
}

// fail ends all calls, once nothing uses their data any more.
func (q *queue) fail(err error) {
	q.mu.Lock()
	q.failed = true
	for q.writing {
		q.written.Wait()
	}
	calls := q.calls
	q.calls = nil
	q.mu.Unlock()
	for _, k := range calls {
		if k != nil {
			k.done(0, err)
		}
	}
}

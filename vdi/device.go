package vdi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/nbd"
)

var errNotExist = fs.ErrNotExist

// closeTimeout bounds how long a connection's end waits for the last flush.
const closeTimeout = 10 * time.Second

// The NBD server uses this optional interface.
var _ nbd.Explainer = (*Device)(nil)

// Device is an opened disk on one NBD connection.
type Device struct {
	d *client.Disk
	b wire.Batch // of Submit and Push

	// the connection broke: a trim of a huge range must not keep the disk from whoever opens it
	// next
	gone atomic.Bool

	seat *seat             // nil: its client may change the disk beside others
	thin bool              // BackendOptions.Thin
	maps func() *state.Map // for pins; nil: there are none
	pins []pin             // the snapshots whose dirty bitmaps are offered

	holeEnd atomic.Uint64 // where block status last stopped within a hole; only a hint

	warnAltered sync.Once
}

// NewDevice makes a Device of a disk, which it closes when it is closed.
func NewDevice(d *client.Disk) *Device { return &Device{d: d, b: wire.Batch{Patient: true}} }

// request is what a request needs on its way.
type request struct {
	op   client.Op
	from block.Answerer

	r    *nbd.Request // block status
	dev  *Device      // block status
	at   uint64       // block status: how far it is told
	tell []teller     // block status: for each context, what an extent means
}

var requests = sync.Pool{New: func() any {
	q := new(request)
	q.op.User = q
	return q
}}

// Submit starts a request. A change may have to wait until another client has left the disk.
func (d *Device) Submit(r *nbd.Request) {
	switch r.Op {
	case nbd.OpWrite, nbd.OpWriteZeroes, nbd.OpTrim:
		if d.seat != nil && !d.seat.admit(d, r) {
			return
		}
	}
	d.submit(r, &d.b)
}

func (d *Device) submit(r *nbd.Request, b *wire.Batch) {
	q := requests.Get().(*request)
	q.r = r
	br := block.Request{Offset: r.Offset, Length: r.Length, FUA: r.FUA, NoHole: r.NoHole && !d.thin,
		Data: r.Data, Buffer: r.Buffer(), Gone: &d.gone, From: (*nbdAnswerer)(r)}
	switch r.Op {
	case nbd.OpRead:
		br.Op = block.Read
	case nbd.OpWrite:
		br.Op = block.Write
	case nbd.OpFlush:
		br.Op = block.Flush
	case nbd.OpTrim:
		br.Op = block.Trim
	case nbd.OpWriteZeroes:
		br.Op = block.Zero
		if br.NoHole && r.FastZero {
			d.answer(q, fmt.Errorf("write zeroes without a hole: %w", errors.ErrUnsupported))
			return
		}
	case nbd.OpCache:
		d.answer(q, nil) // the primaries' page caches do what can be done
		return
	case nbd.OpBlockStatus:
		q.fill(&br)
		d.status(q)
		return
	default:
		d.answer(q, fmt.Errorf("%s: %w", r.Op, errors.ErrUnsupported))
		return
	}
	q.fill(&br)
	d.d.Submit(&q.op, b)
}

// nbdAnswerer is an NBD request as a block.Answerer.
type nbdAnswerer nbd.Request

func (a *nbdAnswerer) Queue(err error) block.Flusher { return (*nbd.Request)(a).Queue(err) }

// Push starts what Submit gathered.
func (d *Device) Push() { d.b.End() }

// Waiting says what the connection's requests wait for that are under way.
func (d *Device) Waiting() []string { return d.d.Waiting(&d.gone) }

// Close closes the disk.
func (d *Device) Close() error {
	d.leave()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	return d.d.Close(ctx)
}

// leave has others change the disk.
func (d *Device) leave() {
	if d.seat != nil {
		d.seat.leave(d)
	}
}

// answer ends a request that needs nobody.
func (d *Device) answer(q *request, err error) {
	r := q.r
	q.free()
	r.Queue(err) // the connection sends what is queued after Push
}

// done ends a request when its last piece is there.
func done(op *client.Op, b *wire.Batch) {
	q := op.User.(*request)
	from, err := q.from, op.Err
	q.free()
	b.Flush(from.Queue(err))
}

func (q *request) free() {
	q.from, q.r, q.dev, q.tell = nil, nil, nil, q.tell[:0]
	q.op.Data, q.op.Owner, q.op.Gone, q.op.Err, q.op.Sparse = nil, nil, nil, nil, false
	requests.Put(q)
}

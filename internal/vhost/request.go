package vhost

import (
	"errors"
	"math"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
)

// partBytes bounds what a read or a write has at the device at a time. Firmware reads whole files
// with one request.
const partBytes = 4 << 20

// request is a request of the guest. Its queue's mutex guards it, except that the embedded Request
// belongs to the device from Submit until Queue.
//
//	guest's:  | type 4 | reserved 4 | sector 8 | data of a write, or a range |
//	ours:     | data of a read | status 1 |
//	range:    | sector 8 | sectors 4 | flags 4 |
type request struct {
	block.Request // the current part
	chain
	q      *queue
	head   uint16
	memory *memory // held while the request is taken; else nil

	start, total uint64 // the range of the disk
	done         uint64 // bytes of it
	cost         int64  // of the current part, in conn.held
	began        time.Time
}

// forDevice is the outcome of parse for a request that is not answered at once.
const forDevice = 0xff

// check refuses a chain that cannot even be answered.
func (r *request) check() error {
	if in := r.in.length(); r.out.length() < proto.HeaderBytes || in == 0 || in > math.MaxUint32 {
		return errors.New("a request lacks its header or its status, or exceeds 4 GiB")
	}
	return nil
}

// parse reads the header. It returns forDevice, or else the request's status.
func (r *request) parse() uint8 {
	var h [proto.HeaderBytes + proto.RangeBytes]byte
	r.out.read(h[:], 0)
	q, sector := r.q, le.Uint64(h[8:])
	out, in := r.out.length()-proto.HeaderBytes, r.in.length()-1
	r.Request = block.Request{Gone: &q.c.gone, From: r}
	r.start, r.total, r.done = 0, 0, 0
	if q.c.rewind.stale.Load() { // V8
		return proto.StatusIOError
	}
	switch kind := le.Uint32(h[:]); kind {
	case proto.TypeRead:
		r.Op, r.total = block.Read, in
		return r.checkRange(sector, out == 0)
	case proto.TypeWrite:
		r.Op, r.total = block.Write, out
		return r.checkRange(sector, in == 0)
	case proto.TypeFlush:
		r.Op = block.Flush
		return forDevice
	case proto.TypeGetID:
		var id [proto.IDBytes]byte
		copy(id[:], q.c.srv.cfg.Serial)
		r.done = min(in, proto.IDBytes)
		r.in.write(id[:r.done], 0, q.dirty)
		return proto.StatusOK
	case proto.TypeDiscard, proto.TypeWriteZeroes:
		flags := le.Uint32(h[28:])
		r.Op, r.total = block.Trim, uint64(le.Uint32(h[24:]))*proto.SectorBytes
		if kind == proto.TypeWriteZeroes {
			r.Op, r.NoHole = block.Zero, flags&proto.RangeUnmap == 0
			flags &^= proto.RangeUnmap
		}
		if flags != 0 || out != proto.RangeBytes {
			return proto.StatusUnsupported
		}
		return r.checkRange(le.Uint64(h[16:]), in == 0)
	}
	return proto.StatusUnsupported
}

// checkRange continues parse. directed says that the data travels only the way that it should.
func (r *request) checkRange(sector uint64, directed bool) uint8 {
	c := r.q.c
	sectors := c.disk.Size() / proto.SectorBytes
	switch {
	case !directed, r.total%proto.SectorBytes != 0, sector > sectors, r.total/proto.SectorBytes > sectors-sector:
		return proto.StatusIOError
	case r.Op != block.Read && c.srv.cfg.ReadOnly:
		return proto.StatusIOError
	case r.total == 0:
		return proto.StatusOK
	}
	// A driver that knows no flush expects every write to be durable.
	r.start, r.FUA = sector*proto.SectorBytes, r.Op != block.Read && r.q.features&proto.FeatureFlush == 0
	return forDevice
}

// prepare makes the next part ready for the device. The device never gets the guest's memory (V1).
func (r *request) prepare() {
	r.Offset, r.Length, r.cost = r.start+r.done, r.total-r.done, block.RequestCost
	if r.NoHole {
		r.cost += int64(min(r.Length, partBytes))
	}
	if r.Op != block.Read && r.Op != block.Write {
		return
	}
	r.Length = min(r.Length, partBytes)
	r.cost += block.BufferBytes(r.Length)
	r.Buffer = block.NewBuffer(int(r.Length))
	r.Data = r.Buffer.Bytes()[:r.Length:r.Length]
	if r.Op == block.Write {
		r.out.read(r.Data, proto.HeaderBytes+r.done)
	}
}

// Queue implements block.Answerer.
func (r *request) Queue(err error) block.Flusher {
	q := r.q
	q.mu.Lock()
	q.c.held.Add(-r.cost)
	q.submitted--
	if q.state != abandoned {
		q.access(r, func() { r.finish(err) })
		if q.hasWork() {
			q.wake()
		}
	}
	if r.Buffer != nil {
		r.Buffer.Release()
		r.Buffer, r.Data = nil, nil
	}
	q.mu.Unlock()
	q.c.atDevice.Done()
	return q
}

// finish takes the outcome of a part.
func (r *request) finish(err error) {
	q, c := r.q, r.q.c
	if err == nil && r.Op == block.Flush && c.lostFlush.Swap(false) {
		err = errors.New("an earlier flush has failed")
	}
	switch {
	case errors.Is(err, syscall.ENOSPC):
		q.retryLater(r, err)
		return
	case err == nil:
		if r.Op == block.Read {
			r.in.write(r.Data, r.done, q.dirty)
		}
		if r.done += r.Length; r.done < r.total {
			q.ready = append(q.ready, r)
			return
		}
		r.answer(proto.StatusOK)
	default:
		if c.mayLog() { // not here: the log may block
			go c.log.Warn("a request of the guest failed", "op", r.Op, "err", err, "next", "see `sheep status`")
		}
		r.answer(proto.StatusIOError)
	}
	if observe := c.srv.cfg.Observe; observe != nil {
		observe(r.Op, r.total, time.Since(r.began), err != nil)
	}
}

func (r *request) answer(status uint8) {
	written := uint32(1)
	if r.Op == block.Read {
		written += uint32(r.done)
	}
	r.in.write([]byte{status}, r.in.length()-1, r.q.dirty)
	// Without an event index, a driver may take any flag for a request not to kick.
	if r.q.answer(r.head, written, r.q.dirty) && r.q.features&proto.FeatureEventIndex == 0 {
		r.q.wake()
	}
	r.release()
}

// release ends the request's use of the guest's memory.
func (r *request) release() {
	if r.memory != nil {
		r.memory.release()
		r.memory = nil
		r.q.taken--
	}
}

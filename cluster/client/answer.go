package client

import (
	"context"
	"encoding/binary"
	"fmt"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Answered decides what an answer means: the outcome, or another try.
//
//	ok                                        done
//	not primary, old term, wrong incarnation  again, under a newer map
//	elsewhere                                 again, in the group that is the home now
//	behind, busy, superseded, gap             again, a little later
//	fenced                                    the session lapsed or was taken over: see renew
//	read-only, gone                           again under the name's new vid; without one an error
//	no space                                  an error; a resent write: again, a little later
//	bad, invalid, failed, denied              an error
func (p *call) Answered(r *wire.Request, b *wire.Batch) {
	p.leave(r.Status == wire.StatusOK && r.Flags&wire.FlagProbe == 0, b)
	if p.ownTry == ownAsked {
		p.ownAnswered(b)
		return
	}
	c := p.s.c
	m := c.cfg.Maps.Map()
	switch r.Status {
	case wire.StatusOK:
		p.raiseMark()
		if r.Flags&wire.FlagProbe != 0 {
			p.ownTry = ownProbed
			c.dispatch(p, b)
			return
		}
		p.job.acknowledged(b)
	case wire.StatusNotPrimary, wire.StatusOldTerm, wire.StatusWrongInc, wire.StatusElsewhere:
		if r.Done.Index > m.Index {
			c.retry(p, r.Done.Index)
		} else {
			c.retry(p, 0)
		}
	case wire.StatusBehind, wire.StatusBusy, wire.StatusOldConn, wire.StatusGap:
		if p.needsNewEpoch() {
			c.peer(p.node, p.lane()).renewRelay(p.epoch)
		}
		if p.unwanted() {
			p.cancel(b)
			return
		}
		c.retry(p, 0)
	case wire.StatusFenced:
		p.s.fenced(p, r.Done.Index, b)
	case wire.StatusReadOnly, wire.StatusGone:
		c.frozen(p, m, b)
	case wire.StatusNoSpace:
		if p.changes() && r.Flags&wire.FlagAgain != 0 { // it was acknowledged: better late than lost
			c.retry(p, 0)
			return
		}
		if r.Kind == wire.KindRead { // see Op.Bulk
			p.job.settled(p.errorf(syscall.EBUSY, "its restore or import has stalled, or rests at the fill limit (see `sheep vdi fill`)"), b)
			return
		}
		p.job.settled(p.errorf(syscall.ENOSPC, r.Message), b)
	case wire.StatusDenied:
		p.job.settled(p.errorf(syscall.EPERM, r.Message), b)
	case wire.StatusInvalid:
		p.job.settled(p.errorf(syscall.EINVAL, r.Message), b)
	case wire.StatusBad:
		p.job.settled(p.errorf(syscall.EIO, orElse(r.Message, "no good copy of a block is left")), b)
	default:
		p.job.settled(p.errorf(syscall.EIO, orElse(r.Message, r.Status.String())), b)
	}
}

// unwanted reports whether a refused call can end, because its caller has gone. A read, or a change
// of part of a block, would keep the VDI open for as long as the source of a fill is away.
//
// A change ends only if its group has refused it, since no earlier try can arrive after that (R15).
func (p *call) unwanted() bool {
	r := &p.req
	if p.changes() {
		return p.gone() && !wholeBlocks(r.IO.Off, r.IO.Len) && p.groupIsBusy()
	}
	return p.gone() && r.Kind == wire.KindRead
}

// groupIsBusy reports whether the group itself has ended this try. Only a group names its map when
// it is busy: a relay or a gate does not.
func (p *call) groupIsBusy() bool { return p.req.Status == wire.StatusBusy && p.req.Done.Index != 0 }

// gone reports whether a call is a piece whose caller no longer waits.
func (p *call) gone() bool {
	piece, ok := p.job.(*piece)
	return ok && piece.op.Gone != nil && piece.op.Gone.Load()
}

func (p *call) cancel(b *wire.Batch) {
	p.job.settled(fmt.Errorf("%s %s: cancelled, because the caller has gone: %w", p.req.Kind, p.s.name, context.Canceled), b)
}

func orElse(s, other string) string {
	if s == "" {
		return other
	}
	return s
}

// frozen takes the answer that the vid is read-only, or is not there: a snapshot took it (and was
// deleted, and collected, while we were cut off), and the name goes on with another, or it is
// really so.
func (c *Client) frozen(p *call, m *state.Map, b *wire.Batch) {
	if want := p.req.Done.Index; want > m.Index {
		c.retry(p, want)
		return
	}
	s := p.s
	if s.ident.Load().vid != p.req.IO.Vid {
		c.retry(p, 0)
		return
	}
	v := m.VDI(p.req.IO.Vid)
	switch err := s.deadErr(); {
	case err != nil:
		p.job.settled(err, b)
	case !s.snap:
		c.retry(p, 0) // the tender is about to follow the disk to its next vid, or to end it
	case v == nil || v.Dead() || p.req.Status == wire.StatusGone:
		p.job.settled(p.errorf(syscall.EIO, "the VDI was deleted"), b)
	default:
		p.job.settled(p.errorf(syscall.EROFS, "it is a snapshot"), b)
	}
}

// repeat sends a call again that was answered under a map that does not count any more.
func (c *Client) repeat(p *call, b *wire.Batch) {
	c.Stats.Retries.Add(1)
	c.dispatch(p, b)
}

// parse fills a request's outcome from an answer.
func (p *call) parse(f *wire.Frame) error {
	r := &p.req
	if k := f.Kind &^ wire.KindAnswer; k != r.Kind && k != wire.KindRelay {
		return fmt.Errorf("%s for a %s", f.Kind, r.Kind)
	}
	r.Status = f.Status
	if f.Status != wire.StatusOK {
		var moved wire.Moved
		if moved.Parse(f.Meta) == nil {
			r.Done.Index = moved.Index
		} else {
			r.Message = string(f.Meta)
		}
		return nil
	}
	switch r.Kind {
	case wire.KindRead:
		if r.Flags&wire.FlagProbe != 0 {
			return r.Mark.Parse(f.Meta)
		}
		return p.copyRead(f)
	case wire.KindExtents:
		r.Extents = r.Extents[:0]
		return wire.EachExtent(f.Meta, func(e wire.Extent) { r.Extents = append(r.Extents, e) })
	case wire.KindFlush:
		return nil
	case wire.KindVacant:
		var m wire.Vacant
		if err := m.Parse(f.Meta); err != nil || len(m.Bits) != len(r.Dst) {
			return fmt.Errorf("%d bytes for the bits of %d objects", len(f.Meta), r.IO.Len)
		}
		r.Done.Index = m.Index
		copy(r.Dst, m.Bits)
		return nil
	}
	return r.Done.Parse(f.Meta)
}

// copyRead checks and copies what was read. The meta holds a checksum for each block, or one for
// all where blocks are not whole. A Mark may follow.
func (p *call) copyRead(f *wire.Frame) error {
	r := &p.req
	if len(f.Data) != len(r.Dst) {
		return fmt.Errorf("%d bytes for %d", len(f.Data), len(r.Dst))
	}
	step := len(f.Data)
	if wholeBlocks(r.IO.Off, r.IO.Len) {
		step = blockSize
	}
	want := (len(f.Data) + step - 1) / max(step, 1) * 4
	marked := r.Flags&wire.FlagMark != 0 && len(f.Meta) > want && r.Mark.Parse(f.Meta[want:]) == nil
	if !marked && len(f.Meta) != want {
		return fmt.Errorf("%d bytes of checksums for %d", len(f.Meta), want)
	}
	for at, sums := 0, f.Meta; at < len(f.Data); at, sums = at+step, sums[4:] {
		if wire.Checksum(f.Data[at:at+step]) != binary.LittleEndian.Uint32(sums) {
			return fmt.Errorf("object %016x at %d: checksum mismatch in transit: %w", r.IO.Key, int(r.IO.Off)+at, syscall.EIO)
		}
	}
	copy(r.Dst, f.Data)
	return nil
}

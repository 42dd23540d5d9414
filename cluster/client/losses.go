package client

import (
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
)

// losses are acknowledged bytes that a VDI has lost and that could not be sent again (R17).
type losses struct {
	ranges []lostRange // reads of these fail until they are written again
	flush  error       // the next flush says this
	any    atomic.Bool // there are ranges. Read without the session's mu
}

// lostRange is a range of blocks of an object.
type lostRange struct{ index, first, end uint32 }

func (l *losses) set(ranges []lostRange) {
	l.ranges = ranges
	l.any.Store(len(ranges) > 0)
}

// lose notes that a retained change can't be made good. mu is held.
func (s *session) lose(it *retainedItem, why error) {
	r := lostRange{it.index, it.off / blockSize, (it.off + it.len + blockSize - 1) / blockSize}
	s.losses.set(append(s.losses.ranges, r))
	s.losses.flush = fmt.Errorf("%s: an acknowledged %s of object %016x at %d+%d was lost in a power failure and could not be resent (%v): %w",
		s.name, it.kind, uint64(s.root)<<32|uint64(it.index), it.off, it.len, why, syscall.EIO)
	s.c.Stats.Lost.Add(1)
	s.c.log.Error("acknowledged write lost", "vdi", s.name, "object", it.index, "offset", it.off, "bytes", it.len, "error", why,
		"next", "check the guest's file system, or restore the VDI")
}

// isLost says whether p would read lost bytes.
func (s *session) isLost(p *piece) bool {
	first, end := p.blocks()
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.losses.ranges, func(r lostRange) bool {
		return r.index == p.index() && first < r.end && r.first < end
	})
}

// heal forgets losses in the whole blocks that p wrote. The session's mu is held.
func (l *losses) heal(p *piece) {
	io := &p.req.IO
	first, end := (io.Off+blockSize-1)/blockSize, (io.Off+io.Len)/blockSize
	var left []lostRange
	for _, r := range l.ranges {
		if r.index != p.index() || first >= r.end || r.first >= end {
			left = append(left, r)
			continue
		}
		if r.first < first {
			left = append(left, lostRange{r.index, r.first, first})
		}
		if end < r.end {
			left = append(left, lostRange{r.index, end, r.end})
		}
	}
	l.set(left)
}

// untold is what a session knew to be lost, and had not told when it ended. A VM that connects
// again is the one that wrote it.
type untold struct {
	identity, gen uint64
	ranges        []lostRange
	flush         error
}

// untold is what the next session of this VDI has to tell, nil if nothing. mu is held.
func (s *session) untold() *untold {
	l := &s.losses
	if l.flush == nil && len(l.ranges) == 0 {
		return nil
	}
	return &untold{identity: s.identity, gen: s.ident.Load().sessGen, ranges: l.ranges, flush: l.flush}
}

// inherit has a new session know what an earlier one had not told. If others had the VDI in
// between, they may have written those blocks.
func (s *session) inherit(u *untold) {
	if u == nil || u.identity != s.identity {
		return
	}
	s.losses.flush = u.flush
	if !s.shared && s.ident.Load().sessGen <= u.gen+1 {
		s.losses.set(u.ranges)
	}
}

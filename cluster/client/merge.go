package client

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// In a partition that does not begin at a block boundary, each write of a sequence shares a block
// with the next, so each would wait for a round trip (R15). Instead, adjacent writes that have
// waited are sent as one merged write.
//
// Its parts stay in the overlap table until it is answered, and it is not in the table itself. It
// has exactly their blocks, so there is still at most one unanswered change for each block.

// mergedBytesMax bounds the copy that a merged write needs.
const mergedBytesMax = 1 << 20

// adjacent returns p, which waits for nothing, and the writes that continue it and wait for nothing
// but each other.
func (p *piece) adjacent() []*piece {
	parts := []*piece{p}
	for q := p.chain; q != nil; q = q.chain {
		if !q.continues(parts[len(parts)-1]) {
			continue
		}
		blockers := 0
		for blockers < len(parts) && parts[len(parts)-1-blockers].touches(q) {
			blockers++
		}
		waitsForParts := blockers > 0 && blockers == q.blockers
		if !waitsForParts || q.req.IO.Off+q.req.IO.Len-p.req.IO.Off > mergedBytesMax {
			break
		}
		parts = append(parts, q)
	}
	return parts
}

// continues reports whether p is a write like q that begins where q ends.
func (p *piece) continues(q *piece) bool {
	// A change with no blockers is under way, and its request belongs to another goroutine.
	if p.blockers == 0 || p.index() != q.index() {
		return false
	}
	x, y := &p.req, &q.req
	alike := x.Kind == y.Kind && x.Flags == y.Flags && p.op.Gone == q.op.Gone
	return alike && x.IO.Off == y.IO.Off+y.IO.Len
}

// merged returns the call to send for a change whose wait has just ended. Writes to a shared VDI
// are not merged, because a part could not be sent again after a failure (changeid.go).
func (p *piece) merged() *call {
	s := p.s
	if p.req.Kind != wire.KindWrite || p.unmerged || s.shared {
		return &p.call
	}
	s.mu.Lock()
	parts := p.adjacent()
	s.mu.Unlock()
	if len(parts) == 1 {
		return &p.call
	}
	first, last := &p.req, &parts[len(parts)-1].req
	buf := wire.GetBuf(int(last.IO.Off + last.IO.Len - first.IO.Off))
	for _, q := range parts {
		copy(buf.B[q.req.IO.Off-first.IO.Off:], q.req.Data)
	}
	m := getPiece()
	m.begin(s, m)
	m.op, m.parts, m.born, m.owned = p.op, parts, p.born, true
	r := &m.req
	r.Kind, r.Flags, r.Group, r.Data, r.Owner = first.Kind, first.Flags, first.Group, buf.B, buf
	r.IO = wire.IO{Key: first.IO.Key, Off: first.IO.Off, Len: uint32(len(buf.B))}
	m.sum()
	return &m.call
}

// removeParts takes the parts of an acknowledged merged write out of the table, and returns the
// changes that may go now. It begins with the last, so that no part is among those.
func (o *overlap) removeParts(m *piece) (free callList) {
	for _, p := range slices.Backward(m.parts) {
		list := o.remove(p)
		for q := list.pop(); q != nil; q = list.pop() {
			free.push(q)
		}
	}
	return free
}

// split has the parts of a failed merged write sent one by one, so that each gets its own outcome:
// a bad block at one end must not fail all. It returns the first part.
func (p *piece) split() (free callList) {
	for _, q := range p.parts {
		q.unmerged = true
	}
	free.push(&p.parts[0].call)
	return free
}

package vhost

import "slices"

// backlog keeps the list of unanswered requests in the guest's own memory (V7). A migration carries
// that memory to the target, but not the inflight memory with its marks.
//
// The list has one place for each index from the used index to the available index. A place holds
// the head in the available ring, unless the used ring has a note there. The guest does not read
// those entries of the used ring before they are published. An answer always uses up the first
// place, so an answer out of order moves the first request to the place that it leaves:
//
//	index       5  6  7                  5  6  7
//	available   a  b  c   ─ answer c ─▶  a  b  c     the list was a b c, and is b a
//	used        .  .  .                  c  .  (a)
//
// A kill can interrupt that move, so the used ring's flags name the request that is being answered.
// They are cleared by the store that moves the used index. A later release must be able to continue
// from these formats:
//
//	note, in place of a head:  bits 31 to 16: its index | 15 to 10: noteTag    | 9 to 0: head
//	flags:                                                15 to 10: leavingTag | 9 to 0: head
//
// Its methods must be called within guard.
type backlog struct {
	heads  [ringSizeMax]uint16 // of the taken requests, by index
	places [ringSizeMax]uint16 // the index of each taken request, by head
}

const (
	headMask   = ringSizeMax - 1
	noteTag    = 0b101101 << 10
	leavingTag = 0b100000 << 10
)

// noted returns the head that the used ring notes at an index, if it has a note there.
func (r *ring) noted(index uint16) (head uint16, ok bool) {
	id := r.usedID(index)
	return uint16(id & headMask), id&^headMask == uint32(index)<<16|noteTag
}

func (r *ring) note(index, head uint16, log dirtyLog) {
	r.putUsedID(index, uint32(index)<<16|noteTag|uint32(head), log)
}

// waiting returns the head of the request at a place of the list.
func (r *ring) waiting(index uint16) uint16 {
	if head, ok := r.noted(index); ok {
		return head
	}
	return r.head(index)
}

// settle repairs the list after a kill during an answer, and clears the flags. That also turns
// kicks on, which another server may have turned off.
func (r *ring) settle() {
	used := r.usedIndex()
	if flags := load16(r.used, 0); flags&^headMask == leavingTag {
		head, listed := flags&headMask, false
		for i := uint16(1); i < min(r.availIndex()-used, r.size); i++ {
			listed = listed || r.waiting(used+i) == head
		}
		if !listed { // the first request has its place already
			r.note(used, head, nil)
		}
	}
	r.storeUsed(0, 0, nil)
}

// resume finds the places of the requests that the last server had taken. It writes the notes if
// that server, as in release 0.5, kept none.
func (b *backlog) resume(r *ring, used uint16, taken []uint16) {
	r.settle()
	listed := make([]uint16, len(taken))
	for i := range listed {
		listed[i] = r.waiting(used + uint16(i))
	}
	if !slices.Equal(slices.Sorted(slices.Values(listed)), slices.Sorted(slices.Values(taken))) {
		listed = taken
		for i, head := range listed {
			r.note(used+uint16(i), head, nil)
		}
	}
	for i, head := range listed {
		b.put(used+uint16(i), head)
	}
}

func (b *backlog) put(index, head uint16) {
	b.heads[index%ringSizeMax], b.places[head] = head, index
}

// vacate frees the first place for the answer to a request. It reports whether it has set the
// flags.
func (b *backlog) vacate(r *ring, used, head uint16, log dirtyLog) (flagged bool) {
	place := b.places[head]
	if _, noted := r.noted(used); place == used && !noted {
		return false
	}
	r.storeUsed(0, leavingTag|head, log)
	if place != used {
		first := b.heads[used%ringSizeMax]
		r.note(place, first, log)
		b.put(place, first)
	}
	return true
}

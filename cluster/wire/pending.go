package wire

import "iter"

// Pending holds the requests to which a connection owes answers, by the ids that these repeat. An
// id names a slot and how often it was used. So a late answer to a request that was withdrawn is
// not taken for that of another. It has no lock, and costs no memory for each request.
type Pending[T any] struct {
	slots []pendingSlot[T]
	free  []uint32
}

type pendingSlot[T any] struct {
	id   uint64
	used bool
	req  T
}

const slotBits = 24

// Len is how many requests there are.
func (p *Pending[T]) Len() int { return len(p.slots) - len(p.free) }

// Add takes a request in and returns its id, which is never 0.
func (p *Pending[T]) Add(req T) (id uint64) {
	var i uint32
	if k := len(p.free); k > 0 {
		i = p.free[k-1]
		p.free = p.free[:k-1]
	} else {
		i = uint32(len(p.slots))
		p.slots = append(p.slots, pendingSlot[T]{id: uint64(i)})
	}
	s := &p.slots[i]
	s.id += 1 << slotBits
	s.used, s.req = true, req
	return s.id
}

// Take takes out the request with this id, if there is one.
func (p *Pending[T]) Take(id uint64) (req T, ok bool) {
	i := id & (1<<slotBits - 1)
	if i >= uint64(len(p.slots)) || p.slots[i].id != id || !p.slots[i].used {
		return req, false
	}
	return p.removeAt(int(i)), true
}

func (p *Pending[T]) removeAt(i int) T {
	s := &p.slots[i]
	req := s.req
	*s = pendingSlot[T]{id: s.id}
	p.free = append(p.free, uint32(i))
	return req
}

// TakeIf takes out the requests that pick likes, one by one as they are looked at.
func (p *Pending[T]) TakeIf(pick func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		for i := range p.slots {
			if s := &p.slots[i]; s.used && pick(s.req) && !yield(p.removeAt(i)) {
				return
			}
		}
	}
}

// All are the requests that are there.
func (p *Pending[T]) All() iter.Seq[T] {
	return func(yield func(T) bool) {
		for i := range p.slots {
			if s := &p.slots[i]; s.used && !yield(s.req) {
				return
			}
		}
	}
}

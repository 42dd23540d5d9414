package client

import (
	"cmp"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// retainedItem is an acknowledged change that a power cut may still take back (R17).
type retainedItem struct {
	next  *retainedItem
	seq   uint64 // place among the session's acknowledgements
	term  uint64 // with order: its first number, which says for ever what came before what
	order uint64
	lsn   uint64 // the number it has now, which says whether it survived
	under uint64 // the term of that
	kind  wire.Kind
	index uint32
	off   uint32
	len   uint32
	data  []byte
	owner wire.Holder
}

// itemCost is charged for an item besides its payload: trims are not free either.
const itemCost = 128

var itemPool = sync.Pool{New: func() any { return new(retainedItem) }}

func (it *retainedItem) cost() int64 {
	n := int64(len(it.data))
	if n > 0 {
		n = max(n, blockSize) // a smaller payload keeps a whole buffer
	}
	return n + itemCost
}

func (it *retainedItem) overlaps(x *retainedItem) bool {
	return it.index == x.index && it.off/blockSize < (x.off+x.len+blockSize-1)/blockSize &&
		x.off/blockSize < (it.off+it.len+blockSize-1)/blockSize
}

// free gives the payload and the item back.
func (it *retainedItem) free() {
	if it.owner != nil {
		it.owner.Release()
	}
	*it = retainedItem{}
	itemPool.Put(it)
}

// retained are the items of a group in the order in which they were acknowledged. The session's mu
// guards it.
type retained struct {
	first, last *retainedItem
}

// add keeps what p changed.
func (k *retained) add(p *piece, seq uint64) *retainedItem {
	it := itemPool.Get().(*retainedItem)
	r := &p.req
	*it = retainedItem{seq: seq, term: r.Done.Term, order: r.Done.LSN, lsn: r.Done.LSN, under: r.Done.Term, kind: r.Kind, index: p.index(), off: r.IO.Off, len: r.IO.Len,
		data: r.Data, owner: r.Owner}
	if it.owner != nil {
		it.owner.Retain()
	}
	if k.first == nil {
		k.first = it
	} else {
		k.last.next = it
	}
	k.last = it
	return it
}

// flushed drops what was acknowledged up to seq, and returns how many bytes that frees.
func (k *retained) flushed(seq uint64) (n int64) {
	for k.first != nil && k.first.seq <= seq {
		n += k.pop()
	}
	return n
}

func (k *retained) pop() int64 {
	it := k.first
	if k.first = it.next; k.first == nil {
		k.last = nil
	}
	n := it.cost()
	it.free()
	return n
}

// durableBelow drops what a durable entry with this number made durable: a group is always at a
// prefix of its numbers (R1).
func (k *retained) durableBelow(lsn uint64) (n int64) {
	return k.dropIf(func(it *retainedItem) bool { return it.lsn < lsn })
}

// dropIf drops the items that f picks, and returns how many bytes that frees.
func (k *retained) dropIf(f func(*retainedItem) bool) (n int64) {
	var list retained
	for it := k.first; it != nil; {
		next := it.next
		if f(it) {
			n += it.cost()
			it.free()
		} else {
			list.append(it)
		}
		it = next
	}
	*k = list
	return n
}

func (k *retained) append(it *retainedItem) {
	it.next = nil
	if k.first == nil {
		k.first = it
	} else {
		k.last.next = it
	}
	k.last = it
}

// remove takes one item out, which the caller owns then.
func (k *retained) remove(it *retainedItem) {
	var list retained
	for x := k.first; x != nil; {
		next := x.next
		if x != it {
			list.append(x)
		}
		x = next
	}
	*k = list
}

// ordered lists the items that f picks, in the order in which they were first done.
func (k *retained) ordered(f func(*retainedItem) bool) []*retainedItem {
	var list []*retainedItem
	for it := k.first; it != nil; it = it.next {
		if f(it) {
			list = append(list, it)
		}
	}
	slices.SortFunc(list, func(a, b *retainedItem) int {
		return cmp.Or(cmp.Compare(a.term, b.term), cmp.Compare(a.order, b.order))
	})
	return list
}

// drop forgets all. A resending may still look at the items, so they go to the garbage collector.
func (k *retained) drop() (n int64) {
	for it := k.first; it != nil; it = it.next {
		n += it.cost()
		if it.owner != nil {
			it.owner.Release()
			it.owner, it.data = nil, nil
		}
	}
	*k = retained{}
	return n
}

// remember keeps what an acknowledged change wrote until it is flushed (R17). mu is held.
func (s *session) remember(sg *sgroup, p *piece) {
	if len(s.losses.ranges) > 0 {
		s.losses.heal(p)
	}
	if p.req.Flags&wire.FlagFUA != 0 {
		s.account(-sg.keep.durableBelow(p.req.Done.LSN))
		return
	}
	s.changes.acks++
	s.account(sg.keep.add(p, s.changes.acks).cost())
	s.markDirty(sg)
}

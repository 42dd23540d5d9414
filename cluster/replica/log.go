package replica

import (
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/load"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// log is how far this node has a group's log.
//
//	committed ─▶ tail: not known to be on every in-sync replica
//	· · · · · ┆ ─────────────────┬──────────────▶
//	       commit            journaled        last
//
// Entries are numbered without gaps (R1), so each of these is one number. The tail does not reach
// back to commit if the node has started since, or is being brought up to date.
type log struct {
	last      uint64   // staged here
	journaled uint64   // in our journal's file
	commit    uint64   // known to be on every in-sync replica
	tail      []*entry // up to last, oldest first

	restarts uint64 // how often numbers may have been taken back
}

// restart has the log go on behind lsn, with nothing that is not committed.
func (l *log) restart(lsn uint64) {
	l.release(len(l.tail))
	l.last, l.journaled, l.commit = lsn, lsn, 0
	l.restarts++
}

// endAt moves the end to where the store has it. A resync may have told of a later commit.
func (l *log) endAt(lsn uint64) {
	if lsn > l.last { // durable
		l.journaled = lsn
	}
	l.last, l.journaled, l.commit = lsn, min(l.journaled, lsn), min(l.commit, lsn)
	l.restarts++
}

// add takes the next entry, which is staged.
func (l *log) add(en *entry) {
	l.last = en.Number.LSN
	l.tail = append(l.tail, en)
}

// first is the oldest entry that can still be sent; last+1: there is none.
func (l *log) first() uint64 {
	if len(l.tail) == 0 {
		return l.last + 1
	}
	return l.tail[0].Number.LSN
}

// from returns the entries from lsn on, which must not be before first.
func (l *log) from(lsn uint64) []*entry { return l.tail[lsn-l.first():] }

// find returns an entry; nil: it is not here any more.
func (l *log) find(lsn uint64) *entry {
	if lsn < l.first() || lsn > l.last {
		return nil
	}
	return l.tail[lsn-l.first()]
}

// newest returns the newest uncommitted entry behind since that changes these blocks; 0: none.
// Repairs of a block count only if they are asked for: they leave its bytes as they are.
func (l *log) newest(key objstore.Key, first, count int, since uint64, repairs bool) uint64 {
	for i := len(l.tail) - 1; i >= 0; i-- {
		en := l.tail[i]
		if en.Number.LSN <= since {
			return 0
		}
		if en.touches(key, first, count) && (repairs || !en.renews) {
			return en.Number.LSN
		}
	}
	return 0
}

// commitTo moves the commit point to lsn, which every replica has that counts. It returns how many
// entries of the tail that commits. If nothing may be answered, it stops before the first entry
// that somebody waits for (R10).
func (l *log) commitTo(lsn uint64, answers bool) (n int) {
	for _, en := range l.tail {
		if en.Number.LSN > lsn {
			break
		}
		if !answers && en.req != nil {
			lsn = en.Number.LSN - 1
			break
		}
		n++
	}
	l.commit = max(l.commit, lsn)
	return n
}

// release lets go of the n oldest entries of the tail.
func (l *log) release(n int) {
	for _, en := range l.tail[:n] {
		en.free()
	}
	l.tail = l.tail[:copy(l.tail, l.tail[n:])]
}

// entry is one numbered operation between its number and its commit.
type entry struct {
	objstore.Entry
	owner  wire.Holder   // of Data
	change wire.ChangeID // of the request it is of
	part   wire.Part     // which of its entries
	basis  uint64        // the map index that it rests on (R27)
	req    *wire.Request // whom to answer when it is committed; nil: nobody
	gauge  *load.Gauge   // measures how long it takes to its commit; nil: it is not measured
	began  time.Duration // when it was numbered, since start

	renews bool // it gives a block the bytes that it had: readers need not wait for it
}

var entryPool = sync.Pool{New: func() any { return new(entry) }}

func getEntry() *entry { return entryPool.Get().(*entry) }

// free gives the entry and its data back.
func (en *entry) free() {
	if en.owner != nil {
		en.owner.Release()
	}
	if en.gauge != nil {
		en.gauge.Drop(en.began)
	}
	crcs := en.CRCs[:0]
	*en = entry{}
	en.CRCs = crcs
	entryPool.Put(en)
}

// touches says whether the entry changes one of these blocks.
func (en *entry) touches(key objstore.Key, first, count int) bool {
	if en.Key != key || en.Kind == objstore.KindNoop {
		return false
	}
	if en.Count == 0 { // a merge or a delete: the whole object
		return true
	}
	return int(en.First) < first+count && first < int(en.First)+int(en.Count)
}

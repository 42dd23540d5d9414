package objstore

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A read that misses the page cache usually blocks a thread, and the kernel allocates a page for
// it. On a fast drive that costs more than everything else in the request. So while misses are
// frequent, small random reads bypass the page cache, and go to the kernel in batches.
//
// The queue is only a shortcut. If a read fails in it for any reason, the caller repeats it with
// Read, which decides whether a block is bad (rule 12).

const (
	coldDepth     = 128 // reads in flight for each drive
	coldBlocksMax = 8   // of one read

	// So many misses within this time, 2,000 a second, send the next reads to the queue. Hard
	// drives never get there: they gain more from the page cache than from saved CPU time.
	coldMisses = 64
	coldWindow = 32 * time.Millisecond
	coldCredit = 1024

	coldSeenBits = 18 // the queue remembers about 2^18 reads
)

// coldReads decides which reads of a store are queued.
type coldReads struct {
	misses   atomic.Uint32
	sampled  atomic.Int64 // when misses last was a multiple of coldMisses, UnixNano
	credit   atomic.Int32 // reads that may still try the queue
	starting sync.Once
	queue    atomic.Pointer[readQueue] // nil until it is needed, or if there can be none
}

// ColdRead is a read that has a place in its drive's queue. Its owner must call Start.
type ColdRead struct {
	Tag any  // as given to Start
	OK  bool // the read's dst has the verified bytes

	queue  *readQueue
	slot   int
	buf    []byte // the queue's own: a drive that hangs may write to it much later
	dst    []byte
	sums   [coldBlocksMax]uint32
	file   *objFile
	watch  *watchSlot
	began  time.Time
	reader ColdReader // set while it is in flight; guarded by the queue's mutex
}

// ColdReader receives finished reads, several at a time. The list and its elements are valid during
// the call only. The call delays the drive's other queued reads, so it must not wait for long.
type ColdReader interface{ ColdReadsDone([]*ColdRead) }

// TryRead is Read with nowait. With ErrWouldBlock it may return a ColdRead, which gets the bytes
// without blocking a thread.
func (g *Group) TryRead(key Key, chain []VidGen, first, count int, dst []byte) (*ColdRead, error) {
	if c := &g.s.cold; c.credit.Load() > 0 {
		c.credit.Add(-1)
		if r := g.planColdRead(key, chain, first, count, dst); r != nil {
			g.s.noteMiss()
			return r, ErrWouldBlock
		}
	}
	err := g.Read(key, chain, first, count, dst, nil, true)
	if err == ErrWouldBlock {
		g.s.noteMiss()
	}
	return nil, err
}

func (s *Store) noteMiss() {
	c := &s.cold
	if c.misses.Add(1)%coldMisses != 0 {
		return
	}
	if now := time.Now().UnixNano(); time.Duration(now-c.sampled.Swap(now)) > coldWindow {
		return
	}
	c.starting.Do(func() { go s.runReadQueue() })
	if c.queue.Load() != nil {
		c.credit.Store(coldCredit)
	}
}

// planColdRead returns nil unless the blocks are one run of slots in an open file, and are neither
// in the page cache nor wanted there.
func (g *Group) planColdRead(key Key, chain []VidGen, first, count int, dst []byte) *ColdRead {
	if len(chain) == 0 || first < 0 || count < 1 || count > coldBlocksMax || first+count > BlocksPerObject || len(dst) < count*BlockSize {
		return nil
	}
	p := piece{g: g, key: key, chain: chain, first: first, count: count, nowait: true}
	if p.lookup() != nil || p.f == nil {
		return nil
	}
	var r *ColdRead
	if p.cells[0].kind() == cellSlot && p.run(0) == count {
		r = g.s.cold.queue.Load().admit(p.f, key, p.cells[0].value(), count)
	}
	if r == nil {
		p.f.release()
		return nil
	}
	r.dst = dst[:count*BlockSize]
	for i := range count {
		r.sums[i] = p.cells[i].sum
	}
	return r
}

// admit gives a read of count blocks from a file's slot on a place in the queue.
func (q *readQueue) admit(f *objFile, key Key, slot uint32, count int) *ColdRead {
	if f.nextRead.Swap(slot+uint32(count)) == slot {
		return nil // sequential: the kernel reads ahead
	}
	file, off, n := f.f.(*watchedFile).File, int64(slot)*BlockSize, count*BlockSize
	if !q.kernel.Uncached(file, off, int64(n)) || q.repeats(key, slot) {
		return nil
	}
	r := q.take()
	if r == nil {
		return nil
	}
	if !q.kernel.Prepare(r.slot, file, r.buf[:n], off) {
		q.free([]*ColdRead{r})
		return nil
	}
	r.file = f
	return r
}

// repeats reports that a slot was read recently. Its second read goes through the page cache, so
// that blocks in frequent use still get there.
func (q *readQueue) repeats(key Key, slot uint32) bool {
	const golden = 0x9e3779b97f4a7c15
	h := uint64(key) * golden
	h = (h ^ h>>32 + uint64(slot)) * golden
	return q.seen[h>>(64-coldSeenBits)].Swap(uint32(h)) == uint32(h)
}

// Start hands the read to the drive, and never blocks. If it returns false, the reader is not
// called. All reads of a store must name the same reader.
func (r *ColdRead) Start(reader ColdReader, tag any) bool {
	q := r.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		r.file.release()
		return false
	}
	r.Tag, r.OK, r.reader = tag, false, reader
	r.began = time.Now()
	r.watch = q.s.disk.watch.enter(callRead, &r.file.f.(*watchedFile).name)
	q.started <- r.slot
	return true
}

// verify copies the bytes that the drive returned, if they are complete and match their checksums.
func (r *ColdRead) verify(c vfs.Completion) bool {
	if c.Bytes != len(r.dst) {
		return false
	}
	copy(r.dst, r.buf)
	for i := range len(r.dst) / BlockSize {
		if Checksum(r.dst[i*BlockSize:][:BlockSize]) != r.sums[i] {
			return false
		}
	}
	return true
}

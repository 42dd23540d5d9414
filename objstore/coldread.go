package objstore

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A read that misses the page cache usually blocks a thread, and the kernel allocates a page for
// it. On a fast drive that costs more than everything else in the request. So while misses are
// frequent, random reads bypass the page cache, and go to the kernel in batches.
//
// The queue is only a shortcut. If a read fails in it for any reason, the caller repeats it with
// Read, which decides whether a block is bad (rule 12).

const (
	coldDepth     = 128         // reads in flight for each queue
	coldBlocksMax = pieceBlocks // of one read
	// So many places in the queue have a buffer for coldBlocksMax blocks, the others a small one.
	coldLarge, coldBlocksSmall = 32, 8

	// So many misses within this time, 640 a second, send the next reads to the queue. Hard drives
	// never get there: they gain more from the page cache than from saved CPU time.
	coldMisses = 64
	coldWindow = 100 * time.Millisecond
	coldCredit = 1024

	// After coldStreak misses in a row, only one small read in coldProbe asks the page cache.
	coldStreak, coldProbe = 64, 8
	// coldBatch reads that wait for their submission are enough for the drive to begin with.
	coldBatch = 5
)

// coldReads decides which reads of a store are queued.
type coldReads struct {
	misses   atomic.Uint32
	sampled  atomic.Int64  // when misses last was a multiple of coldMisses, UnixNano
	credit   atomic.Int32  // reads that may still try the queue
	streak   atomic.Uint32 // reads that have tried the queue since one was found in the page cache
	starting sync.Once
	queues   atomic.Pointer[[]*readQueue] // nil until they are needed, or if there can be none

	// blind says that the kernel cannot tell what is cached (Linux before 6.5). Then reads take the
	// queue on credit alone, and only those that have tried the page cache can renew it.
	blind atomic.Bool
	hits  atomic.Uint32 // while blind, since sampled
}

// queueOf returns the queue of a group. There must be credit.
func (c *coldReads) queueOf(group uint32) *readQueue {
	queues := *c.queues.Load()
	return queues[group%uint32(len(queues))]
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
	file   *objFile   // nil for a shard
	span   shard.Span // of a shard
	name   *string    // of the file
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
			g.s.noteQueued()
			return r, ErrWouldBlock
		}
	}
	err := g.Read(key, chain, first, count, dst, nil, true)
	if err == ErrWouldBlock {
		g.s.noteMiss()
	} else {
		g.s.noteHit()
	}
	return nil, err
}

// TryReadShard is Group.TryRead for a range of a shard (bench coded-read).
func (s *Store) TryReadShard(id shard.ID, dst []byte, off int64) (*ColdRead, error) {
	span, open := s.shards.Span(id, dst, off)
	if !open {
		return nil, ErrWouldBlock
	}
	if c := &s.cold; c.credit.Load() > 0 && !span.Sequential() {
		c.credit.Add(-1)
		file, at, n := span.Pages()
		if r := c.queueOf(uint32(id.Group)).admit(file.(*watchedFile), Key(id.Key+id.N), at, n); r != nil {
			r.span = span
			s.noteQueued()
			return r, ErrWouldBlock
		}
	}
	span.Release()
	if s.shards.TryRead(id, dst, off) != nil {
		s.noteMiss()
		return nil, ErrWouldBlock
	}
	s.noteHit()
	return nil, nil
}

func (s *Store) noteQueued() {
	if !s.cold.blind.Load() {
		s.noteMiss()
	}
}

func (s *Store) noteHit() {
	if s.cold.blind.Load() {
		s.cold.hits.Add(1)
	}
}

func (s *Store) noteMiss() {
	c := &s.cold
	if c.misses.Add(1)%coldMisses != 0 {
		return
	}
	now, hits := time.Now().UnixNano(), c.hits.Swap(0)
	if time.Duration(now-c.sampled.Swap(now)) > coldWindow || hits > coldMisses {
		return
	}
	c.starting.Do(func() { go s.runReadQueues() })
	if c.queues.Load() != nil {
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
	// The kernel reads ahead of a sequence, and a read has to wait for a write in flight.
	if slot, f := p.cells[0].value(), p.f; p.cells[0].kind() == cellSlot && p.run(0) == count &&
		!f.reads.sequential(slot, count) && f.f.inFlight.Load() == 0 {
		r = g.s.cold.queueOf(uint32(g.id)).admit(f.f.watchedFile, key, int64(slot)*BlockSize, count*BlockSize)
	}
	if r == nil {
		p.f.release()
		return nil
	}
	r.file, r.dst = p.f, dst[:count*BlockSize]
	for i := range count {
		r.sums[i] = p.cells[i].sum
	}
	return r
}

// admit gives a read of whole blocks of a file a place in the queue. key stands for the file.
func (q *readQueue) admit(f *watchedFile, key Key, off int64, n int) *ColdRead {
	if q.cached(f, off, n) || q.heat.hot(key, uint32(off/BlockSize)) {
		return nil
	}
	// Go runs the submitter on this processor, and so not before the caller has planned all its
	// reads. The drive would be idle until then (bench --ring cold-32).
	if len(q.started) >= coldBatch {
		runtime.Gosched()
	}
	r := q.take(n)
	if r == nil {
		return nil
	}
	if !q.kernel.Prepare(r.slot, f.File, r.buf[:n], off) {
		q.free([]*ColdRead{r})
		return nil
	}
	r.name = &f.name
	return r
}

// cached reports that a range was found in the page cache. It does not always look.
func (q *readQueue) cached(f *watchedFile, off int64, n int) bool {
	c := &q.s.cold
	streak := c.streak.Add(1)
	skip := streak > coldStreak && streak%coldProbe != 0 && n <= coldBlocksSmall*BlockSize
	if skip || c.blind.Load() || q.kernel.Uncached(f.File, off, int64(n)) {
		return false
	}
	c.streak.Store(0)
	return true
}

func (r *ColdRead) releaseFile() {
	if r.file != nil {
		r.file.release()
	} else {
		r.span.Release()
	}
}

// Start hands the read to the drive. If it returns false, the reader is not called. All reads of a
// store must name the same reader. With Store.Detach it never blocks.
func (r *ColdRead) Start(reader ColdReader, tag any) bool {
	q, w := r.queue, r.queue.s.disk.watch
	q.mu.Lock()
	if q.closed {
		q.mu.Unlock()
		r.releaseFile()
		return false
	}
	// A lone read is submitted at once, which saves a wake-up (bench coldread-1). The kernel does
	// not wait for a full queue there, but it may have to read the file's extents.
	alone := w.busy.Load() == 0 && !w.detached.Load()
	r.Tag, r.OK, r.reader = tag, false, reader
	r.began = time.Now()
	r.watch = w.enter(callRead, r.name)
	q.submitting.Add(1)
	defer q.submitting.Done()
	q.mu.Unlock()
	if !alone || q.kernel.Submit([]int{r.slot}) == 0 {
		q.started <- r.slot
	}
	return true
}

// verify copies the bytes that the drive returned, if they are complete and match their checksums.
func (r *ColdRead) verify(c vfs.Completion) bool {
	if r.file == nil {
		return c.Bytes > 0 && r.span.Fill(r.buf[:c.Bytes])
	}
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

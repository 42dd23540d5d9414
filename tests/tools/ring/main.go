// Ring keeps requests under way in a virtio ring, as a guest would, and needs no KVM.
//
//	ring [flags] SOCKET
//	ring -lines SOCKET     stays connected, and runs once for each line of flags on its input
//	ring -evict DIRECTORY
//
// SOCKET is that of a vhost-user-blk server. Blocks come in a random order without repetition. A
// run with writes ends with a flush, which counts for its time. Each block that ring writes has a
// stamp, and ring fails if a read returns another one. It prints, with times in µs:
//
//	requests a second, p50, p99, the longest, the machine's CPU time for a request, the mean time,
//	and the percentage of the processors' time that the machine's host stole, and the rate of the
//	slowest second as a share of the mean
//
// A write counts as one request together with the flushes and the journal's writes that follow it.
package main

import (
	"bufio"
	"encoding/binary"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/vhost/vhosttest"
)

var (
	reads   = flag.Int("reads", 100, "percent of the requests that read")
	size    = flag.Int("size", 4096, "bytes of a request")
	depth   = flag.Int("depth", 1, "requests under way")
	span    = flag.Int("span", 256<<20, "bytes of the disk to use")
	stride  = flag.Int("stride", 0, "bytes from one of the blocks that are used to the next; 0: their size")
	from    = flag.Int("from", 0, "where the span begins")
	length  = flag.Duration("time", 2*time.Second, "how long to run")
	once    = flag.Bool("once", false, "end early when every block was used")
	flushed = flag.Bool("flush", false, "follow each write with a flush")
	fsync   = flag.Bool("fsync", false, "follow each write with what ext4 does for fsync")
	burst   = flag.Bool("burst", false, "write as many blocks at once as the depth says, and then flush")
	fresh   = flag.Bool("fresh", false, "write in sequence beyond the span, where nothing was written before")
	pause   = flag.Duration("pause", 0, "mean time between two requests at depth 1")
	calm    = flag.Duration("calm", time.Second, "how long to wait for an idle machine")
	lines   = flag.Bool("lines", false, "take the flags of each run from a line of the input")
	evict   = flag.Bool("evict", false, "only remove the files of a directory from the page cache")
)

const (
	patience    = time.Minute
	bufferBytes = 64 << 20

	blockBytes       = 4096
	journalBytes     = 4 << 20 // at the end of the span
	transactionBytes = 2 * blockBytes
)

func main() {
	flag.Parse()
	if flag.NArg() != 1 {
		flag.Usage()
		os.Exit(64)
	}
	do := play
	if *evict {
		do = forget
	}
	if err := do(flag.Arg(0)); err != nil {
		fmt.Fprintln(os.Stderr, "ring:", err)
		os.Exit(1)
	}
}

func forget(dir string) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil // the nodes remove files meanwhile
		}
		fd, err := unix.Open(path, unix.O_RDONLY, 0)
		if err != nil {
			return nil
		}
		defer unix.Close(fd)
		return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)
	})
}

// disk is what ring knows across runs.
type disk struct {
	*vhosttest.Guest
	buffers  uint64
	counts   []uint32 // how often ring has written each block
	appended int      // bytes, with -fresh
	journal  int      // where its next write goes
}

// run is one measurement.
type run struct {
	*disk
	q      *vhosttest.Queue
	blocks []int
	slots  []slot
	sent   int
	wrote  bool
	took   []time.Duration
	ended  []time.Time
}

type slot struct {
	buffer uint64
	began  time.Time
	read   int   // the offset; -1: it is a write
	next   []int // what follows: the bytes of a write to the journal, or 0 for a flush
}

var (
	afterFlushed = []int{0}
	afterFsync   = []int{transactionBytes, 0, blockBytes, 0} // the last write is the commit block
)

func play(socket string) error {
	g, err := vhosttest.NewGuest(1, bufferBytes)
	if err != nil {
		return err
	}
	defer g.Close()
	if err := g.Connect(socket); err != nil {
		return err
	}
	diskBytes, err := g.Size()
	if err != nil {
		return err
	}
	if err := g.Start(); err != nil {
		return err
	}
	d := &disk{Guest: g, buffers: g.Alloc(bufferBytes), counts: make([]uint32, diskBytes/blockBytes)}
	if !*lines {
		return d.measure()
	}
	for input := bufio.NewScanner(os.Stdin); err == nil && input.Scan(); {
		flag.VisitAll(func(f *flag.Flag) { f.Value.Set(f.DefValue) })
		flag.CommandLine.Parse(strings.Fields(input.Text()))
		err = d.measure()
	}
	return err
}

func (d *disk) measure() (err error) {
	each := max(*size, transactionBytes)
	if *depth < 1 || *depth > vhosttest.Slots || *size < 1 || *size%blockBytes != 0 || *span < *size || *depth*each > bufferBytes ||
		*stride%blockBytes != 0 || *span < *stride || *from < 0 || (*from+*span)/blockBytes > len(d.counts) || *fsync && *span < journalBytes {
		return fmt.Errorf("%d requests of %d bytes in %d are not possible", *depth, *size, *span)
	}
	r := &run{disk: d, q: d.Queues[0], blocks: rand.Perm(*span / max(*size, *stride)), slots: make([]slot, *depth), took: make([]time.Duration, 0, 1<<16)}
	for i := range r.slots {
		r.slots[i].buffer = d.buffers + uint64(i*each)
		rand.NewChaCha8([32]byte{byte(i)}).Read(d.Memory[r.slots[i].buffer:][:each])
	}
	if err := r.flush(); err != nil { // a session's first flush goes to all groups
		return err
	}
	awaitCalm()
	load, began := r.load, time.Now()
	idle, stolen := machineTimes()
	if *burst {
		load = r.bursts
	}
	if err = load(began.Add(*length)); err == nil && r.wrote {
		err = r.flush()
	}
	if err != nil {
		return err
	}
	seconds, n := time.Since(began).Seconds(), len(r.took)
	idleNow, stolenNow := machineTimes()
	all := seconds * float64(runtime.NumCPU())
	var sum time.Duration
	for _, t := range r.took {
		sum += t
	}
	slices.Sort(r.took)
	fmt.Printf("%.1f %d %d %d %.1f %d %.0f %.2f\n", float64(n)/seconds, r.took[n/2].Microseconds(), r.took[n*99/100].Microseconds(),
		r.took[n-1].Microseconds(), (all-(idleNow-idle))*1e6/float64(n), sum.Microseconds()/int64(n), 100*(stolenNow-stolen)/all,
		r.slowestSecond(began))
	return nil
}

// slowestSecond compares the whole seconds of a run. It is 1 if there is none.
func (r *run) slowestSecond(began time.Time) float64 {
	counts, sum := make([]int, min(*length, time.Since(began))/time.Second), 0
	for _, t := range r.ended {
		if i := int(t.Sub(began) / time.Second); i < len(counts) {
			counts[i]++
			sum++
		}
	}
	if sum == 0 {
		return 1
	}
	return float64(slices.Min(counts)*len(counts)) / float64(sum)
}

func (r *run) load(end time.Time) error {
	for i := range r.slots {
		r.submit(i, time.Now())
	}
	for len(r.took) < r.sent {
		r.q.Kick()
		a, err := r.q.Wait(patience)
		if err != nil {
			return err
		}
		for more, now := true, time.Now(); more; a, more = r.q.Poll() {
			s := &r.slots[a.Slot]
			if err := r.check(a); err != nil {
				return err
			}
			if len(s.next) > 0 {
				r.follow(a.Slot)
				continue
			}
			r.took, r.ended = append(r.took, now.Sub(s.began)), append(r.ended, now)
			if now.Before(end) && (!*once || r.sent < len(r.blocks)) {
				r.submit(a.Slot, now)
			}
		}
	}
	return nil
}

// bursts counts the writes of all slots and their flush as one request.
func (r *run) bursts(end time.Time) error {
	for len(r.took) == 0 || time.Now().Before(end) {
		began := time.Now()
		for i := range r.slots {
			r.submit(i, began)
		}
		r.q.Kick()
		for range r.slots {
			if err := r.await(); err != nil {
				return err
			}
		}
		if err := r.flush(); err != nil {
			return err
		}
		r.took = append(r.took, time.Since(began))
	}
	return nil
}

func (r *run) submit(i int, now time.Time) {
	if *pause > 0 {
		time.Sleep(rand.N(2 * *pause))
		now = time.Now()
	}
	s, at := &r.slots[i], *from+r.blocks[r.sent%len(r.blocks)]*max(*size, *stride)
	r.sent++
	if s.began = now; rand.N(100) < *reads {
		s.read = at
		r.q.Add(i, vhosttest.Read, uint64(at), s.buffer, uint32(*size))
		return
	}
	if *fresh {
		at, r.appended = *span+r.appended, r.appended+*size
	}
	if *fsync {
		s.next = afterFsync
	} else if *flushed {
		s.next = afterFlushed
	}
	r.write(i, at, *size)
}

// follow sends the next of the requests that follow a slot's write.
func (r *run) follow(i int) {
	s := &r.slots[i]
	n := s.next[0]
	if s.next = s.next[1:]; n == 0 {
		r.q.Add(i, vhosttest.Flush, 0, 0, 0)
		return
	}
	if r.journal+n > journalBytes {
		r.journal = 0
	}
	r.write(i, *span-journalBytes+r.journal, n)
	r.journal += n
}

// write stamps both ends of each block with the block's number and how often it was written.
func (r *run) write(i, at, n int) {
	s := &r.slots[i]
	s.read, r.wrote = -1, true
	for k := 0; k < n && (at+k)/blockBytes < len(r.counts); k += blockBytes {
		block, b := (at+k)/blockBytes, r.Memory[s.buffer+uint64(k):]
		r.counts[block]++
		le.PutUint64(b, r.stamp(block))
		le.PutUint64(b[blockBytes-8:], r.stamp(block))
	}
	r.q.Add(i, vhosttest.Write, uint64(at), s.buffer, uint32(n))
}

var le = binary.LittleEndian

func (d *disk) stamp(block int) uint64 { return uint64(block)<<32 | uint64(d.counts[block]) }

// check verifies an answer's status, and the stamps of a read.
func (r *run) check(a vhosttest.Answer) error {
	if a.Status != 0 {
		return fmt.Errorf("a request failed with status %d", a.Status)
	}
	s := &r.slots[a.Slot]
	for k := 0; k < *size && s.read >= 0; k += blockBytes {
		block, b := (s.read+k)/blockBytes, r.Memory[s.buffer+uint64(k):]
		if first, last := le.Uint64(b), le.Uint64(b[blockBytes-8:]); r.counts[block] != 0 && (first != r.stamp(block) || last != first) {
			return fmt.Errorf("block %d has the stamps %x and %x; want %x", block, first, last, r.stamp(block))
		}
	}
	return nil
}

func (r *run) await() error {
	a, err := r.q.Wait(patience)
	if err != nil {
		return err
	}
	return r.check(a)
}

func (r *run) flush() error {
	r.slots[0].read = -1
	r.q.Add(0, vhosttest.Flush, 0, 0, 0)
	r.q.Kick()
	return r.await()
}

// awaitCalm waits for an idle machine. Nodes prepare journals and write checkpoints after a run
// with writes, which would slow the next run, of whichever cluster.
func awaitCalm() {
	const step = 50 * time.Millisecond
	for range *calm / step {
		before, _ := machineTimes()
		time.Sleep(step)
		if idle, _ := machineTimes(); idle-before >= 0.85*step.Seconds()*float64(runtime.NumCPU()) {
			return
		}
	}
}

// machineTimes are the seconds that all processors were idle or waited for a drive, and those that
// the host stole. Unlike the busy time in /proc/stat, they are not sampled.
func machineTimes() (idle, stolen float64) {
	var name string
	var user, nice, system, wait, irq, softIRQ float64
	stat, _ := os.ReadFile("/proc/stat")
	fmt.Sscan(string(stat), &name, &user, &nice, &system, &idle, &wait, &irq, &softIRQ, &stolen)
	return (idle + wait) / 100, stolen / 100
}

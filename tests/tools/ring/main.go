// Ring keeps requests under way in a virtio ring, as a guest would, and needs no KVM.
//
//	ring [flags] SOCKET
//	ring -lines SOCKET     stays connected, and runs once for each line of flags on its input
//	ring -evict DIRECTORY
//
// SOCKET is that of a vhost-user-blk server. Blocks come in a random order without repetition. A
// run with writes ends with a flush, which counts for its time. Ring prints:
//
//	requests a second, p50, p99 and the longest in µs, the machine's CPU time for a request in µs
package main

import (
	"bufio"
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

	"github.com/sheepdog-go/sheepdog/vhost/vhosttest"
)

var (
	reads   = flag.Int("reads", 100, "percent of the requests that read")
	size    = flag.Int("size", 4096, "bytes of a request")
	depth   = flag.Int("depth", 1, "requests under way")
	span    = flag.Int("span", 256<<20, "bytes of the disk to use")
	length  = flag.Duration("time", 2*time.Second, "how long to run")
	once    = flag.Bool("once", false, "end early when every block was used")
	flushed = flag.Bool("flush", false, "follow each write with a flush")
	lines   = flag.Bool("lines", false, "take the flags of each run from a line of the input")
	evict   = flag.Bool("evict", false, "only remove the files of a directory from the page cache")
)

const (
	patience    = time.Minute
	bufferBytes = 64 << 20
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

// run is one measurement.
type run struct {
	q      *vhosttest.Queue
	blocks []int
	slots  []slot
	sent   int
	wrote  bool
	took   []time.Duration
}

type slot struct {
	buffer     uint64
	began      time.Time
	needsFlush bool
}

func play(socket string) error {
	g, err := vhosttest.NewGuest(1, bufferBytes)
	if err != nil {
		return err
	}
	defer g.Close()
	if err := g.Connect(socket); err != nil {
		return err
	}
	if _, err := g.Size(); err != nil {
		return err
	}
	if err := g.Start(); err != nil {
		return err
	}
	buffers := g.Alloc(bufferBytes)
	if !*lines {
		return measure(g, buffers)
	}
	for input := bufio.NewScanner(os.Stdin); err == nil && input.Scan(); {
		flag.VisitAll(func(f *flag.Flag) { f.Value.Set(f.DefValue) })
		flag.CommandLine.Parse(strings.Fields(input.Text()))
		err = measure(g, buffers)
	}
	return err
}

func measure(g *vhosttest.Guest, buffers uint64) (err error) {
	if *depth < 1 || *depth > vhosttest.Slots || *size < 512 || *span < *size || *depth**size > bufferBytes {
		return fmt.Errorf("%d requests of %d bytes in %d are not possible", *depth, *size, *span)
	}
	r := &run{q: g.Queues[0], blocks: rand.Perm(*span / *size), slots: make([]slot, *depth), took: make([]time.Duration, 0, 1<<16)}
	for i := range r.slots {
		r.slots[i].buffer = buffers + uint64(i**size)
		rand.NewChaCha8([32]byte{byte(i)}).Read(g.Memory[r.slots[i].buffer:][:*size])
	}
	if err := r.flush(); err != nil { // a session's first flush goes to all groups
		return err
	}
	awaitCalm()
	began, idle := time.Now(), idleTime()
	if err = r.load(began.Add(*length)); err == nil && r.wrote {
		err = r.flush()
	}
	if err != nil {
		return err
	}
	seconds, n := time.Since(began).Seconds(), len(r.took)
	busy := seconds*float64(runtime.NumCPU()) - (idleTime() - idle)
	slices.Sort(r.took)
	fmt.Printf("%.0f %d %d %d %.1f\n", float64(n)/seconds, r.took[n/2].Microseconds(), r.took[n*99/100].Microseconds(),
		r.took[n-1].Microseconds(), busy*1e6/float64(n))
	return nil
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
			if a.Status != 0 {
				return fmt.Errorf("a request failed with status %d", a.Status)
			}
			if s.needsFlush {
				s.needsFlush = false
				r.q.Add(a.Slot, vhosttest.Flush, 0, 0, 0)
				continue
			}
			r.took = append(r.took, now.Sub(s.began))
			if now.Before(end) && (!*once || r.sent < len(r.blocks)) {
				r.submit(a.Slot, now)
			}
		}
	}
	return nil
}

func (r *run) submit(i int, now time.Time) {
	s, kind := &r.slots[i], uint32(vhosttest.Read)
	if s.began = now; rand.N(100) >= *reads {
		kind, s.needsFlush, r.wrote = vhosttest.Write, *flushed, true
	}
	r.q.Add(i, kind, uint64(r.blocks[r.sent%len(r.blocks)]**size), s.buffer, uint32(*size))
	r.sent++
}

func (r *run) flush() error {
	r.q.Add(0, vhosttest.Flush, 0, 0, 0)
	r.q.Kick()
	a, err := r.q.Wait(patience)
	if err == nil && a.Status != 0 {
		err = fmt.Errorf("a flush failed with status %d", a.Status)
	}
	return err
}

// awaitCalm waits up to a second for an idle machine. Nodes prepare journals and write checkpoints
// after a run with writes, which would slow the next run, of whichever cluster.
func awaitCalm() {
	const step = 50 * time.Millisecond
	for range time.Second / step {
		before := idleTime()
		if time.Sleep(step); idleTime()-before >= 0.85*step.Seconds()*float64(runtime.NumCPU()) {
			return
		}
	}
}

// idleTime is the seconds that all processors were idle or waited for a drive. Unlike the busy time
// in /proc/stat, it is not sampled.
func idleTime() float64 {
	var name string
	var user, nice, system, idle, wait float64
	stat, _ := os.ReadFile("/proc/stat")
	fmt.Sscan(string(stat), &name, &user, &nice, &system, &idle, &wait)
	return (idle + wait) / 100
}

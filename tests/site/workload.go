package main

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/site/machine"
	"github.com/sheepdog-go/sheepdog/tests/site/model"
)

const blocksPerMiB = 1 << 20 / model.BlockSize

// habits make the guests differ.
type habits struct {
	pause    time.Duration // the longest between two bursts of requests
	shutdown time.Duration // it keeps writing for so long after the power button
}

func drawHabits(r *rand.Rand) habits {
	const s = time.Second
	return habits{
		pause:    pick(r, []time.Duration{1 * s, 4 * s, 4 * s, 8 * s, 8 * s, 120 * s}),
		shutdown: pick(r, []time.Duration{0, 0, 0, 2 * s, 15 * s}),
	}
}

// life is one boot of a guest. It judges each result by the guest's model.
type life struct {
	*guest
	machine  *machine.Machine
	rand     *rand.Rand
	capacity int // blocks

	// The guest's mutex guards these.
	request   machine.Request
	issued    time.Time // zero between requests
	condemned bool      // a person is replacing it, so it may get errors
}

func (g *guest) live(m *machine.Machine) {
	l := &life{guest: g, machine: m, capacity: m.Capacity, rand: rand.New(rand.NewPCG(g.site.seed, uint64(g.site.tally.stamps.Add(1))))}
	g.site.log.note("%s boots", g)
	g.site.lastBoot.Store(time.Now().Unix())
	g.mu.Lock()
	g.disk.Crash()
	g.idle.Crash()
	g.life = l
	g.mu.Unlock()
	if mib := g.mib.Load(); int64(m.Capacity) < mib*blocksPerMiB {
		g.site.failf("%s finds %d blocks on a disk of %d MiB", g, m.Capacity, mib)
	}
	for first := 0; first < l.capacity; first += machine.BlocksMax {
		l.do(machine.Request{Op: machine.Read, First: first, Count: machine.BlocksMax})
	}
	l.readOthers()
	l.work()
	if l.rand.IntN(2) == 0 {
		l.writeIdle()
	}
	for end := time.Now().Add(g.shutdown); time.Now().Before(end); g.site.sleep(time.Second) {
		l.do(l.draw(false))
		l.do(machine.Request{Op: machine.Flush})
	}
	l.do(machine.Request{Op: machine.Flush})
	g.site.log.note("%s has shut down", g)
	l.do(machine.Request{Op: machine.Off})
}

// work returns at the power button.
func (l *life) work() {
	for burst := time.After(0); ; {
		pings := l.pings
		if l.replaced() {
			pings = nil
		}
		select {
		case <-burst:
			for range 1 + l.rand.IntN(5) {
				l.do(l.draw(false))
			}
			// A replaced guest tries for the disk that its successor has not written.
			if l.replaced() {
				l.writeIdle()
			}
			if l.replaced() || l.rand.IntN(10) == 0 {
				l.readOthers()
			}
			burst = time.After(time.Duration(l.rand.Int64N(int64(l.pause))))
		case end := <-l.rushes:
			for time.Now().Before(end) {
				l.do(l.draw(true))
			}
		case answered := <-pings:
			l.do(machine.Request{Op: machine.Ping})
			close(answered)
		case <-l.machine.Button:
			return
		case <-l.machine.Ended:
			runtime.Goexit()
		}
	}
}

func (l *life) readOthers() {
	l.do(machine.Request{Op: machine.Read, Disk: machine.Idle, Count: sideBlocks})
	l.do(machine.Request{Op: machine.Read, Disk: machine.ReadOnly, Count: sideBlocks})
}

func (l *life) writeIdle() {
	l.do(machine.Request{Op: machine.Write, Disk: machine.Idle, First: l.rand.IntN(sideBlocks), Count: 1, Stamp: uint32(l.site.tally.stamps.Add(1))})
	l.do(machine.Request{Op: machine.Flush, Disk: machine.Idle})
}

func (l *life) replaced() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.life != l
}

// draw prefers the first blocks and those around 4 MiB, so that reads meet recent writes. Deep
// requests fill the disk's queue.
func (l *life) draw(deep bool) machine.Request {
	r := l.rand
	const read, write, flush = machine.Read, machine.Write, machine.Flush
	op := pick(r, []machine.Op{read, read, read, write, write, write, write, flush, flush, machine.Zero})
	if op == flush {
		return machine.Request{Op: op}
	}
	count := 1 + r.IntN(8)
	if deep {
		count = 1 + r.IntN(machine.ScatteredMax)
	} else if r.IntN(60) == 0 {
		count = 1 + r.IntN(machine.BlocksMax)
	}
	first := pick(r, []int{r.IntN(16), 4*blocksPerMiB - 12 + r.IntN(16), r.IntN(l.capacity - count + 1)})
	request := machine.Request{Op: op, First: first, Count: count, Scattered: deep}
	if op == write {
		request.Stamp = uint32(l.site.tally.stamps.Add(1))
	}
	return request
}

// do ends the goroutine when the machine has ended, or has got an error that it should not.
func (l *life) do(r machine.Request) {
	writes := r.Op == machine.Write || r.Op == machine.Zero
	var written func()
	disk := &l.disk
	if r.Disk == machine.Idle {
		disk = &l.idle
	}
	l.mu.Lock()
	replacedBefore := l.life != l
	if l.request, l.issued = r, time.Now(); writes && !replacedBefore {
		written = disk.Write(l.issued, r.First, slices.Repeat(model.Image{r.Stamp}, r.Count))
	}
	l.mu.Unlock()

	report, err := l.machine.Do(r)

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.issued = (time.Time{}); err != nil {
		runtime.Goexit()
	}
	l.site.tally.requests.Add(1)
	l.capacity = report.Capacity
	switch {
	case report.Failed && !l.condemned:
		l.site.fatalf("%s gets an I/O error for its %v, and nobody has replaced it", l.guest, r)
	case report.Failed:
	case writes && replacedBefore:
		l.site.fatalf("%s was replaced, and its old QEMU completes a %v", l.guest, r)
	case l.life != l: // the result of a request from before counts for nothing
	case writes:
		written()
	case r.Op == machine.Flush:
		disk.Flushed(time.Now())
	case r.Disk == machine.ReadOnly:
		if !slices.Equal(report.Stamps, cdImage) {
			l.site.fatalf("%s gets the stamps %v for its %v", l.guest, report.Stamps, r)
		}
	case r.Op == machine.Read:
		if err := disk.Read(r.First, report.Stamps); err != nil {
			l.site.fatalf("%s gets wrong data for its %v: %v", l.guest, r, err)
		}
	}
}

// rush keeps the guest's queue full for a while, unless it is off or waits for a request.
func (g *guest) rush(d time.Duration) {
	select {
	case g.rushes <- time.Now().Add(d):
	case <-time.After(100 * time.Millisecond):
	}
}

// condemn tells the verdict that a person is about to take the disk from the running guest.
func (g *guest) condemn() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.life.condemned = true
}

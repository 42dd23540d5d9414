package vhost

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/vhost/vhosttest"
)

func TestV1DeviceNeverGetsGuestMemory(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	at, b := r.buffer(4096, 1)
	r.add(0, proto.TypeWrite, 0, at, 4096)
	req := r.submitted()
	if b[0] = 2; req.Data[0] != 1 {
		t.Error("the guest changed a write that was submitted")
	}
	r.disk.do(req)
	r.answered(0, proto.StatusOK)

	r.add(0, proto.TypeRead, 0, at, 4096)
	req = r.submitted()
	req.Data[0] = 3
	req.From.Queue(syscall.EIO).Flush()
	if r.answered(0, proto.StatusIOError); b[0] != 2 {
		t.Error("bytes of a failed read reached the guest")
	}
}

func TestV2BadRingStopsItsQueue(t *testing.T) {
	const next, write, indirect = proto.DescNext, proto.DescWrite, proto.DescIndirect
	type desc struct {
		address     uint64
		length      uint32
		flags, next uint16
	}
	const buffer, table = 1 << 20, 2 << 20
	header, status := desc{buffer, 16, next, 1}, desc{buffer + 16, 1, write, 0}
	for name, c := range map[string]struct {
		direct, table []desc
		heads         []uint16
	}{
		"head beyond the ring":    {heads: []uint16{vhosttest.RingSize}},
		"too many requests":       {direct: []desc{header, status}, heads: make([]uint16, vhosttest.RingSize+1)},
		"next beyond the ring":    {direct: []desc{{buffer, 16, next, vhosttest.RingSize}}},
		"loop":                    {direct: []desc{header, {buffer, 0, write | next, 1}}},
		"unmapped":                {direct: []desc{header, {1 << 40, 1, write, 0}}},
		"ends beyond memory":      {direct: []desc{header, {buffer, 1 << 30, write, 0}}},
		"address wraps":           {direct: []desc{header, {1<<64 - 1, 513, write, 0}}},
		"readable after writable": {direct: []desc{{buffer + 16, 1, write | next, 1}, {buffer, 16, 0, 0}}},
		"no status":               {direct: []desc{{buffer, 16, 0, 0}}},
		"short header":            {direct: []desc{{buffer, 15, next, 1}, status}},
		"nested table":            {direct: []desc{{table, 16, indirect, 0}}, table: []desc{{table + 16, 32, indirect, 0}, header, status}},
		"empty table":             {direct: []desc{{table, 0, indirect, 0}}},
		"next beyond the table":   {direct: []desc{{table, 16, indirect, 0}}, table: []desc{header, status}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, Config{})
			for at, list := range map[uint64][]desc{r.q.Desc: c.direct, table: c.table} {
				for i, d := range list {
					r.q.Put(at+16*uint64(i), d.address, d.length, d.flags, d.next)
				}
			}
			if c.heads == nil {
				c.heads = []uint16{0}
			}
			for _, head := range c.heads {
				r.q.Offer(head)
			}
			r.start()
			r.broken()
			if base, err := r.Stop(0); base != 0 || err != nil {
				t.Errorf("the queue stopped at %d, %v", base, err)
			}
		})
	}
}

func TestV2HeadIsTakenOnce(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	r.add(0, proto.TypeFlush, 0, 0, 0)
	defer r.disk.do(r.submitted())
	r.add(0, proto.TypeFlush, 0, 0, 0)
	r.broken()
}

// A request may be cut anywhere, and its descriptors are not read again.
func TestV2DescriptorsAreReadOnce(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	copy(r.disk.data, bytes.Repeat([]byte{7}, 512))
	table, header := r.Alloc(4096), r.Alloc(16)
	at, b := r.buffer(4096, 0xee)
	r.q.Put(r.q.Desc, header, 10, proto.DescNext, 5)
	r.q.Put(r.q.Desc+5*16, table, 48, proto.DescIndirect, 0)
	r.q.Put(table, header+10, 6, proto.DescNext, 2)
	r.q.Put(table+32, at, 100, proto.DescWrite|proto.DescNext, 1)
	r.q.Put(table+16, at+1000, 413, proto.DescWrite, 0)
	r.q.Offer(0)
	r.q.Kick()
	req := r.submitted()
	clear(r.Memory[table:][:48])
	r.disk.do(req)
	if a, err := r.q.Wait(patience); err != nil || a.Written != 513 || bytes.Count(b, []byte{7}) != 512 || b[1412] != proto.StatusOK {
		t.Errorf("answer %+v, %v, with %d bytes of data and status %d", a, err, bytes.Count(b, []byte{7}), b[1412])
	}
}

func TestV2MemoryThatShrank(t *testing.T) {
	for _, kind := range []uint32{proto.TypeRead, proto.TypeWrite} {
		r := started(t)
		at := r.Alloc(4096)
		must(t, unix.Ftruncate(r.MemoryFD, int64(at)))
		r.add(0, kind, 0, at, 4096)
		r.broken()
	}
}

func TestV3RegionOutlivesItsRemoval(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	r.disk.data[0] = 7
	fd, extra, err := vhosttest.SharedMemory(4096)
	must(t, err)
	defer unix.Close(fd)
	defer unix.Munmap(extra)
	region := proto.Words(0, 1<<32, 4096, 1<<32, 0)

	r.add(0, proto.TypeRead, 0, 1<<32, 512) // it waits for its region
	if _, err := r.q.Wait(patience); err != vhosttest.ErrBroken {
		t.Fatal(err)
	}
	r.call(proto.AddMemReg, region, fd)
	req := r.submitted()
	r.call(proto.RemMemReg, region)
	if n := mappings(t, fd); n != 2 {
		t.Errorf("the region is mapped %d times during its request", n)
	}
	r.disk.do(req)
	if r.answered(0, proto.StatusOK); extra[0] != 7 || mappings(t, fd) != 1 {
		t.Errorf("read %d; the region is mapped %d times", extra[0], mappings(t, fd))
	}
	if r.shutdown(); mappings(t, r.MemoryFD) != 1 {
		t.Error("the server still maps the guest's memory")
	}
}

// mappings counts how often this process maps a file in memory.
func mappings(t *testing.T, fd int) (n int) {
	var st unix.Stat_t
	must(t, unix.Fstat(fd, &st))
	maps, err := os.ReadFile("/proc/self/maps")
	must(t, err)
	for line := range strings.Lines(string(maps)) {
		if strings.Contains(line, "memfd:guest") && strings.Fields(line)[4] == fmt.Sprint(st.Ino) {
			n++
		}
	}
	return n
}

func TestV4SuccessorRepeatsInOrder(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	at := r.Alloc(512)
	var old []*block.Request
	for _, slot := range []int{3, 1, 2, 0} {
		r.add(slot, proto.TypeWrite, uint64(slot)*512, at, 512)
		old = append(old, r.submitted())
	}
	r.disk.do(old[2])
	r.answered(2, proto.StatusOK)
	r.call(proto.GetFeatures, nil) // the disk's signature is written by now, or just after
	time.Sleep(moment)

	r.Disconnect()
	for !old[0].Gone.Load() {
		time.Sleep(time.Millisecond)
	}
	r.start()
	r.add(4, proto.TypeWrite, 4*512, at, 512)
	r.quiet() // the old requests could overwrite what follows them
	for _, i := range []int{0, 1, 3} {
		r.disk.do(old[i])
	}
	for _, slot := range []int{3, 1, 0, 4} {
		req := r.submitted()
		if req.Offset != uint64(slot)*512 {
			t.Fatalf("got the request of slot %d, want %d", req.Offset/512, slot)
		}
		r.disk.do(req)
		r.answered(slot, proto.StatusOK)
	}
	r.quiet()
	if got := r.disk.predecessors; !slices.Equal(got, []string{"", r.disk.Signature()}) {
		t.Errorf("predecessors %q", got)
	}
}

// spiedMarks calls kill before and after each store.
type spiedMarks struct {
	sharedMarks
	kill func()
}

func (m spiedMarks) store(head uint16, mark uint64) {
	m.kill()
	m.sharedMarks.store(head, mark)
	m.kill()
}

func heapRing(t testing.TB, b []byte, size uint16) (*memory, *ring) {
	m := newMemory([]*region{{bytes: b}})
	r, err := mapRing(m, layout{size: size, descAt: 0, availAt: 256, usedAt: 512})
	must(t, err)
	return m, r
}

// killAtEveryStep has servers take and answer requests in any order, and replace each other, with
// or without the marks. At each of their stores, a successor must find exactly the unanswered
// requests.
func killAtEveryStep(t *testing.T, migrates bool) {
	const size, first = 8, 1<<16 - 20
	guest, shared := make([]byte, 1024), make(sharedMarks, size)
	_, ring := heapRing(t, guest, size)
	ring.publish(first, nil)
	offered, seen := uint16(first), uint16(first)
	le.PutUint16(ring.avail.bytes[2:], offered)
	var unanswered []uint16 // as the guest knows
	kill := func() {
		for ; seen != ring.usedIndex(); seen++ {
			i := slices.Index(unanswered, uint16(ring.usedID(seen)))
			if i < 0 {
				t.Fatalf("answer %d is to request %#x, but the guest waits for %v", seen, ring.usedID(seen), unanswered)
			}
			unanswered = slices.Delete(unanswered, i, i+1)
		}
		l := ledger{marks: make(sharedMarks, size)}
		for head := range uint16(size) {
			if !migrates {
				l.marks.store(head, shared.load(head))
			}
		}
		_, l.ring = heapRing(t, bytes.Clone(guest), size)
		got := l.resume()
		for i := l.next; i != offered && len(got) <= size; i++ {
			got = append(got, l.ring.waiting(i))
		}
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(unanswered))) {
			t.Fatalf("it would answer %v, but the guest waits for %v", got, unanswered)
		}
	}
	ring.stored = kill
	random := rand.New(rand.NewPCG(1, 2))
	l := ledger{ring: ring, marks: spiedMarks{shared, kill}}
	taken := l.resume()
	for range 2000 {
		switch head := uint16(random.IntN(size)); {
		case random.IntN(20) == 0:
			if migrates && random.IntN(2) == 0 {
				clear(shared)
				taken = nil
			}
			l = ledger{ring: ring, marks: l.marks}
			if got := l.resume(); !slices.Equal(got, taken) {
				t.Fatalf("resumed %v, want %v", got, taken)
			}
		case l.next != offered && random.IntN(2) == 0:
			head = ring.waiting(l.next)
			l.take(head)
			taken = append(taken, head)
		case slices.Contains(taken, head):
			l.answer(head, 1, nil)
			taken = slices.DeleteFunc(taken, func(h uint16) bool { return h == head })
		case !slices.Contains(unanswered, head):
			le.PutUint16(ring.avail.bytes[4+2*(offered%size):], head)
			offered, unanswered = offered+1, append(unanswered, head)
			le.PutUint16(ring.avail.bytes[2:], offered)
		}
	}
	if offered-first < 100 {
		t.Errorf("only %d requests", offered-first)
	}
}

func TestV4KillAtEveryStep(t *testing.T) { killAtEveryStep(t, false) }
func TestV7KillAtEveryStep(t *testing.T) { killAtEveryStep(t, true) }

// Later releases must continue from this memory, and refuse a format that they do not know.
func TestInflightFormat(t *testing.T) {
	f := make(inflight, inflightBytes(2))
	copy(f, "sheepvu\x01signed")
	copy(f[4096+8192:], proto.Words(9<<17|1<<16|5, 0, 8<<17|1<<16|6, 7<<17))
	l := ledger{}
	_, l.ring = heapRing(t, make([]byte, 1024), 8)
	l.ring.publish(5, nil)
	signature, err := f.adopt()
	l.marks, _ = f.marksOf(1)
	if heads := l.resume(); err != nil || signature != "signed" || !slices.Equal(heads, []uint16{3, 2}) || l.next != 7 {
		t.Errorf("signature %q, %v, heads %v, next %d", signature, err, heads, l.next)
	}
	if a, b := l.ring.waiting(5), l.ring.waiting(6); a != 3 || b != 2 {
		t.Errorf("the backlog of a server that kept none is %d, %d", a, b)
	}
	f[7]++
	if _, err := f.adopt(); err == nil {
		t.Error("an unknown format was accepted")
	}
}

func TestV5StopDrainsAndFlushes(t *testing.T) {
	t.Parallel()
	r := started(t)
	r.disk.manual.Store(true)
	r.add(0, proto.TypeWrite, 0, r.Alloc(512), 512)
	write := r.submitted()
	stopped := make(chan error, 1)
	go func() {
		base, err := r.Stop(0)
		if err == nil && base != 1 {
			err = fmt.Errorf("the queue stopped at %d", base)
		}
		stopped <- err
	}()
	r.quiet()
	r.disk.do(write)
	r.answered(0, proto.StatusOK)
	flush := r.submitted()
	if r.quiet(); flush.Op != block.Flush || len(stopped) > 0 {
		t.Fatalf("a %v is pending, and the queue has stopped: %v", flush.Op, len(stopped) > 0)
	}
	flush.From.Queue(syscall.ENOSPC)
	r.submitted().From.Queue(errors.New("writes were lost"))
	must(t, <-stopped)

	r.disk.manual.Store(false)
	r.add(0, proto.TypeFlush, 0, 0, 0)
	r.quiet()
	r.call(proto.GetVringBase, proto.Words(1))
	must(t, r.Start())
	r.answered(0, proto.StatusIOError) // the guest learns of the loss
	r.do(proto.TypeFlush, 0, 0, 0)
}

func TestV5WrittenPagesAreLogged(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	at := r.Alloc(3*4096) + 512
	r.add(0, proto.TypeRead, 0, at, 8192)
	req := r.submitted()
	fd, log, err := vhosttest.SharedMemory(4096)
	must(t, err)
	defer unix.Close(fd)
	defer unix.Munmap(log)
	r.call(proto.SetLogBase, proto.Words(4096, 0), fd)
	r.call(proto.SetFeatures, proto.Words(r.Features|proto.FeatureLogAll))
	time.Sleep(moment)
	clear(log) // the hypervisor has copied what was logged so far
	r.disk.do(req)
	r.answered(0, proto.StatusOK)
	for _, address := range []uint64{at, at + 4096, at + 8191, r.q.Header(0) + 16, r.q.Used} {
		if page := address / 4096; log[page/8]&(1<<(page%8)) == 0 {
			t.Errorf("address %#x is not logged", address)
		}
	}
	r.call(proto.SetFeatures, proto.Words(r.Features))
	clear(log)
	r.disk.manual.Store(false)
	if r.do(proto.TypeRead, 0, at, 512); slices.Max(log) != 0 {
		t.Error("pages are logged after the migration")
	}
}

func TestV6FullDiskMakesWritesWait(t *testing.T) {
	t.Parallel()
	r := started(t)
	r.disk.manual.Store(true)
	at, _ := r.buffer(512, 7)
	r.add(0, proto.TypeWrite, 0, at, 512)
	r.submitted().From.Queue(fmt.Errorf("write: %w", syscall.ENOSPC)).Flush()
	r.disk.manual.Store(false)
	r.add(1, proto.TypeFlush, 0, 0, 0)
	for range 2 {
		if a, err := r.q.Wait(patience); err != nil || a.Status != proto.StatusOK {
			t.Fatalf("answer %+v, %v", a, err)
		}
	}
	r.disk.mu.Lock()
	defer r.disk.mu.Unlock()
	if r.disk.data[511] != 7 {
		t.Error("the write was not repeated")
	}
}

// The available ring has long lost the write's head, and the target gets no inflight memory.
func TestV7TargetFindsAnOvertakenRequest(t *testing.T) {
	for _, without := range []uint64{0, proto.FeatureEventIndex} {
		r := newRig(t, Config{})
		r.Without = without
		r.start()
		r.disk.manual.Store(true)
		at, _ := r.buffer(512, 7)
		r.add(5, proto.TypeWrite, 512, at, 512)
		old := r.submitted()
		for range vhosttest.RingSize + 3 {
			r.do(proto.TypeGetID, 0, r.q.Header(9), proto.IDBytes)
		}
		r.Disconnect()
		for !old.Gone.Load() {
			time.Sleep(time.Millisecond)
		}
		old.From.Queue(syscall.EIO)
		r.add(1, proto.TypeFlush, 0, 0, 0)

		r.DropInflight()
		r.disk.manual.Store(false)
		r.start()
		r.answered(5, proto.StatusOK)
		r.answered(1, proto.StatusOK)
		if r.do(proto.TypeRead, 512, at+512, 512); r.Memory[at+512] != 7 {
			t.Error("the write was not repeated")
		}
	}
}

// Later releases must continue from this ring. Request 4 was being answered, and has displaced 2.
func TestBacklogFormat(t *testing.T) {
	guest := make([]byte, 1024)
	copy(guest[256:], proto.Words(3<<16|2<<32|3<<48, 4))
	copy(guest[512:], proto.Words(0x8004, 0, 0x0002_b402<<32))
	l := ledger{marks: make(sharedMarks, 8)}
	_, l.ring = heapRing(t, guest, 8)
	l.resume()
	if got := []uint16{l.ring.waiting(0), l.ring.waiting(1), l.ring.waiting(2)}; !slices.Equal(got, []uint16{4, 3, 2}) || le.Uint16(guest[512:]) != 0 {
		t.Errorf("backlog %v, flags %#x", got, le.Uint16(guest[512:]))
	}
}

// machineState is what savevm keeps of a guest.
type machineState struct {
	rings  []byte
	queues []vhosttest.Queue
}

func (r *rig) stopAll() {
	for i := range r.Queues {
		_, err := r.Stop(i)
		must(r.t, err)
	}
}

func (r *rig) save() (s machineState) {
	s.rings = bytes.Clone(r.Memory[:r.Queues[1].Header(vhosttest.Slots)])
	for _, q := range r.Queues {
		s.queues = append(s.queues, *q)
	}
	return s
}

func (r *rig) load(s machineState) {
	r.stopAll()
	r.DropInflight()
	copy(r.Memory, s.rings)
	for i, q := range r.Queues {
		*q = s.queues[i]
	}
	must(r.t, r.Start())
}

func TestV8OldMemoryNeverWritesANewerDisk(t *testing.T) {
	for _, busy := range []int{0, 1} { // the queue that is used after savevm
		r := newRig(t, Config{})
		at, reset := r.Alloc(512), r.save()
		write := func(queue int, status uint8) {
			t.Helper()
			r.q = r.Queues[queue]
			r.add(0, proto.TypeWrite, 0, at, 512)
			r.answered(0, status)
		}
		r.start()
		write(0, proto.StatusOK)
		r.stopAll()
		saved := r.save()
		must(t, r.Start())
		r.load(saved) // nothing has happened since
		write(busy, proto.StatusOK)

		r.load(saved)
		r.load(saved) // a second attempt changes nothing
		write(0, proto.StatusIOError)
		r.shutdown()
		r.listen(Config{})
		r.start()
		write(1, proto.StatusIOError)

		r.load(reset)
		write(0, proto.StatusOK)
		r.stopAll()
		must(t, r.Start())
		write(1, proto.StatusOK)
	}
}

func TestV8ReadOnlyDiskIsNeverNewer(t *testing.T) {
	r := newRig(t, Config{ReadOnly: true})
	r.start()
	at := r.Alloc(512)
	r.do(proto.TypeRead, 0, at, 512)
	r.stopAll()
	saved := r.save()
	must(t, r.Start())
	r.do(proto.TypeRead, 0, at, 512)
	r.load(saved)
	r.do(proto.TypeRead, 0, at, 512)
}

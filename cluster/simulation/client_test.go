package simulation

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// process is a client's: a program with a cluster client of its own, a guest of a machine's NBD
// server, or an NVMe host.
type process struct {
	w    *sim
	host string

	// One of these three is set.
	p    *world.Program
	at   *machine // whose NBD server it uses
	nvme *world.NVMeHost

	dead atomic.Bool // what it is told from now on nobody hears

	mu    sync.Mutex // guards what follows
	guest *world.NBD // its connection; nil: not attached yet
}

// program starts a program that follows only its volume, as sheep-nbd does. Every fourth follows
// the whole map.
func (w *sim) program(volume string) (*process, error) {
	n, disks := w.clients.Add(1), []string{volume}
	if n%4 == 0 {
		disks = nil
	}
	p := &process{w: w, host: fmt.Sprint("c", n)}
	var err error
	p.p, err = w.TryProgramAt(p.host, 10*time.Second, w.placeOf(p.host), disks...)
	return p, err
}

// placeOf puts most programs beside a machine or into a zone, whose secondaries then answer their
// reads (R26). A program keeps a host of its own, so that it can be cut off from them.
func (w *sim) placeOf(host string) *client.Place {
	if w.near != nil {
		return &client.Place{Hosts: []string{w.near.machine.Load().Host}}
	}
	r := rand.New(rand.NewPCG(w.seed, uint64(wire.Checksum([]byte(host)))))
	switch machines := w.Machines(); r.IntN(8) {
	case 0:
		return nil
	case 1:
		return &client.Place{Zone: fmt.Sprint("z", r.IntN(3))}
	default:
		return &client.Place{Hosts: []string{machines[r.IntN(len(machines))].Host}}
	}
}

// guest starts one of a machine's.
func (m *machine) guest() (*process, error) {
	if m.Node() == nil {
		return nil, errors.New("no node")
	}
	return &process{w: m.w, host: fmt.Sprint("g", m.w.clients.Add(1)), at: m}, nil
}

// disk is an opened VDI.
type disk interface {
	Do(op *client.Op) error
	Close() error
}

// open tries once to open a volume. by says whose session it uses: guests of one daemon share it.
func (p *process) open(name string) (d disk, by any, err error) {
	if p.nvme != nil {
		d, err := p.connect(name)
		return d, p, err
	}
	if p.p != nil {
		d, err := p.w.TryOpen(p.p.Client, name)
		return d, p, err
	}
	n := p.at.Node()
	g, err := p.at.Attach(p.host, name)
	if err != nil {
		return nil, nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dead.Load() {
		p.w.wg.Go(g.Kill)
		return nil, nil, errors.New("killed")
	}
	p.guest = g
	p.w.seen.add(nbdGuests)
	return g, n, nil
}

// superseded says that a program has seen a history which a rescue has given up.
func (p *process) superseded() bool { return p.p != nil && !p.w.Map().Continues(p.p.Map()) }

// kill ends the process: nothing it did not hear before counts as heard.
func (p *process) kill() {
	if p.dead.Swap(true) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.p != nil {
		p.w.wg.Go(p.p.Kill)
	} else if p.nvme != nil {
		p.w.Net.Kill(p.host)
	} else if p.guest != nil {
		p.w.wg.Go(p.guest.Kill)
	}
}

// session is one opening of a volume by one process.
type session struct {
	id    int
	slot  *slot
	v     *volume
	p     *process
	d     disk
	by    any // whose VDI session it is: two sessions by the same do not fence each other
	born  int64
	over  atomic.Bool // its disk fails everything
	wrote atomic.Bool // it is no heir any more
	told  atomic.Bool // it was told that something is lost, and could not be sent again
}

// slot has a volume used by one client after another.
type slot struct {
	w *sim
	v *volume

	handover uint64      // the index of the one by which its clients may have to take the volume over
	retired  atomic.Bool // it has ended, or its volume is being handed over (set under the volume's mu)
	shrinks  atomic.Bool // its next client only cuts the volume's tail off

	mu sync.Mutex // guards what follows
	p  *process
}

// stopped says that the slot starts no more clients.
func (s *slot) stopped() bool { return s.w.stopped(s.v) || s.retired.Load() }

// use runs until the world's clients are stopped.
func (s *slot) use(seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 3))
	w := s.w
	defer s.retired.Store(true) // also if its volume is undeleted later
	for !s.stopped() {
		if w.resting.Load() || w.stranded.Load() {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		p, err := s.start(rng)
		if err != nil {
			time.Sleep(200 * time.Millisecond)
			continue
		}
		w.using.Add(1)
		s.session(p, rng)
		if p.p != nil && p.p.Stats.OwnReads.Load() > 0 {
			w.seen.add(localReads)
		}
		if p.p != nil && p.p.Stats.OwnFallbacks.Load() > 0 {
			w.seen.add("local-reads: one fell back to the primary")
		}
		if rng.IntN(3) == 0 && !p.dead.Load() && p.p != nil {
			p.p.Close()
		}
		p.kill()
		w.using.Add(-1)
	}
}

func (s *slot) start(rng *rand.Rand) (p *process, err error) {
	anyKind := !s.v.shared && s.w.near == nil && s.w.aims == nil && !s.shrinks.Load()
	if anyKind && s.w.has[nvmeHosts] && s.v.users.Load() == 1 && rng.IntN(2) == 0 {
		p = s.w.host()
	}
	switch {
	case p != nil:
	case anyKind && rng.IntN(2) == 0:
		s.w.mu.Lock()
		m := s.w.machines[rng.IntN(len(s.w.machines))]
		s.w.mu.Unlock()
		p, err = m.guest()
	default:
		p, err = s.w.program(s.v.name)
	}
	if err == nil {
		s.mu.Lock()
		s.p = p
		s.mu.Unlock()
	}
	return p, err
}

// session opens the volume and has workers use it until it is over.
func (s *slot) session(p *process, rng *rand.Rand) {
	w, v := s.w, s.v
	var d disk
	var by any
	for d == nil {
		if s.stopped() || w.resting.Load() || w.stranded.Load() || p.dead.Load() || p.at != nil && p.at.Node() == nil || p.superseded() {
			return
		}
		var err error
		if d, by, err = p.open(v.name); err != nil {
			d = nil
			if v.users.Load() == 1 && !v.isClosed() { // or the grant is a living host's
				w.revokeHosts(v.name)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	if w.stranded.Load() || w.stopped(v) { // after a rescue, the name may be another volume's
		return
	}
	v.mu.Lock()
	if s.retired.Load() { // sessions are born in the order in which they write
		v.mu.Unlock()
		return
	}
	x := &session{id: len(v.sessions) + 1, slot: s, v: v, p: p, d: d, by: by, born: w.seq.Add(1)}
	v.sessions = append(v.sessions, x)
	v.mu.Unlock()
	w.event("session %d of %s by %s", x.id, v.name, p.host)
	if s.handover != 0 {
		x.takeOver(rng)
	}
	if p.p != nil && s.shrinks.Swap(false) && x.lives() {
		x.shrink()
		d.Close()
		return
	}
	var wg sync.WaitGroup
	for range 2 {
		r := rand.New(rand.NewPCG(rng.Uint64(), 4))
		wg.Go(func() {
			for x.lives() && !s.shrinks.Load() {
				if w.aims == nil { // which makes its own requests
					x.step(r)
				}
				time.Sleep(time.Duration(r.Int64N(int64(80 * time.Millisecond))))
			}
		})
	}
	wg.Wait()
	if !p.dead.Load() && !x.over.Load() {
		if rng.IntN(2) == 0 {
			x.flush()
		}
		d.Close()
	}
}

// lives says that the session shall make more requests.
func (s *session) lives() bool {
	return !s.p.w.stopped(s.v) && !s.p.w.resting.Load() && !s.over.Load() && !s.p.dead.Load()
}

func (w *sim) stopped(v *volume) bool {
	select {
	case <-w.stop:
		return true
	default:
	}
	return v.isClosed()
}

// Registers of a volume: places where something is at stake. Blocks that large writes and small
// ones share, the seam of two objects, sectors of one block.
const (
	volumeBytes = 64 << 20
	objectBytes = client.ObjectSize
	blockBytes  = client.BlockSize
	sectorBytes = 512
	largeBytes  = 64 << 10
)

func (w *sim) newVolume(name string, shared bool, groupOf func(index uint32) state.GroupID) *volume {
	fourth, sectors, sector := uint64(3), [2]uint64{5 * blockBytes, 5*blockBytes + 7*sectorBytes}, uint64(sectorBytes)
	if w.uses(largeWrites) { // writes that reach it take several slots of a store's queue
		fourth = 32 << (w.seed % 2)
	}
	if w.wholeBlocks {
		sectors[1], sector = 6*blockBytes, blockBytes
	}
	v := &volume{name: name, shared: shared, regs: []register{
		{off: 0, len: blockBytes}, {off: blockBytes, len: blockBytes}, {off: 2 * blockBytes, len: blockBytes}, {off: fourth * blockBytes, len: blockBytes},
		{off: objectBytes - blockBytes, len: blockBytes}, {off: objectBytes, len: blockBytes},
		{off: objectBytes + 600*blockBytes, len: blockBytes},
		{off: 2*objectBytes + sectors[0], len: sector}, {off: 2*objectBytes + sectors[1], len: sector},
		{off: 3 * objectBytes, len: blockBytes}, {off: 4 * objectBytes, len: blockBytes}, {off: 5 * objectBytes, len: blockBytes}, {off: 7*objectBytes - blockBytes, len: blockBytes},
		{off: 14 * objectBytes, len: blockBytes},
	}}
	if w.aims != nil {
		v.regs = aimedRegisters()
	}
	if v.fixed = len(v.regs); w.has[resizing] {
		v.regs = append(v.regs, register{off: volumeBytes, len: blockBytes})
	}
	for i, r := range v.regs {
		v.regs[i].group = groupOf(uint32(r.off / objectBytes))
	}
	return v
}

// step does one operation, of a kind and at a place that chance picks.
func (s *session) step(r *rand.Rand) {
	all := s.registers()
	first := r.IntN(all)
	last := first + 1
	if r.IntN(4) == 0 && (first == 0 || first == 2 || first == 4) {
		last++
	}
	large := first == 0 && r.IntN(3) == 0
	if large {
		last = 4
	}
	fua := r.IntN(10) == 0
	// so much that it is asked first which objects there are
	if r.IntN(30) == 0 {
		s.do([]wire.Kind{wire.KindZero, wire.KindTrim}[r.IntN(2)], 0, all, false, fua)
		return
	}
	switch k := r.IntN(20); {
	case k < 9:
		s.do(wire.KindWrite, first, last, large, fua)
	case k < 15:
		s.do(wire.KindRead, first, last, large, false)
	case k < 16:
		s.do(wire.KindZero, first, last, large, fua)
	case k < 17 && s.v.regs[first].len == blockBytes:
		s.do(wire.KindTrim, first, last, large, fua)
	default:
		s.flush()
	}
}

// flush does nothing for an NVMe host. Its Flush is empty, and covers no earlier client's writes.
func (s *session) flush() {
	if s.p.nvme == nil {
		s.do(wire.KindFlush, 0, 0, false, false)
	}
}

// do is one operation on registers next to each other, and what became of it.
func (s *session) do(kind wire.Kind, first, last int, large, fua bool) (answered bool) {
	w, v := s.p.w, s.v
	fua = fua || s.p.nvme != nil // NV5
	e := &event{kind: kind, sess: s, first: first, last: last, fua: fua, began: w.Now()}
	op := &client.Op{Kind: kind, FUA: fua && kind != wire.KindRead}
	if first < last {
		op.Off = v.regs[first].off
		op.Len = v.regs[last-1].off + v.regs[last-1].len - op.Off
		if large {
			op.Len = max(op.Len, largeBytes)
		}
	}
	e.call = w.seq.Add(1)
	e.value = uint64(e.call)
	switch kind {
	case wire.KindRead:
		op.Data = make([]byte, op.Len)
	case wire.KindWrite:
		op.Data = make([]byte, op.Len)
		for i, word := 0, w.word(e.value); i < len(op.Data); i += 8 {
			binary.LittleEndian.PutUint64(op.Data[i:], word)
		}
	}
	v.begin(e)
	repeats := s.repeats()
	err := s.d.Do(op)
	if s.p.nvme != nil && w.Now()-e.began > 5*time.Millisecond {
		e.attempts = 1
	}
	if s.p.dead.Load() {
		w.done.unknown.Add(1)
		return false
	}
	at := w.seq.Add(1)
	if err != nil {
		w.done.refused.Add(1)
		s.refused(e, err)
		if w.noRoom(e, err) && s.repeats() == repeats {
			e.refused = at
		}
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	w.done.ops.Add(1)
	if kind == wire.KindRead {
		e.got = v.contents(w, op.Off, op.Data, first, last)
	}
	e.ret = at
	return true
}

// repeats rises with every request that the session's cluster client may have sent again.
func (s *session) repeats() int64 {
	var c *client.Client
	switch {
	case s.p.nvme != nil: // any of its requests may be
		return s.p.w.seq.Add(1)
	case s.p.at != nil:
		c = s.by.(*daemon.Node).Client()
	default:
		c = s.p.p.Client
	}
	return c.Stats.Retries.Load() + c.Stats.Reconnects.Load()
}

// refused judges an error. A client sees none, but: its session was taken away, or of a shared disk
// a loss was told, or there is no room for a write.
func (s *session) refused(e *event, err error) {
	w, v := s.p.w, s.v
	v.mu.Lock()
	stolen, deleted := v.stolen || s.slot.retired.Load(), v.closed
	v.mu.Unlock()
	var code syscall.Errno
	switch {
	case deleted, s.p.superseded():
		s.over.Store(true)
	case errors.Is(err, world.ErrDisconnected): // whether it was done is not known
		w.done.broken.Add(1)
		s.over.Store(true)
	case stolen && s.p.at != nil && errors.As(err, &code): // NBD has no word for why
		s.over.Store(true)
	case s.tooLate(err):
		s.over.Store(true)
	case errors.Is(err, client.ErrClosed):
		s.over.Store(true)
	case strings.Contains(err.Error(), "is fenced") || strings.Contains(err.Error(), "was deleted"):
		s.over.Store(true)
		if !stolen {
			w.t.Errorf("%s: %v, though nobody took it over", e.kind, err)
		}
	case w.noRoom(e, err):
	case v.shared && errors.Is(err, syscall.EIO) && (w.resumed() || strings.Contains(err.Error(), "the session expired meanwhile")):
	case s.lostWhileExpired(err), s.lostInHandover(e, err):
		s.told.Store(true)
	default:
		w.t.Errorf("session %d of %s: %s at #%d: %v", s.id, v.name, e.kind, e.call, err)
	}
}

// lostWhileExpired reports that all copies lost unflushed writes while the session had expired, and
// a snapshot or a switch did not wait for it. NBD does not say why, but the node counts the loss.
func (s *session) lostWhileExpired(err error) bool {
	if !errors.Is(err, syscall.EIO) || !s.p.w.resumed() {
		return false
	}
	if s.p.at != nil {
		return s.by.(*daemon.Node).Client().Stats.Lost.Load() > 0
	}
	return strings.Contains(err.Error(), "while the session was expired") || strings.Contains(err.Error(), "acknowledged writes to this range were lost")
}

// contents are the values of registers in what was read.
func (v *volume) contents(w *sim, off uint64, data []byte, first, last int) (got []uint64) {
	for _, r := range v.regs[first:last] {
		part := data[r.off-off : r.off-off+r.len]
		x := binary.LittleEndian.Uint64(part)
		for i := 8; i < len(part); i += 8 {
			if y := binary.LittleEndian.Uint64(part[i:]); y != x {
				w.t.Errorf("%s at %d: torn: %d at its beginning, %d at %d", v.name, r.off, x, y, i)
				break
			}
		}
		got = append(got, w.value(x))
	}
	return got
}

// all reads every register of a disk. One behind its end counts as zero.
func (v *volume) all(w *sim, size int64, do func(*client.Op) error) ([]uint64, error) {
	var got []uint64
	for n, r := range v.regs {
		if int64(r.off) >= size && n >= v.fixed {
			got = append(got, 0)
			continue
		}
		op := &client.Op{Kind: wire.KindRead, Off: r.off, Len: r.len, Data: make([]byte, r.len)}
		if err := do(op); err != nil {
			return nil, err
		}
		got = append(got, v.contents(w, r.off, op.Data, n, n+1)...)
	}
	return got, nil
}

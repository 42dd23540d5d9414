// Package simulation runs whole clusters in one process, in virtual time, while everything breaks
// that can: true daemons with all that `sheep daemon` runs (tests/world), used by programs with a
// cluster client of their own and by guests of the daemons' NBD servers. A test package; it has
// nothing else.
//
// # Fault model
//
// Processes: a daemon is killed at any moment and what it wrote to files stays (its guardian says
// so to the others, or is gone too); it is stopped and goes on later with what it believed before;
// it gets no processor time for seconds, while its clock runs on; it ends cleanly; programs and
// guests are killed, or leave in the middle of long trims and zeroes. A machine loses its power,
// alone, with others or all in the same instant: of what was not synced a part is there later, down
// to torn sectors, in any order; names in directories likewise. Raft's log is taken to be synced,
// as it is.
//
// Network: bytes arrive in order or not at all (TCP). Any direction between any two hosts, or two
// groups of them, is cut for a while, and what was sent then arrives after it; connections are
// reset and lose what was under way, and the first new one may be refused; links are slow, each
// differently. Clients' hosts too. So messages are lost, late, repeated (by who sends them again)
// and overtaken by those of other connections. Gossip always works: it decides nothing. Some
// clusters have a peer network, and a link to either network fails or flaps.
//
// Disks: writes and syncs fail with EIO, a few calls long, and reads while all copies are there,
// since what the only good copy cannot read is lost; or all calls from some moment on: a disk that
// dies, loses its names, becomes read-only or is shut down by its file system. Some machines have
// two; then it is the second, or one that groups are just being moved from or to. A store that is
// at its end for it is opened again, after a power cut, by a person's word. Many seeds keep hardly
// any table in memory and hardly any file open, so that the paths to a cold object are walked all
// the time. Something else fills file systems, those that write in place and those that copy on
// write, and frees them again.
//
// Files: a bit flips in an object, or in any other file of a node, while all copies are there. A
// node loses its raft log, its node.json or its first directory. Where it cannot repair that by
// itself, the operator does what the manual says (damage_test.go).
//
// Disasters: a majority of the voters is destroyed, often while a survivor's raft log lags, and the
// cluster is rescued. The lost nodes rejoin or are replaced (rescue_test.go).
//
// People: nodes join, are drained, taken back, removed; snapshots are taken and deleted, clones
// made, written and deleted; VDIs are created and deleted, and rolled back; a VDI is taken from who
// has it. With half of the seeds, VDIs get another number of copies. What was deleted
// or rolled back is brought back from the trash. Some clusters are secure, and some begin at an
// older level and are raised. Some have VDIs with a code (codes_test.go).
//
// Each kind of fault has a line in the table in fault_test.go; -sim.kinds=disk,pause has only
// those. Each seed also draws some of the features in features_test.go, such as encryption, live
// migration, NVMe hosts or a mirror; -sim.with and -sim.without overrule that.
//
// Not modelled: disks that lie about syncs, clocks that run at different speeds, messages that are
// forged, memory that flips.
//
// # What is checked
//
// Every register (blocks that small and large writes share, sectors of a block, the seam of two
// objects) has a history that some order explains (porcupine). A write without an answer may take
// effect until its group has served a later session (R14), and once, however often it is sent
// (invariant 7). On a shared VDI one that was under way when all members of its group ended, or its
// session, fails. When all members of a group's set ended and power was lost, a register may fall
// back to what it had since the last flush, but what a living client was answered is there again
// (R17); a snapshot taken before that client had sent it again may lack it. A snapshot holds one
// point in time, for ever. At the end, when everything is healed: every request is answered, every
// group is whole, replicas are equal byte by byte, all nodes agree on the same map; what is deleted
// is collected; no goroutine is left. At every instant: no lease without being in service
// and no read answered without a lease (invariant 4), no set resumed while a member serves (R6);
// no layer that its node's map does not know (R27);
// each copy in sync has what is committed (invariant 1), is no mixture (R11), and holds the same
// versions of objects as its primary's where nothing is under way. aftermath_test.go says what must
// survive a rescue. At the end the offline export equals what clients read (offline_test.go).
// Every stripe has its K+M shards then, and every shard has a record.
//
// Under go test a seed fixes what is done and when, and goroutines still run in any order. Under
// tests/replay it fixes every step. A seed that fails prints the command.
package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

var (
	simSeed   = flag.Uint64("sim.seed", 0, "run this seed only")
	simRepeat = flag.Int("sim.repeat", 1, "so many times")
	simSeeds  = flag.Int("sim.seeds", 4, "how many seeds")
	simFirst  = flag.Uint64("sim.first", 0, "first seed; 0: by chance, so that every run has new ones")
	simFaults = flag.Int("sim.faults", 10, "faults in one run")
	simLong   = flag.Int("sim.long", 0, "faults in the life of one cluster, after which its memory is as before; 0: not")
	simCopies = flag.Int("sim.copies", 0, "copies of each object; 0: two or three, by the seed")
	simKinds  = flag.String("sim.kinds", "", "only these kinds of faults, by commas; they are in fault_test.go")
	simLevel  = flag.Int("sim.level", 0, "level at which clusters begin; 0: by the seed")
)

func TestSimulation(t *testing.T) {
	tier.Slow(t)
	gc := debug.SetGCPercent(400) // a run holds little, and makes much garbage
	t.Cleanup(func() { debug.SetGCPercent(gc) })
	covered := seeded.Cover(t)
	seeded.Each(t, seeds(*simSeeds), func(t *testing.T, seed uint64) {
		t.Parallel()
		covered.Add(outcomeOf(simulate(t, seed, beginningOf(seed))))
	})
}

// seeds are those that the flags name, or n new ones.
func seeds(n int) []uint64 {
	if *simSeed != 0 {
		return slices.Repeat([]uint64{*simSeed}, *simRepeat)
	}
	return seeded.Range(*simFirst, n)
}

// simulate runs one seed, and returns what happened in it.
func simulate(t *testing.T, seed uint64, b beginning) *tally {
	var w *sim
	synctest.Test(t, func(t *testing.T) {
		w = newSim(t, seed, b)
		if w.build() {
			switch {
			case w.near != nil:
				w.liveNear()
			case w.aims != nil:
				w.aims.live(w)
			default:
				w.live(*simFaults)
			}
			if !w.abandoned {
				w.conclude()
			}
		}
		w.endAll()
	})
	unknown := 0
	for _, v := range w.volumes {
		bad, u := v.linearizable(w.losses)
		unknown += u
		for _, b := range bad {
			t.Error(b)
		}
	}
	for _, b := range w.badSnapshots() {
		t.Error(b)
	}
	d := &w.done
	t.Logf("seed %d: %d machines, %d operations answered, %d unknown, %d refused, %d connections of guests broken, %d faults, %d snapshots, %d rollbacks, %d resumes, %d losses, index %d, %v; %d histories not decided", seed, len(w.machines),
		d.ops.Load(), d.unknown.Load(), d.refused.Load(), d.broken.Load(), d.faults.Load(), d.snapshots.Load(), d.rollbacks.Load(), d.resumes.Load(), len(w.losses), w.Map().Index, w.ended, unknown)
	return &w.seen
}

// build makes a cluster and the volumes, and begins to use them.
func (w *sim) build() bool {
	r := w.rng
	if r := seeded.Stream(w.seed, smallCaches); w.uses(smallCaches) { // hardly anything is kept in memory
		w.tables, w.files, w.checkpoints = 1+r.Int64N(30<<10), 1+r.IntN(3), time.Duration(200+r.IntN(1000))*time.Millisecond
	}
	n := 3 + min(r.IntN(3), r.IntN(3))
	if r.IntN(10) == 0 {
		n = 6 + r.IntN(4)
	}
	copies := 3
	if r.IntN(6) == 0 {
		copies = 2
	}
	if *simCopies > 0 {
		copies = *simCopies
	}
	if w.near != nil {
		copies, n = 3, 5 // a quorum survives two replicas
	}
	if w.aims != nil {
		copies, n = w.aims.copies, w.aims.nodes
	}
	if w.code.Encodes() {
		copies, n = w.code.Parity+1, max(n, w.code.Shards()+r.IntN(2))
	}
	if w.uses(zones) {
		n = max(n, 5)
	}
	for i := range n {
		zone, vnodes := "", 64
		if w.has[zones] {
			zone = fmt.Sprint("z", i%3)
		}
		if i >= max(3, copies, w.code.Shards()) && r.IntN(5) == 0 {
			vnodes = []int{0, 32, 128}[r.IntN(3)]
		}
		w.addMachine(zone, vnodes)
	}
	if !w.format(copies) {
		return false
	}
	for _, kv := range [][2]string{{"resume-wait", fmt.Sprint(3+r.IntN(10), "s")}, {"rebuild-after", fmt.Sprint(10+r.IntN(60), "s")}} {
		if _, err := w.Try(time.Second, &state.Command{Set: &state.Set{Key: kv[0], Value: kv[1]}}); err != nil {
			w.t.Error(err)
		}
	}
	w.event("level %d, %d nodes, %d copies, %d bytes of tables and %d files kept, with %v", w.level, n, copies, w.tables, w.files, w.has)
	w.uses(oldLevel)
	w.uses(twins)
	if w.has[mirroring] {
		w.addStandby()
	}
	w.beginCoding()
	if w.near != nil {
		w.near.machine.Store(w.machines[r.IntN(n)])
	}
	volumes := 2
	if w.aims != nil {
		volumes = 1
	}
	for i := range volumes {
		if v := w.create(w.name("v", i), i == volumes-1 && w.uses(shared)); v != nil {
			w.useVolume(v)
		}
	}
	return true
}

// format starts all machines and makes a cluster of them. The founder of a secure cluster begins
// alone.
func (w *sim) format(copies int) bool {
	w.copies = copies
	first := len(w.machines)
	if w.has[secure] {
		first = 1
	}
	request := manage.FormatRequest{Copies: copies, PGs: 4}
	if w.uses(manyGroups) {
		request.PGs = 16
	}
	if w.aims != nil {
		request.MinCopies, request.PGs = w.aims.minCopies, w.aims.groups
	}
	for _, m := range w.machines[:first] {
		m.run()
	}
	if err := w.TryFormat(request); err != nil {
		w.t.Errorf("format: %v", err)
		return false
	}
	w.seen.add(fmt.Sprint("level: began at ", w.Map().Level()))
	for _, m := range w.machines[first:] {
		m.run()
	}
	return w.until(30*time.Second, "the new cluster serves", w.WholeNow)
}

// create makes a VDI; nil when that did not work.
func (w *sim) create(name string, shared bool) *volume {
	res, err := w.try(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: volumeBytes, Shared: shared, Code: w.codeFor(), Encryption: w.encryptionFor(shared)}})
	if err != nil {
		w.event("create %s: %v", name, err)
		return nil
	}
	return w.volume(name, shared, res.Vid)
}

// volume is the model of a VDI that is there.
func (w *sim) volume(name string, shared bool, vid uint32) *volume {
	var d *state.VDI
	var m *state.Map
	for d == nil {
		m = w.Map()
		if d = m.VDI(vid); d == nil {
			time.Sleep(20 * time.Millisecond)
		}
	}
	v := w.newVolume(name, shared, func(index uint32) state.GroupID { return place(m.GroupFor(d, index)) })
	v.family, v.since, v.gens = d.RootGen, m.Index, map[uint64]bool{d.Gen: true}
	w.mu.Lock()
	w.volumes = append(w.volumes, v)
	w.mu.Unlock()
	return v
}

// useVolume has clients use a volume from now on: one, or two of a shared one.
func (w *sim) useVolume(v *volume) {
	n := 1
	if v.shared {
		n = 2
	}
	for range n {
		w.startSlot(&slot{w: w, v: v})
	}
}

func (w *sim) startSlot(s *slot) {
	s.v.users.Add(1)
	seed := w.seq.Add(1) ^ int64(w.seed)
	w.wg.Go(func() {
		defer s.v.users.Add(-1)
		s.use(uint64(seed))
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.slots = append(w.slots, s)
}

// live lets the cluster be used while n faults happen.
func (w *sim) live(n int) {
	quiet := make(chan struct{})
	done := make(chan struct{})
	go func() { defer close(done); w.watch(quiet) }()
	stopAdmin := make(chan struct{})
	var admins sync.WaitGroup
	employ := func(name string, pause time.Duration, act func(*sim, *rand.Rand)) {
		admins.Go(func() {
			w.repeat(seeded.Stream(w.seed, "administrator for "+name), stopAdmin, pause, func(r *rand.Rand) { act(w, r) })
		})
	}
	employ("VDIs", 2500*time.Millisecond, (*sim).administrate)
	employ(bases, 100*time.Millisecond, (*sim).keepBases)
	for _, f := range features {
		if w.has[f.name] && f.act != nil {
			employ(f.name, f.pause, f.act)
		}
	}
	w.pass(time.Second)
	d := newDriver(w)
	for w.done.faults.Load() < int64(n) && !w.abandoned {
		d.fault()
		w.noteCoding()
		w.noteScrubs()
	}
	close(stopAdmin)
	d.use(seeded.Stream(w.seed, "the end"))
	d.heal()
	w.healed.Store(true)
	admins.Wait()
	w.healed.Store(false) // a long life has further faults
	close(quiet)
	<-done
}

// pass lets up to so much time pass.
func (w *sim) pass(most time.Duration) { time.Sleep(time.Duration(w.rng.Int64N(int64(most)))) }

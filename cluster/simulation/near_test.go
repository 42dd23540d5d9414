package simulation

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var nearSeeds = flag.Int("sim.near", 1, "how many seeds of TestSecondaryReads")

// TestSecondaryReads is TestSimulation with the faults aimed at R26. All programs run beside one
// machine, whose replicas fall behind the others, run ahead of them, or die.
// -sim.seed, -sim.repeat and -sim.first choose its seeds too.
func TestSecondaryReads(t *testing.T) {
	tier.Slow(t)
	seeded.Each(t, seeds(*nearSeeds), func(t *testing.T, seed uint64) {
		seen := simulate(t, seed, beginning{has: featureSet{shared: true, smallCaches: seed%3 > 0, queuedWrites: seed%2 == 1}, level: state.NewestLevel, near: &nearby{}})
		if !slices.Contains(seen.names(), localReads) {
			t.Error("no secondary answered a read")
		}
	})
}

// nearby is the state of a run of TestSecondaryReads.
type nearby struct {
	machine atomic.Pointer[machine] // new programs run beside it
	asked   sync.Map                // ownReadID → ownRead
}

type ownReadID struct {
	program, machine string
	id               uint64
}

// ownRead is a read that is on its way to a secondary.
type ownRead struct {
	mark wire.Mark
	node *daemon.Node
	at   time.Duration
}

// checkSecondary compares the mark of each answered read with the map of the secondary's node. A
// history cannot show that this row of R26 is broken, because R27 prevents the same errors.
func (w *sim) checkSecondary(m *world.Message) world.Fate {
	if m.Kind != wire.KindRead {
		return world.Arrives
	}
	if !m.Answer {
		var io wire.IO
		id, r := ownReadID{m.From, m.To, m.ID}, ownRead{node: w.nodeOn(m.To), at: w.Now()}
		if m.Flags&wire.FlagOwn != 0 && io.Parse(m.Meta) == nil && r.mark.Parse(io.CRCs) == nil {
			w.near.asked.Store(id, r)
		} else {
			w.near.asked.Delete(id) // of an earlier connection
		}
		return world.Arrives
	}
	asked, ok := w.near.asked.LoadAndDelete(ownReadID{m.To, m.From, m.ID})
	if !ok || m.Status != wire.StatusOK {
		return world.Arrives
	}
	// One node's map index only rises, so the answer may have been delayed.
	if r := asked.(ownRead); r.node != nil && r.node == w.nodeOn(m.From) && r.node.Map().Index < r.mark.Index {
		w.t.Errorf("R26: at %v, %s answered the mark %+v under map %d", r.at, m.From, r.mark, r.node.Map().Index)
	}
	return world.Arrives
}

func (w *sim) nodeOn(host string) *daemon.Node {
	all := w.Machines()
	return all[slices.IndexFunc(all, func(m *world.Machine) bool { return m.Host == host })].Node()
}

// liveNear causes each fault that a row of R26 is about, and some others, in a random order.
func (w *sim) liveNear() {
	quiet, watched := make(chan struct{}), make(chan struct{})
	go func() { defer close(watched); w.watch(quiet) }()
	defer func() { close(quiet); <-watched }()
	w.until(healTime, "all nodes vote, so that a quorum survives two replicas", func() bool {
		leader := w.Leader()
		return leader != nil && len(leader.Node().Voters()) == len(w.machines)
	})
	d := driverOf(w, w.seed, only("kill", "pause", "resets", "partition", "slow"))
	defer d.heal()
	brief := []func(*target){(*target).lateWrite, (*target).oldMap}
	faults := append(slices.Repeat(brief, 4), (*target).lostWrite, (*target).noLease, (*target).failover)
	for _, i := range d.r.Perm(len(faults)) {
		if x := d.aim(); x != nil {
			w.done.faults.Add(1)
			faults[i](x)
		}
		if d.r.IntN(8) == 0 {
			d.fault()
		}
	}
}

// target is the first object of the first volume, whose program runs beside a secondary. The
// program's workers continue during each fault.
type target struct {
	*driver
	slot                 *slot
	session              *session
	primary, near, third *machine
	block, other         int // registers in the object
}

// aim waits until all copies are in sync, and starts a program beside one of the target's
// secondaries. It returns nil if that takes too long.
func (d *driver) aim() *target {
	for tries := 1; !d.wellAgain(); tries++ {
		if tries == 2 {
			return nil
		}
	}
	regs := d.r.Perm(4)
	x := &target{driver: d, slot: d.w.slots[0], block: regs[0], other: regs[1]}
	m := d.w.Map()
	g := m.Group(m.GroupFor(m.Working(x.slot.v.name), 0))
	var secondaries []*machine
	for _, o := range d.present() {
		if n := o.Node(); n != nil && n.Self() == g.Primary {
			x.primary = o
		} else if n != nil && slices.Contains(g.InSync, n.Self()) {
			secondaries = append(secondaries, o)
		}
	}
	if x.primary == nil || len(secondaries) != 2 {
		return nil
	}
	i := d.r.IntN(2)
	x.near, x.third = secondaries[i], secondaries[1-i]
	d.w.near.machine.Store(x.near)
	if !x.replaceProgram() {
		return nil
	}
	x.begin(wire.KindWrite, x.block)
	x.begin(wire.KindRead, x.block)
	return x
}

// begin starts an operation, and gives it time to end.
func (x *target) begin(kind wire.Kind, register int) {
	s := x.session
	x.w.wg.Go(func() { s.do(kind, register, register+1, false, false) })
	time.Sleep(5 * time.Millisecond)
}

// readFor reads the block again and again.
func (x *target) readFor(length time.Duration) {
	for end := x.w.Now() + length; x.w.Now() < end; time.Sleep(length / 20) {
		x.begin(wire.KindRead, x.block)
	}
}

// replaceProgram kills the program, and reports whether its successor has the volume soon.
func (x *target) replaceProgram() bool {
	v, began := x.slot.v, x.w.seq.Add(1)
	x.slot.killClient()
	for i := range 500 {
		if i%100 == 0 { // more than once, since a request of the dead program may arrive late
			x.slot.unlock()
		}
		time.Sleep(10 * time.Millisecond)
		v.mu.Lock()
		if n := len(v.sessions); n > 0 {
			x.session = v.sessions[n-1]
		}
		v.mu.Unlock()
		if x.session != nil && x.session.born > began && !x.session.p.dead.Load() {
			return true
		}
	}
	return false
}

// lateWrite replaces the program while the secondary lacks its last write.
func (x *target) lateWrite() {
	x.w.event("%s lacks the last write of a program", x.near.Host)
	x.w.Net.Cut(x.primary.Host, x.near.Host)
	x.begin(wire.KindWrite, x.block)
	if x.replaceProgram() {
		x.begin(wire.KindRead, x.other)
		x.begin(wire.KindRead, x.block)
	}
	x.w.Net.Heal(x.primary.Host, x.near.Host)
	x.readFor(20 * time.Millisecond)
}

// lostWrite lets a write reach only the primary and the secondary, which then die with the program.
// The third replica takes over without that write.
func (x *target) lostWrite() {
	x.w.event("only %s and %s get a write, and die", x.primary.Host, x.near.Host)
	x.w.Net.Cut(x.primary.Host, x.third.Host)
	x.begin(wire.KindWrite, x.block)
	x.begin(wire.KindRead, x.block)
	x.slot.killClient()
	x.w.Net.Reset(x.primary.Host, x.third.Host)
	x.down(world.Kill, x.primary, x.near)
	x.w.Net.Heal(x.primary.Host, x.third.Host)
	if x.replaceProgram() {
		x.readFor(2 * time.Second)
	}
}

// oldMap keeps a change of the map from the secondary.
func (x *target) oldMap() {
	leader := cmp.Or(x.w.Leader(), x.primary.Machine).Host
	x.w.event("%s does not hear the leader %s", x.near.Host, leader)
	x.w.Net.Cut(leader, x.near.Host)
	x.w.Try(time.Second, &state.Command{Set: &state.Set{Key: "rebuild-after", Value: fmt.Sprint(10+x.r.IntN(60), "s")}})
	x.begin(wire.KindWrite, x.block)
	x.readFor(100 * time.Millisecond)
	x.w.Net.Heal(leader, x.near.Host)
}

// noLease cuts the secondary and the program off from the other machines.
func (x *target) noLease() {
	x.w.event("%s and %s are cut off together", x.near.Host, x.session.p.host)
	for _, o := range x.present() {
		for _, host := range []string{x.near.Host, x.session.p.host} {
			if o != x.near {
				x.w.Net.Cut(o.Host, host)
				x.w.Net.Cut(host, o.Host)
			}
		}
	}
	for range 4 {
		x.readFor(time.Second)
	}
	x.w.Net.HealAll()
}

// failover kills the primary or the secondary while the block is written and read.
func (x *target) failover() {
	m := []*machine{x.primary, x.near}[x.r.IntN(2)]
	x.w.event("kill %s", m.Host)
	x.down(world.Kill, m)
	for range 5 {
		x.begin(wire.KindWrite, x.block)
		x.readFor(200 * time.Millisecond)
	}
}

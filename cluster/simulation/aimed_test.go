package simulation

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var (
	aimedSeeds     = flag.Int("sim.aimed", 8, "how many seeds of TestAimedFaults")
	aimedProtocols = flag.String("sim.protocols", "", "aim only at these protocols, by commas; they are in triggers_test.go")
)

// TestAimedFaults is TestSimulation with faults that the steps of a protocol trigger, and not the
// clock. A protocol takes milliseconds, so a clock hardly ever hits one twice in a row.
//
// The clients make only the requests that the driver orders. Most blocks stay as they are from
// before a fault until all replicas have been compared, so nothing overwrites the evidence. No file
// is damaged and nothing is forced, so no flushed write may be lost, and no person may be needed.
func TestAimedFaults(t *testing.T) {
	tier.Slow(t)
	gc := debug.SetGCPercent(400)
	t.Cleanup(func() { debug.SetGCPercent(gc) })
	covered := seeded.Cover(t)
	seeded.Each(t, seeds(*aimedSeeds), func(t *testing.T, seed uint64) {
		t.Parallel()
		seen := simulate(t, seed, aimedBeginning(seed))
		covered.Add(seeded.Outcome{Seen: seen.names(), Must: triggerNames()})
	})
}

// aimer is the driver of a run of TestAimedFaults.
type aimer struct {
	*driver
	nodes, copies, minCopies, groups int
	partBlocks                       int  // 0: no object is copied in parts
	losesUnsynced                    bool // a power cut takes all that was not synced, and not a part
	lasting                          bool // drives fail more often, and groups must serve before they are healed

	volume *volume
	admins sync.WaitGroup // of the commands that begin a protocol
	mover  string         // the host that moves a group between its drives

	trap       atomic.Pointer[trap]
	deaf       atomic.Pointer[[]string] // hosts that get no entries
	meddles    atomic.Bool              // a client overwrites blocks while they are being copied
	slowLeases atomic.Bool              // nodes answer a takeover before they are in service
	silenced   atomic.Pointer[silence]
	unlockedAt time.Duration

	mu     sync.Mutex                // guards what follows
	chance *rand.Rand                // of the hooks
	terms  map[*world.Machine]uint64 // the highest that each has stored in raft's log
}

// aimedShapes are nodes, copies and min-copies.
var aimedShapes = [][3]int{{3, 2, 1}, {3, 3, 2}, {4, 3, 2}, {5, 3, 2}, {5, 3, 2}, {5, 3, 1}, {5, 3, 3}, {5, 2, 1}, {4, 2, 2}, {5, 4, 2}}

// aimedFeatures says in how many of 100 seeds each feature occurs.
var aimedFeatures = map[string]int{twins: 60, coded: 20, shared: 20, twoDrives: 30, smallCaches: 30, queuedWrites: 50}

func aimedBeginning(seed uint64) beginning {
	r := seeded.Stream(seed, "shape")
	shape := aimedShapes[r.IntN(len(aimedShapes))]
	a := &aimer{nodes: shape[0], copies: shape[1], minCopies: shape[2], groups: 1 + r.IntN(4)/3,
		partBlocks: []int{0, 8}[r.IntN(2)], losesUnsynced: r.IntN(4) > 0, chance: seeded.Stream(seed, "hooks"),
		terms: map[*world.Machine]uint64{}, lasting: seeded.Stream(seed, "lasting").IntN(3) == 0}
	b := beginning{has: featureSet{}, level: cmp.Or(*simLevel, state.NewestLevel), aims: a}
	with, without := namesIn(*simWith), namesIn(*simWithout)
	for name, percent := range aimedFeatures { // each has its own stream, so their order does not matter
		drawn := seeded.Stream(seed, "feature "+name).IntN(100) < percent
		b.has[name] = slices.Contains(with, name) || drawn && !slices.Contains(without, name)
	}
	if b.has[coded] {
		b.code, a.minCopies = codeOf(seed), 0
	}
	return b
}

// aimedEpisodes is how many protocols a seed aims at.
const aimedEpisodes = 5

func (a *aimer) live(w *sim) {
	a.driver, a.volume = &driver{w: w}, w.volumes[0]
	quiet, watched := make(chan struct{}), make(chan struct{})
	go func() { defer close(watched); w.watch(quiet) }()
	defer func() { close(quiet); <-watched }()
	w.event("min-copies %d, %d groups, parts of %d blocks", a.minCopies, a.groups, a.partBlocks)
	w.must(&state.Command{Set: &state.Set{Key: "resume-wait", Value: "1s"}})
	a.use(seeded.Stream(w.seed, "the beginning"))
	w.abandoned = !a.recover()
	urn := seeded.Urn[*protocol]{Seed: w.seed}
	for _, p := range protocols {
		wanted := *aimedProtocols == "" || slices.Contains(strings.Split(*aimedProtocols, ","), p.name)
		if wanted && (p.needs == "" || w.has[p.needs]) {
			urn.Add(p.name, p.weight, p)
		}
	}
	for i := 0; i < aimedEpisodes && !urn.Empty() && !w.abandoned; i++ {
		p, r := urn.Draw()
		a.use(r)
		a.episode(p)
		w.abandoned = a.lasting && !a.servesUnhealed() || !a.recover() || !a.compare()
	}
}

// episode begins a protocol, and strikes at up to four of its steps. A strike causes takeovers and
// resyncs, whose steps are aimed at too.
func (a *aimer) episode(p *protocol) {
	a.prepare()
	a.w.event("aim at %s", p.name)
	a.meddles.Store(a.r.IntN(3) > 0)
	a.slowLeases.Store(a.r.IntN(2) == 0)
	defer a.meddles.Store(false)
	defer a.slowLeases.Store(false)
	strikes, t := min(4, 1+a.r.IntN(5)), a.newTrap(p)
	over := p.begin(a, func() { a.trap.Store(t) })
	for ; over != nil && a.await(t, over) && strikes > 1; strikes-- {
		t = a.newTrap(p, takeovers, resyncs)
		a.trap.Store(t)
		if down := a.stopped(); len(down) > 1 && a.r.IntN(3) == 0 {
			a.startAimedAt(down[0], t)
		}
	}
}

// trap is the next fault, which waits for its trigger.
type trap struct {
	protocols []*protocol
	whom      int // out of 20; see victims
	way       world.Way
	drive     *deadDisk   // not nil: the drive fails, and the daemon keeps running
	loses     bool        // a message that triggers it does not arrive
	sprung    chan func() // has what the driver must do then
}

func (a *aimer) newTrap(at ...*protocol) *trap {
	t := &trap{whom: a.r.IntN(20), loses: a.r.IntN(4) > 0, sprung: make(chan func(), 1)}
	for _, p := range at {
		if !slices.Contains(t.protocols, p) {
			t.protocols = append(t.protocols, p)
		}
	}
	t.way = []world.Way{world.Kill, world.Kill, world.Kill, world.Vanish, world.Power, world.Power}[a.r.IntN(6)]
	failing := slices.ContainsFunc(a.present(), func(m *machine) bool { return m.faults.dead.Load() != nil })
	drives := 1 // of 10 faults
	if a.lasting {
		drives = 6
	}
	if a.r.IntN(10) < drives && !failing {
		t.drive = deadDisks[a.r.IntN(len(deadDisks))]
	}
	return t
}

// percent reports true in so many of 100 calls. Hooks may call it.
func (a *aimer) percent(n int) bool { return a.below(100) < n }

func (a *aimer) below(n int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.chance.IntN(n)
}

// offer springs the trap if the sign is one of its triggers, and chance has it so. It strikes at
// once, in the goroutine that gave the sign, so no later step of the protocol comes between.
func (a *aimer) offer(s *sign) (sprung *trap) {
	t := a.trap.Load()
	if t == nil {
		return nil
	}
	s.w = a.w
	for _, p := range t.protocols {
		for _, step := range p.steps {
			if step.is(s) && a.percent(step.percent) && a.trap.CompareAndSwap(t, nil) {
				t.sprung <- a.spring(t, p.name+": "+step.name, a.victims(t, s))
				return t
			}
		}
	}
	return nil
}

// victims are mostly the node that drives the protocol.
func (a *aimer) victims(t *trap, s *sign) []*machine {
	var hosts []string
	switch leader := a.w.Leader(); {
	case t.whom < 3:
		hosts = []string{cmp.Or(s.peer, s.host)}
	case t.whom < 6 && t.drive == nil:
		return a.members(s.group())
	case t.whom < 7 && leader != nil:
		hosts = []string{leader.Host}
	default:
		hosts = []string{s.host}
	}
	return slices.DeleteFunc(a.present(), func(m *machine) bool { return !slices.Contains(hosts, m.Host) })
}

var wayNames = map[world.Way]string{world.Kill: "kill", world.Vanish: "kill with the guardian", world.Power: "power cut"}

func (a *aimer) spring(t *trap, trigger string, victims []*machine) (finish func()) {
	what, rest := "a drive fails", func() {}
	var hosts []string
	for _, m := range victims {
		hosts = append(hosts, m.Host)
		if t.drive != nil {
			m.faults.dir = "/"
			m.faults.left.Store(0)
			m.faults.dead.Store(t.drive)
		}
	}
	if t.drive == nil {
		what, rest = wayNames[t.way], a.w.strike(t.way, victims...)
	}
	return func() {
		a.w.event("at %s: %s of %v", trigger, what, hosts)
		a.w.done.faults.Add(1)
		a.w.seen.add(trigger)
		a.w.seen.add("fault: " + what)
		rest()
		a.tell()
	}
}

// await reports whether the trap has sprung before the protocol was over. Meanwhile it starts
// nodes: soon if the cluster has no quorum, or when the takeovers have ended.
func (a *aimer) await(t *trap, over func() bool) bool {
	began, since := a.w.Now(), a.w.Now()
	patience, unserved := []time.Duration{100 * time.Millisecond, 2 * time.Second, 6 * time.Second, 6 * time.Second}[a.r.IntN(4)], began
	for {
		select {
		case finish := <-t.sprung:
			finish()
			return true
		case <-time.After(10 * time.Millisecond):
		}
		a.attend()
		if (over() || a.w.Now()-began > 15*time.Second) && a.trap.CompareAndSwap(t, nil) {
			return false
		}
		if !a.served() {
			unserved = a.w.Now()
		}
		down, waited := a.stopped(), a.w.Now()-since
		due := 2*len(down) >= len(a.present()) || a.w.Now()-unserved > 300*time.Millisecond
		if len(down) > 0 && (waited > patience || due && waited > 100*time.Millisecond) {
			a.startAimedAt(down[0], t)
			since = a.w.Now()
		}
	}
}

// startAimedAt starts a machine. The trap is away meanwhile, since a daemon that is starting cannot
// be struck.
func (a *aimer) startAimedAt(m *machine, t *trap) {
	if a.trap.CompareAndSwap(t, nil) {
		a.start(m)
		a.trap.Store(t)
	}
}

// stopped lists the machines whose daemons do not run, in a random order.
func (a *aimer) stopped() []*machine {
	list := slices.DeleteFunc(a.present(), func(m *machine) bool { return m.Node() != nil })
	a.r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// members are the machines of a group's in-sync set, its primary's first.
func (a *aimer) members(g *state.Group) (list []*machine) {
	m := a.w.Map()
	for _, x := range a.present() {
		is := func(b state.Member) bool { return m.Node(b.Node).Addr == x.Host+world.Port }
		switch {
		case g.Primary.Node != state.NoNode && is(g.Primary):
			list = slices.Insert(list, 0, x)
		case slices.ContainsFunc(g.InSync, is):
			list = append(list, x)
		}
	}
	return list
}

// recover starts the nodes one by one, and waits until all is well. No operator does anything else.
func (a *aimer) recover() bool {
	w := a.w
	for _, m := range a.stopped() {
		for range a.r.IntN(3) {
			a.attend()
			time.Sleep(500 * time.Millisecond)
		}
		a.start(m)
	}
	a.heal()
	well := func() bool { a.attend(); return w.WholeNow() && a.served() && a.attached() }
	if !w.until(healTime, "every group is whole, and the volume has its clients", well) {
		return false
	}
	a.admins.Wait()
	return w.until(healTime, "transfers have ended", func() bool { return well() && len(w.Map().Transfers) == 0 })
}

// served reports whether each group's primary has finished its takeover.
func (a *aimer) served() bool {
	return !slices.ContainsFunc(a.w.Map().Groups, func(g *state.Group) bool { return !a.serves(g) })
}

// serves is served for one group.
func (a *aimer) serves(g *state.Group) bool {
	return slices.ContainsFunc(a.present(), func(m *machine) bool {
		n := m.Node()
		if n == nil || n.Self() != g.Primary {
			return false
		}
		c, ok := n.Engine().Copy(g.ID, false)
		return ok && c.Serves
	})
}

// servesUnhealed requires that takeovers end while the failed drives and the stopped nodes stay
// away. A group is excused if the map shows that it has no primary, is lost, or is resuming.
func (a *aimer) servesUnhealed() bool {
	w := a.w
	waits := func(g *state.Group) bool {
		excused := g.Primary.Node == state.NoNode || g.Lost() || g.RecoveredAt != g.Resumes
		return !excused && !a.serves(g)
	}
	return w.until(40*time.Second, "takeovers end without healing", func() bool {
		a.attend()
		noQuorum := 2*len(a.stopped()) >= len(a.present()) || w.Leader() == nil
		return noQuorum || !slices.ContainsFunc(w.Map().Groups, waits)
	})
}

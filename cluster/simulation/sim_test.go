package simulation

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// sim is a cluster in virtual time, what uses it, and what is known of that.
type sim struct {
	*world.World
	beginning
	t      *testing.T
	seed   uint64
	copies int
	rng    *rand.Rand // the driver's alone

	tables      int64 // how much of its tables a store keeps in memory, in bytes
	files       int   // how many files it keeps open; 0: the default
	checkpoints time.Duration

	dataKey     *crypt.DataKey // nil: no encryption
	wholeBlocks bool           // no register is smaller than a block
	standby     *standby       // nil: no mirror

	seq atomic.Int64 // orders everything that clients call and are told

	mu       sync.Mutex // guards what follows
	machines []*machine
	cuts     int64 // power cuts of any machine, counted

	resumes   map[state.GroupID]uint64
	losses    []loss
	marks     [4]int64   // of the last looks at the map
	sightings []sighting // of every map that watch has seen, in order

	misfilled error // wrong data that the guests of imports have read

	volumes []*volume
	slots   []*slot
	ended   time.Duration

	snapshots, old []*snapshot   // there, and deleted
	stop           chan struct{} // closed when clients shall come to an end
	wg             sync.WaitGroup
	clients        atomic.Int64  // names given
	hosts          atomic.Int64  // NVMe hosts so far
	resting        atomic.Bool   // nobody uses anything for a while
	using          atomic.Int64  // processes that do
	full           atomic.Int64  // until then, by Now, clients may be told that there is no room
	desks          chan struct{} // an administrator has one while it acts
	busy           atomic.Bool   // administrators act more often
	stranded       atomic.Bool   // from the loss of the majority until the model knows what the rescue kept
	healed         atomic.Bool   // the faults are over
	forced         atomic.Bool   // a group was forced
	abandoned      bool          // the cluster could not be rescued
	terse          bool          // no line for each event
	done           stats
	seen           tally
}

type stats struct {
	ops, unknown, refused, broken, faults, snapshots, rollbacks, resumes atomic.Int64
}

// machine is one of the world's, and what is wrong with it.
type machine struct {
	*world.Machine
	w      *sim
	uuid   string // of its node, at the last start
	gone   bool   // removed from the cluster
	faults diskFaults
}

// loss is a moment at which a group went on with what was left after all its members had ended, at
// least one by a power cut, or after a rescue.
type loss struct {
	group    state.GroupID
	before   int64 // between these two
	after    int64
	families map[uint64]bool // that the group served, by RootGen

	left     int64 // of a rescue: later flushes may not have reached a survivor; 0: all did
	anything bool  // of a rescue: no survivor was in sync
}

func newSim(t *testing.T, seed uint64, b beginning) *sim {
	w := &sim{t: t, seed: seed, beginning: b, rng: rand.New(rand.NewPCG(seed, 11)), tables: 1 << 20, checkpoints: 5 * time.Second,
		resumes: map[state.GroupID]uint64{}, stop: make(chan struct{}), desks: make(chan struct{}, administrators)}
	o := world.Options{Seed: seed, Disks: 1, Level: b.level, Secure: w.uses(secure), PeerNetwork: w.uses(twoNetworks), QueueWrites: w.uses(queuedWrites), NVMe: b.has[nvmeHosts]}
	if w.uses(twoDrives) {
		o.Disks = 2
	}
	if w.uses(tenants) {
		o.Tenant = tenant
	}
	if b.near != nil {
		o.Intercept = w.checkSecondary
	}
	if a := b.aims; a != nil {
		o.Intercept, o.Logged, o.LoseUnsynced = a.message, a.logged, a.losesUnsynced
	}
	if b.has[encryption] {
		w.dataKey, w.wholeBlocks = crypt.NewDataKey(), seeded.Stream(seed, "whole blocks").IntN(2) == 0
	}
	soon := w.uses(soonWrites)
	o.Setup = func(m *world.Machine, o *daemon.Options) {
		if o.Keys = w.keys(); b.has[scrubbing] {
			o.Node.Store.ScrubPeriod = time.Duration(2+seed%10) * time.Second
		}
		o.Node.StripeBlocksMin = 1
		if b.aims != nil {
			o.Node.PartBlocksMax = b.aims.partBlocks
		}
		s := &o.Node.Store
		s.JournalBytesMax, s.ReserveBytes = 2<<20, 256<<10
		if w.roomyJournal() {
			s.JournalBytesMax, s.CheckpointBytes = 64<<20, 1<<20
		}
		if soon && m != w.Machine(0) { // replicas may differ in what they journal (store rule 4)
			s.SlowSync = -1
		}
		s.TableCacheBytes, s.OpenFilesMax, s.CheckpointInterval = w.tables, w.files, w.checkpoints
	}
	w.World = world.New(t, o)
	return w
}

// tenant owns all VDIs of a seed with tenants, and the clients are its users.
const tenant = "acme"

// name is that of a new VDI.
func (w *sim) name(kind string, number any) string {
	if w.has[tenants] {
		kind = tenant + "." + kind
	}
	return fmt.Sprint(kind, number)
}

// event is one line of the story that a failing seed tells.
func (w *sim) event(format string, args ...any) {
	line := fmt.Sprintf("%9.3fs #%d ", w.Now().Seconds(), w.seq.Load()) + fmt.Sprintf(format, args...)
	if os.Getenv("TEST_LOG") != "" {
		seeded.Aside(func() { fmt.Fprintln(os.Stderr, line) })
	}
	if !w.terse {
		w.t.Log(line)
	}
}

// addMachine brings a new one, whose node does not run yet.
func (w *sim) addMachine(zone string, vnodes int) *machine {
	m := &machine{Machine: w.World.Add(), w: w}
	m.Setup = func(o *daemon.Options) { o.Node.Zone, o.Node.VNodes = zone, vnodes }
	m.Disturb(m.faults.call)
	if w.aims != nil {
		m.Disturb(func(op, name string) error {
			w.aims.offer(&sign{host: m.Host, op: op, file: name})
			return m.faults.call(op, name)
		})
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.machines = append(w.machines, m)
	return m
}

// run starts the machine's daemon.
func (m *machine) run() {
	if err := m.started(m.TryStart()); err != nil {
		m.w.t.Errorf("start %s: %v", m.Host, err)
	}
}

// started notes the identity of the node after an attempt to start it, and returns its error.
func (m *machine) started(err error) error {
	if n := m.Node(); n != nil {
		m.uuid = n.UUID()
	}
	return err
}

// end ends daemons at the same instant.
func (w *sim) end(how world.Way, list ...*machine) { w.strike(how, list...)() }

// strike is end in the two halves of world.World.Strike.
func (w *sim) strike(how world.Way, list ...*machine) (finish func()) {
	var machines []*world.Machine
	w.mu.Lock()
	for _, m := range list {
		if m.Node() == nil {
			continue
		}
		machines = append(machines, m.Machine)
		// what its disk did not take, nobody else has
		if how == world.Power || w.copies == 1 && m.faults.any.Load() {
			w.cuts++
		}
	}
	w.mu.Unlock()
	if len(machines) == 0 {
		return func() {}
	}
	return w.Strike(how, machines...)
}

// resumed says whether a set ever resumed after all its members had ended (R6).
func (w *sim) resumed() bool {
	return slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool { return g.Resumes > 0 })
}

const (
	watchPeriod  = 10 * time.Millisecond
	looksObjects = 5 // one look in so many compares objects and layers
)

// served follows the reads of a node without a lease.
type served struct {
	reads int64
	rises int // looks at which reads had risen
}

// lateAnswersMax allows for reads that began under the lease and then waited, such as for a drive.
const lateAnswersMax = 5

// checkServed says which node keeps answering reads without a lease (invariant 4).
func (w *sim) checkServed(was map[*daemon.Node]served) error {
	for _, m := range w.Machines() {
		n := m.Node()
		if n == nil {
			continue
		}
		reads := n.Engine().Stats.Reads.Load()
		s, known := was[n]
		switch {
		case n.Leased():
			delete(was, n)
		case !known:
			was[n] = served{reads: reads}
		case reads > s.reads && s.rises < lateAnswersMax:
			was[n] = served{reads, s.rises + 1}
		case reads > s.reads:
			delete(was, n)
			return fmt.Errorf("invariant 4: %s keeps answering reads without a lease", m.Host)
		}
	}
	return nil
}

// checkOrphans says which node found data of a VDI that counts as collected (R24). Only a force may
// bring that back.
func (w *sim) checkOrphans() error {
	if w.forced.Load() {
		return nil
	}
	for _, m := range w.Machines() {
		if n := m.Node(); n != nil && n.Engine().Stats.Orphans.Load() > 0 {
			return fmt.Errorf("R24: %s found data of a VDI that was collected", m.Host)
		}
	}
	return nil
}

// checkLayers says which node stores a layer that its map does not know (R27). A node without a
// lease may still be reading its raft log.
func (w *sim) checkLayers() (err error) {
	for _, m := range w.Machines() {
		n := m.Node()
		if n == nil || !n.Leased() {
			continue
		}
		for _, st := range n.Stores() {
			for _, id := range st.Groups() {
				st.Group(id).UsedAll(func(vid objstore.Vid, u objstore.Usage) bool {
					if index := n.Map().Index; u.Gen > index {
						err = fmt.Errorf("R27: %s has map %d, and stores the layer %06x of generation %d in group %d", m.Host, index, vid, u.Gen, id)
					}
					return err == nil
				})
			}
		}
	}
	return err
}

// watch asserts what must hold at any instant, and notes when groups go on after all their members
// had ended.
func (w *sim) watch(stop chan struct{}) {
	was := w.Map() // looked at before
	w.mu.Lock()
	w.follow(was, was)
	w.mu.Unlock()
	served := map[*daemon.Node]served{}
	told := false // the same may be wrong for long
	for look := 0; ; look++ {
		select {
		case <-stop:
			return
		case <-time.After(watchPeriod):
		}
		found := []error{w.Check(), w.CheckCopies(look%looksObjects == 0), w.checkServed(served), w.checkOrphans()}
		if look%looksObjects == 0 {
			found = append(found, w.checkLayers())
		}
		for _, err := range found {
			if err != nil && !told {
				told = true
				w.t.Errorf("%9.3fs %v", w.Now().Seconds(), err)
			}
		}
		mark, m := w.seq.Add(1), w.Map()
		w.mu.Lock()
		for _, x := range w.machines {
			if err := x.Err(); err != nil && !x.gone && !x.faults.any.Load() && !x.faults.mayEnd.Load() {
				w.t.Errorf("%s gave up: %v", x.Host, err)
				x.gone = true
			}
		}
		if m != was {
			w.follow(was, m)
		}
		w.sightings[len(w.sightings)-1].until = mark
		was = m
		copy(w.marks[:], w.marks[1:])
		w.marks[3] = w.seq.Add(1)
		w.mu.Unlock()
	}
}

// follow notes what a new map says of volumes and of groups that resumed. mu is held.
func (w *sim) follow(was, m *state.Map) {
	w.sightings = append(w.sightings, sighting{m: m})
	rescued := len(m.Rescues) > len(was.Rescues) // noteLosses accounts for that
	if !w.stranded.Load() {
		for _, v := range w.volumes {
			v.follow(m)
		}
	}
	for _, g := range m.Groups {
		resumed := g.Resumes != w.resumes[g.ID]
		w.resumes[g.ID] = g.Resumes
		if !resumed || rescued {
			continue
		}
		w.done.resumes.Add(1)
		w.checkResume(was, m, g)
		if w.cuts > 0 {
			w.losses = append(w.losses, loss{group: place(g.ID), before: w.marks[0], after: w.seq.Add(1), families: servedBy(g.ID, was, m)})
		}
	}
}

// checkResume asserts R6: a set is resumed only when none of its members is in service, or when its
// primary has said that none of those has a copy.
func (w *sim) checkResume(was, m *state.Map, g *state.Group) {
	old := was.Group(g.ID)
	if old == nil || old.Resumes+1 != g.Resumes || g.NoCopy >= old.Term {
		return
	}
	for _, b := range old.InSync {
		for _, x := range w.machines {
			if self, serves := x.Serves(); serves && self == b {
				w.t.Errorf("R6: group %d was resumed, but %s, of its set, is in service as %+v", g.ID, x.Host, b)
			}
		}
	}
}

// until lets time pass until ok.
func (w *sim) until(within time.Duration, what string, ok func() bool) bool {
	for end := time.Now().Add(within); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			w.Dump()
			w.t.Errorf("not within %s: %s", within, what)
			return false
		}
	}
	return true
}

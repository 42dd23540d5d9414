package simulation

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// driver breaks things, one after the other, and mends them, soon or later.
type driver struct {
	w     *sim
	r     *rand.Rand // of the current fault
	kinds seeded.Urn[kind]
	undo  []func()

	skipped bool // the current fault was not possible
	filled  int  // faults in which file systems are full
}

// kind is a kind of fault. do makes one, and leaves in the driver's undo what mends it.
type kind struct {
	name   string
	weight int // how often it is drawn, compared with others
	do     func(d *driver)
}

// part is the kind's name in the report of pairs.
func (k kind) part() string { return "fault:" + k.name }

// kinds are all of them. A new one gets a line here, and a file of its own if it has much to say.
// It draws only from the driver's r, so it changes no other kind's faults.
var kinds = []kind{
	{"kill", 2, (*driver).kill},
	{"power", 2, (*driver).power},
	{"all", 1, (*driver).all},
	{"several", 1, (*driver).several},
	{"partition", 2, (*driver).partition},
	{"split", 1, (*driver).split},
	{"isolate", 1, (*driver).isolate},
	{"link", 1, (*driver).link},
	{"pause", 1, (*driver).pause},
	{"resets", 1, (*driver).resets},
	{"slow", 1, (*driver).slow},
	{"loss", 1, (*driver).loss},
	{"bandwidth", 1, (*driver).bandwidth},
	{"slow-logs", 1, (*driver).slowLogs},
	{"starve", 1, (*driver).starve},
	{"refuse", 1, (*driver).refuse},
	{"disk", 1, (*driver).disk},
	{"passing", 2, (*driver).passing},
	{"dies", 2, (*driver).dies},
	{"rot", 2, (*driver).rot},
	{"room", 1, (*driver).room},
	{"clients", 2, (*driver).clients},
	{"people", 2, (*driver).people},
	{"restart", 1, (*driver).restart},
	{"damage", 2, (*driver).damage},
	{"replace", 1, (*driver).replace},
	{"rescue", 2, (*driver).rescue},
}

// driverOf has the kinds for which factor is not 0, so many times as often as their weight says.
func driverOf(w *sim, seed uint64, factor func(name string) int) *driver {
	d := &driver{w: w, r: w.rng, kinds: seeded.Urn[kind]{Seed: seed}}
	for _, k := range kinds {
		d.kinds.Add(k.name, k.weight*factor(k.name), k)
	}
	return d
}

// only is a factor for the kinds with these names.
func only(names ...string) func(string) int {
	return func(name string) int {
		if slices.Contains(names, name) {
			return 1
		}
		return 0
	}
}

// newDriver draws which kinds of faults there are, and how often each: some seeds know everything,
// others little, and that again and again.
func newDriver(w *sim) *driver {
	switch {
	case *simKinds != "":
		names := strings.Split(*simKinds, ",")
		for _, name := range names {
			if !slices.ContainsFunc(kinds, func(k kind) bool { return k.name == name }) {
				panic("-sim.kinds: fault_test.go lists no kind " + strconv.Quote(name))
			}
		}
		return driverOf(w, w.seed, only(names...))
	case seeded.Stream(w.seed, "all kinds").IntN(2) == 0:
		d := driverOf(w, w.seed, func(name string) int { return max(0, seeded.Stream(w.seed, "factor of "+name).IntN(6)-2) })
		if !d.kinds.Empty() {
			return d
		}
	}
	return driverOf(w, w.seed, func(string) int { return 1 })
}

// use has the driver draw from a stream.
func (d *driver) use(r *rand.Rand) { d.r, d.w.rng = r, r }

// fault does one thing, lets time pass, and mostly undoes it.
func (d *driver) fault() {
	d.w.done.faults.Add(1)
	k, r := d.kinds.Draw()
	d.use(r)
	d.skipped = false
	if k.do(d); !d.skipped {
		d.w.seen.add(k.part())
	}
	d.w.pass(2 * time.Second)
	for len(d.undo) > 0 && (len(d.undo) > 2 || d.r.IntN(3) > 0) {
		i := d.r.IntN(len(d.undo))
		u := d.undo[i]
		d.undo = slices.Delete(d.undo, i, i+1)
		u()
		d.w.pass(time.Second)
	}
}

// skip says that the current fault has not happened, and so has met nothing.
func (d *driver) skip() { d.skipped = true }

// machine picks one that is there.
func (d *driver) machine() *machine {
	list := d.present()
	return list[d.r.IntN(len(list))]
}

func (d *driver) present() (list []*machine) {
	d.w.mu.Lock()
	defer d.w.mu.Unlock()
	for _, m := range d.w.machines {
		if !m.gone {
			list = append(list, m)
		}
	}
	return list
}

// down ends machines at once and has them come back later.
func (d *driver) down(how world.Way, list ...*machine) {
	if how == world.Kill && d.r.IntN(4) == 0 {
		how = world.Vanish
	}
	d.w.end(how, list...)
	for _, m := range list {
		d.undo = append(d.undo, func() { d.start(m) })
	}
}

// way is how machines end.
func way(power bool) world.Way {
	if power {
		return world.Power
	}
	return world.Kill
}

func (d *driver) start(m *machine) {
	if m.Node() == nil && !m.gone {
		d.w.event("start %s", m.Host)
		m.faults.end()
		m.run()
		m.faults.clear() // only now: until here, the daemon before may be said to have given up
	}
}

func (d *driver) kill() {
	m := d.machine()
	d.w.event("kill %s", m.Host)
	d.down(world.Kill, m)
}

func (d *driver) power() {
	m := d.machine()
	d.w.event("power cut %s", m.Host)
	d.down(world.Power, m)
}

func (d *driver) all() {
	power := d.r.IntN(3) > 0
	d.w.event("all end, power cut: %v", power)
	d.down(way(power), d.present()...)
	d.w.pass(time.Second)
	for _, i := range d.r.Perm(len(d.undo)) {
		if d.r.IntN(8) > 0 {
			d.undo[i]()
			d.undo[i] = func() {}
			d.w.pass(500 * time.Millisecond)
		}
	}
}

func (d *driver) several() {
	list := d.present()
	d.r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	list = list[:min(2, len(list))]
	power := d.r.IntN(2) > 0
	d.w.event("%s and %s end, power cut: %v", list[0].Host, list[len(list)-1].Host, power)
	if d.r.IntN(2) == 0 {
		d.down(way(power), list...)
		return
	}
	for _, m := range list {
		d.down(way(power), m)
		d.w.pass(500 * time.Millisecond)
	}
}

func (d *driver) restart() {
	m := d.machine()
	n := m.Node()
	if n == nil || d.r.IntN(2) == 0 || m.Paused() != nil {
		d.w.event("restart %s", m.Host)
		d.down(world.Kill, m)
	} else {
		d.w.event("stop %s cleanly", m.Host)
		if err := m.Stop(); err != nil {
			d.w.event("%s: %v", m.Host, err)
		}
		d.undo = append(d.undo, func() { d.start(m) })
	}
	u := d.undo[len(d.undo)-1]
	d.undo = d.undo[:len(d.undo)-1]
	u()
}

func (d *driver) partition() {
	a, b := d.machine().Host, d.machine().Host
	if d.r.IntN(5) == 0 {
		b = d.client()
	}
	if a == b || b == "" {
		d.skip()
		return
	}
	both := d.r.IntN(2) == 0
	d.w.event("cut %s to %s, both ways: %v", a, b, both)
	d.w.Net.Cut(a, b)
	if both {
		d.w.Net.Cut(b, a)
	}
	d.undo = append(d.undo, func() { d.w.event("heal %s to %s", a, b); d.w.Net.Heal(a, b); d.w.Net.Heal(b, a) })
}

// client is a program's host, "" if there is none.
func (d *driver) client() string {
	d.w.mu.Lock()
	defer d.w.mu.Unlock()
	s := d.w.slots[d.r.IntN(len(d.w.slots))]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.p == nil {
		return ""
	}
	return s.p.host
}

func (d *driver) isolate() {
	m := d.machine()
	how := d.r.IntN(3) // in, out, both
	d.w.event("isolate %s (%d)", m.Host, how)
	list := d.present()
	for _, o := range list {
		if o != m && how != 0 {
			d.w.Net.Cut(m.Host, o.Host)
		}
		if o != m && how != 1 {
			d.w.Net.Cut(o.Host, m.Host)
		}
	}
	d.undo = append(d.undo, func() {
		d.w.event("heal %s", m.Host)
		for _, o := range list {
			d.w.Net.Heal(m.Host, o.Host)
			d.w.Net.Heal(o.Host, m.Host)
		}
	})
}

func (d *driver) pause() {
	m := d.machine()
	d.w.event("pause %s", m.Host)
	m.Pause()
	d.undo = append(d.undo, func() { d.w.event("%s goes on", m.Host); m.Resume() })
}

func (d *driver) resets() {
	d.w.event("resets")
	for range 5 + d.r.IntN(10) {
		a, b := d.machine().Host, d.machine().Host
		if d.r.IntN(2) == 0 {
			b = d.client()
		}
		d.w.Net.Reset(a, b)
		d.w.pass(100 * time.Millisecond)
	}
}

func (d *driver) slow() {
	seed := d.r.Uint64()
	most := uint64(1 + d.r.IntN(40))
	d.w.event("links take up to %d ms", most)
	d.w.Net.Latency(func(from, to string) time.Duration {
		h := seed
		for _, c := range from + ">" + to {
			h = (h ^ uint64(c)) * 0x100000001b3
		}
		return time.Duration(h>>32%(most*1000)) * time.Microsecond
	})
	d.undo = append(d.undo, func() {
		d.w.event("links are fast")
		d.w.Net.Latency(func(string, string) time.Duration { return 50 * time.Microsecond })
	})
}

func (d *driver) disk() {
	m := d.machine()
	f := &m.faults
	n := int64(1 + d.r.IntN(3))
	d.w.drivesMayFail()
	switch k := d.r.IntN(3); {
	case k == 0 && d.w.copies > 2 && d.wellAgain():
		d.reads(m, n)
		return
	case k <= 1:
		d.w.event("%d writes of %s fail", n, m.Host)
		f.writes.Store(n)
	default:
		d.w.event("%d syncs of %s fail", n, m.Host)
		f.syncs.Store(n)
	}
	d.undo = append(d.undo, func() { d.newDisk(m) })
}

// undoAll undoes what is wrong. What cannot be undone yet stays in undo.
func (d *driver) undoAll() {
	for range 3 {
		list := d.undo
		d.undo = nil
		for _, u := range list {
			u()
		}
	}
}

// wellAgain undoes what is wrong and says that all copies are there.
func (d *driver) wellAgain() bool {
	d.undoAll()
	for range 50 {
		if len(d.undo) == 0 && d.w.WholeNow() {
			return true
		}
		time.Sleep(100 * time.Millisecond)
	}
	return false
}

// dies has every call to a disk fail, from one on that comes soon, while all other copies are
// there: no client may be told. It is given so long that its store has noticed; before that, what
// it had alone would be lost if the others went.
func (d *driver) dies() {
	if d.w.copies < 3 || !d.wellAgain() {
		d.skip()
		return
	}
	m := d.machine()
	n := m.Node()
	if n == nil {
		d.skip()
		return
	}
	how, calls := deadDisks[d.r.IntN(len(deadDisks))], d.r.IntN(40)
	if d.r.IntN(3) == 0 {
		calls = d.r.IntN(400)
	}
	disk := 0
	m.faults.dir = "/"
	if d.w.has[twoDrives] {
		disk, m.faults.dir = 1, secondDisk
		if len(n.Stores()) < 2 {
			d.skip()
			return
		}
		if d.r.IntN(4) == 0 {
			d.removeDisk(m) // it dies meanwhile
		}
	}
	d.w.event("the disk of %s %s in %d calls", m.Host, how.name, calls)
	m.faults.left.Store(int64(calls))
	m.faults.dead.Store(how)
	for range 100 {
		if st := n.Stores(); len(st) <= disk || st[disk].Err() != nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	d.undo = append(d.undo, func() { d.newDisk(m) })
}

// removeDisk has the groups of a machine's second disk move to the first.
func (d *driver) removeDisk(m *machine) {
	if n := m.Node(); n != nil && len(n.Stores()) == 2 {
		d.w.event("remove the second disk of %s: %v", m.Host, n.RemoveDisk(secondDisk))
	}
}

// newDisk gives a machine its disk back, as a power cut leaves it, if it has failed.
func (d *driver) newDisk(m *machine) {
	if !m.faults.any.Load() || m.Node() == nil && m.Err() == nil {
		m.faults.clear()
		return
	}
	d.w.event("%s gets its disk back", m.Host)
	d.w.end(world.Power, m)
	d.start(m)
}

// reads fails some while all other copies are there: what the only good copy cannot read is lost,
// and a checkpoint or a resync may be who finds out. Then the disks are scrubbed, so that what is
// marked as bad is repaired before anything else happens. A disk that a file cannot be opened on
// has failed.
func (d *driver) reads(m *machine, n int64) {
	d.w.event("%d reads of %s fail", n, m.Host)
	m.faults.reads.Store(n)
	d.w.pass(2 * time.Second)
	m.faults.reads.Store(0)
	d.w.scrub()
	if n := m.Node(); n != nil && slices.ContainsFunc(n.Stores(), func(st *objstore.Store) bool { return st.Err() != nil }) {
		d.undo = append(d.undo, func() { d.newDisk(m) })
	}
}

func (d *driver) clients() {
	d.w.mu.Lock()
	s := d.w.slots[d.r.IntN(len(d.w.slots))]
	d.w.mu.Unlock()
	if d.r.IntN(2) == 0 {
		s.unlock()
	} else {
		s.killClient()
	}
}

// unlock takes the volume from its client.
func (s *slot) unlock() {
	s.w.event("unlock %s", s.v.name)
	s.w.mu.Lock()
	list := slices.Clone(s.w.volumes)
	s.w.mu.Unlock()
	for _, v := range list { // this includes a VDI that was recreated under the name
		if v.name == s.v.name {
			v.mu.Lock()
			v.stolen = true
			v.mu.Unlock()
		}
	}
	s.w.Try(5*time.Second, &state.Command{Unlock: &state.Unlock{Name: s.v.name}})
}

func (s *slot) killClient() {
	s.mu.Lock()
	p := s.p
	s.mu.Unlock()
	if p != nil {
		s.w.event("kill client %s", p.host)
		p.kill()
	}
}

// people have a node join, be drained and taken back, or removed.
func (d *driver) people() {
	w := d.w
	m := d.machine()
	switch k := d.r.IntN(3); {
	case w.has[twoDrives] && d.r.IntN(3) == 0:
		d.removeDisk(m)
	case k == 0 && len(d.present()) < 9:
		x := w.addMachine("", 64)
		w.event("%s joins", x.Host)
		x.run()
	case k == 1 || len(d.present()) < 5:
		n := m.Node()
		if n == nil || n.Self().Node == state.NoNode {
			return
		}
		id := n.Self().Node
		w.event("drain %s", m.Host)
		w.Try(5*time.Second, &state.Command{NodeOut: &state.NodeOut{Node: id, Out: true, Drain: true}})
		var undrain func()
		undrain = func() {
			w.event("undrain %s", m.Host)
			if _, err := w.try(&state.Command{NodeOut: &state.NodeOut{Node: id}}); err == world.ErrUnknown {
				d.undo = append(d.undo, undrain) // nobody leads: once more
			}
		}
		d.undo = append(d.undo, undrain)
	default:
		d.remove(m)
	}
}

// remove drains a node and removes it for good, if that can be done in time.
func (d *driver) remove(m *machine) {
	w := d.w
	n := m.Node()
	if n == nil || n.Self().Node == state.NoNode || len(d.undo) > 0 {
		return
	}
	id := n.Self().Node
	w.event("drain %s to remove it", m.Host)
	if _, err := w.Try(5*time.Second, &state.Command{NodeOut: &state.NodeOut{Node: id, Out: true, Drain: true}}); err != nil {
		return
	}
	empty := func() bool {
		return !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool {
			return g.HoldsShards(id) || slices.ContainsFunc(g.InSync, func(b state.Member) bool { return b.Node == id })
		})
	}
	for range 200 {
		if empty() {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	if !empty() {
		w.event("%s is not drained", m.Host)
		w.Try(20*time.Second, &state.Command{NodeOut: &state.NodeOut{Node: id}})
		return
	}
	w.mu.Lock()
	m.gone = true
	w.mu.Unlock()
	m.Scrap()
	for range 100 {
		if x := w.Map().Node(id); !x.Up {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	res, err := w.Try(20*time.Second, &state.Command{NodeOut: &state.NodeOut{Node: id, Remove: true}})
	w.event("removed %s: %v %v", m.Host, res.Code, err)
	if err != nil && err != world.ErrUnknown {
		w.t.Errorf("remove %s: %v", m.Host, err)
	}
}

// heal mends everything.
func (d *driver) heal() {
	w := d.w
	w.event("heal everything")
	w.Net.HealAll()
	for _, m := range d.present() {
		m.Resume()
		if m.faults.any.Load() {
			w.end(world.Power, m)
		}
		d.start(m)
		m.faults.clear()
	}
	for range 7 {
		d.undoAll()
	}
}

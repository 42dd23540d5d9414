package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var (
	beyondSeeds    = flag.Int("sim.beyond", 0, "how many seeds of TestBeyondRedundancy; 0: two fixed ones")
	beyondEpisodes = flag.String("sim.episodes", "", "only these episodes of TestBeyondRedundancy, separated by commas")
)

// TestBeyondRedundancy gives two servers and a witness more failures than two copies can bear,
// while snapshots, rules, backups and a mirror are at work. It checks three things:
//
//   - A flushed block that is intact on a drive that returns is readable in the end, unless a person
//     gave it up (H6).
//   - A force leaves what its preview said (H7).
//   - Every backup that reported success restores what its snapshot held, and a standby keeps what
//     the primary site has lost (H8, M12).
//
// It has a driver of its own, because it must know what each drive holds. So one step follows the
// other, and each write is flushed. -sim.seed, -sim.repeat and -sim.first choose its seeds too.
func TestBeyondRedundancy(t *testing.T) {
	chosen := slices.DeleteFunc(slices.Clone(episodes), func(e episode) bool {
		return *beyondEpisodes != "" && !slices.Contains(strings.Split(*beyondEpisodes, ","), e.name)
	})
	if len(chosen) == 0 {
		t.Fatalf("there is no episode %q", *beyondEpisodes)
	}
	covered := seeded.Cover(t)
	list := seeds(*beyondSeeds)
	if len(list) == 0 {
		list = seeded.Range(1, 2)
	}
	seeded.Each(t, list, func(t *testing.T, seed uint64) {
		t.Parallel()
		s := &beyond{r: rand.New(rand.NewPCG(seed, 90)), seed: seed, dir: t.TempDir()}
		defer func() { covered.Add(seeded.Outcome{Seen: s.seen.names()}) }()
		o := world.Options{Seed: seed, Nodes: 3, Copies: 2, Groups: 4, Disks: 2, Setup: world.Witnesses("n2"), Intercept: s.intercept}
		world.Run(t, o, func(t *testing.T, w *world.World) {
			s.t, s.w = t, w
			s.run(chosen)
		})
	})
}

// An episode begins and ends with a cluster that is whole. a and b are the two servers.
type episode struct {
	name string
	play func(s *beyond, a, b *world.Machine)
}

var episodes = []episode{
	{"server-dies", (*beyond).serverDies},
	{"drive-dies", (*beyond).driveDies},
	{"bad-sector-while-away", (*beyond).badSectorWhileAway},
	{"bad-sector-in-rebuild", (*beyond).badSectorInRebuild},
}

type beyond struct {
	t    *testing.T
	w    *world.World
	r    *rand.Rand
	seed uint64
	dir  string
	seen tally

	guest *world.Program
	disk  *world.Disk // nil while the guest is off
	ruled bool
	tags  int
	// resyncsBreak keeps resyncs from ending, after they have copied everything.
	resyncsBreak atomic.Bool
	diskModel
	safeCopies
}

func (s *beyond) note(format string, args ...any) {
	s.t.Helper()
	s.t.Logf("%8v  %s", s.w.Now().Round(time.Millisecond), fmt.Sprintf(format, args...))
}

// did notes a step that the summary counts.
func (s *beyond) did(what string) {
	s.t.Helper()
	s.seen.add(what)
	s.note("%s", what)
}

func (s *beyond) ok(err error, what string) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%s: %v", what, err)
	}
}

func (s *beyond) sometimes(n int) bool { return s.r.IntN(n) == 0 }

func (s *beyond) admin() *manage.Client { return s.w.Machine(2).Admin() }

func (s *beyond) run(chosen []episode) {
	w := s.w
	s.diskModel = newDiskModel(s.sometimes(2))
	if s.twins {
		s.did("twins")
	}
	w.Create(beyondVDI, beyondObjects*client.ObjectSize)
	if s.ruled = s.sometimes(6); s.ruled {
		s.did("rule")
		w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: beyondVDI, Settings: map[string]string{state.SnapshotsSetting: "1 minutely"}}})
	}
	s.guest = w.Program("guest")
	defer s.setUpCopies()()
	s.write(s.someCells(1))
	s.work(1 + s.r.IntN(3))
	for range 1 + s.r.IntN(2) {
		e := chosen[s.r.IntN(len(chosen))]
		s.did(e.name)
		first := s.r.IntN(2)
		e.play(s, w.Machine(first), w.Machine(1-first))
		s.work(s.r.IntN(3))
		if s.compareAll(); s.t.Failed() {
			return
		}
	}
	s.write(s.someCells(4))
	s.backUp()
	s.pull()
	s.restoreAll()
	if s.sometimes(8) && !s.t.Failed() {
		first := s.r.IntN(2)
		s.tableLostWhileAway(w.Machine(first), w.Machine(1-first))
	} else if !s.t.Failed() && !s.ruled {
		e, first := encores[s.r.IntN(len(encores))], s.r.IntN(2)
		s.did(e.name)
		e.play(s, w.Machine(first), w.Machine(1-first))
		s.compareAll()
	}
}

// work does what users do on an ordinary day.
func (s *beyond) work(steps int) {
	for range steps {
		if !s.sometimes(4) {
			s.write(s.someCells(1 + s.r.IntN(8)))
		}
		switch s.r.IntN(6) {
		case 0:
			s.snapshot()
		case 1:
			s.deleteSnapshot()
		case 2, 3:
			s.backUp()
		case 4:
			s.pull()
		case 5:
			if s.ruled {
				time.Sleep(time.Minute)
			}
		}
	}
}

func (s *beyond) snapshot() (tag string) {
	s.tags++
	tag = fmt.Sprint("user", s.tags)
	s.w.Snapshot(beyondVDI, tag)
	s.note("snapshot %s", tag)
	return tag
}

func (s *beyond) delete(tag string) {
	s.w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: beyondVDI, Snap: tag}})
	s.note("delete %s", tag)
}

func (s *beyond) deleteSnapshot() {
	snaps := slices.DeleteFunc(s.w.Map().Snapshots(beyondVDI), func(v *state.VDI) bool { return !strings.HasPrefix(v.Tag, "user") })
	if len(snaps) > 0 {
		s.delete(snaps[s.r.IntN(len(snaps))].Tag)
	}
}

// until is World.Until with fewer looks, which would cost more than the cluster's own work.
func (s *beyond) until(what string, ok func() bool) {
	s.t.Helper()
	for end := time.Now().Add(5 * time.Minute); !ok(); time.Sleep(250 * time.Millisecond) {
		if s.ok(s.w.Check(), what); time.Now().After(end) {
			s.w.Dump()
			s.t.Fatalf("not within 5 minutes: %s", what)
		}
	}
}

func (s *beyond) whole() {
	s.t.Helper()
	s.until("every group is whole", func() bool { return s.w.AllServe() && s.w.WholeNow() })
}

// leave ends a server, and returns what its drives hold.
func (s *beyond) leave(m *world.Machine) image {
	id := m.Node().Self().Node
	s.note("%s goes away", m.Host)
	s.w.Kill([]world.Way{world.Kill, world.Power}[s.r.IntN(2)], m)
	s.until("it has left all sets", func() bool {
		return s.w.Served() && !slices.ContainsFunc(s.w.Map().Groups, func(g *state.Group) bool { return !g.KeepsOld(id) })
	})
	time.Sleep(time.Millisecond) // later writes have a later time
	return s.now
}

// failDrive has the second drive of a server fail, and waits until the node knows.
func (s *beyond) failDrive(m *world.Machine) *world.Trouble {
	s.note("a drive of %s fails", m.Host)
	trouble := world.NewTrouble(world.Outage, m.Dirs()[1])
	m.Disturb(trouble.Call)
	for _, store := range m.Node().Stores() {
		store.Checkpoint() // its error is what makes the node notice
	}
	return trouble
}

func (s *beyond) awaitDrive(m *world.Machine) {
	s.until("the drive is back", func() bool {
		stores := m.Node().Stores()
		return len(stores) == 2 && stores[0].Err() == nil && stores[1].Err() == nil
	})
	s.note("the drive of %s is back", m.Host)
}

// workAlone is the time for which a server is away.
func (s *beyond) workAlone() {
	s.work(1 + s.r.IntN(5))
	if !s.sometimes(4) {
		s.awaitCollector()
	}
	if len(s.w.Map().Merged) > 0 {
		s.did("layers were merged meanwhile")
	}
}

// serverDies: a is away, b dies, and a returns. b comes back after the force.
func (s *beyond) serverDies(a, b *world.Machine) {
	held := s.leave(a)
	s.workAlone()
	finish := s.backUpSlowly()
	s.note("%s dies", b.Host)
	s.w.Kill(world.Power, b)
	a.Start()
	s.force(held)
	finish()
	s.afterForce()
	b.Start()
	s.whole()
}

// driveDies is serverDies for one of b's drives, so only some groups go back in time.
func (s *beyond) driveDies(a, b *world.Machine) {
	held := s.leave(a)
	s.workAlone()
	lost := s.groupsOn(b, 1)
	trouble := s.failDrive(b)
	time.Sleep(3 * time.Second)
	a.Start()
	s.until("the other groups have both copies", func() bool {
		return !slices.ContainsFunc(s.w.Map().Groups, func(g *state.Group) bool {
			return !slices.Contains(lost, g.ID) && len(g.InSync) < 2
		})
	})
	if len(lost) > 0 {
		s.force(held)
		s.afterForce()
	}
	trouble.End()
	s.awaitDrive(b)
	s.whole()
}

// badSectorWhileAway: the only current copy of a block goes bad, and then a returns.
func (s *beyond) badSectorWhileAway(a, b *world.Machine) {
	held := s.leave(a)
	s.workAlone()
	cells := s.spoilSome(b, held, func(int) bool { return true })
	a.Start()
	s.heal(cells)
}

// badSectorInRebuild: a's drive fails, its groups are rebuilt from a copy with a bad sector, and
// then the drive works again.
func (s *beyond) badSectorInRebuild(a, b *world.Machine) {
	s.awaitCollector()
	m, groups := s.w.Map(), s.groupsOn(a, 1)
	onDrive := func(cell int) bool {
		return slices.Contains(groups, m.GroupFor(m.Working(beyondVDI), uint32(cell/cellsPerObject)))
	}
	if cell := s.r.IntN(len(s.now)); onDrive(cell) && !s.ruled { // R34 needs the object unchanged
		s.ok(b.Stop(), "stop") // it has the tables in memory
		s.spoilTable(b, cell)
		b.Start()
		s.whole()
	}
	cells := s.spoilSome(b, s.now, onDrive)
	trouble := s.failDrive(a)
	time.Sleep(time.Duration(3+s.r.IntN(15)) * time.Second)
	trouble.End()
	s.awaitDrive(a)
	s.heal(cells)
}

// tableLostWhileAway: an object changes while a is away, and then loses its tables. Nothing proves
// which of a's blocks are current, so they are set aside, and a person takes them. It ends a run,
// since the snapshots stay unreadable.
func (s *beyond) tableLostWhileAway(a, b *world.Machine) {
	s.did("table-lost-while-away")
	held := s.leave(a)
	s.workAlone()
	cell := s.r.IntN(len(s.now))
	s.write([]int{cell})
	s.stopGuest()
	s.ok(b.Stop(), "stop")
	s.spoilTable(b, cell)
	b.Start()
	a.Start()
	s.whole()
	s.disk = s.guest.Disk(beyondVDI)
	want, first := s.now, cell-cell%cellsPerObject
	for cell := first; cell < first+cellsPerObject; cell++ {
		if _, err := s.disk.ReadAt(s.block(0), cellOffset(cell)); err != nil {
			want[cell] = held[cell]
		}
	}
	s.unreadable = map[uint32]bool{0: true} // nothing is set aside of an object without data
	for _, m := range []*world.Machine{a, b} {
		if m.RecoverAside(s.disk) > 0 {
			s.did("blocks were set aside, and recovered")
		}
	}
	s.compare(beyondVDI, s.disk, want)
}

// heal lets the cluster repair what it can, compares, and overwrites the cells with bad sectors.
func (s *beyond) heal(cells []int) {
	time.Sleep(5 * time.Second)
	s.whole()
	_, err := s.admin().Verify(s.w.Ctx, manage.VerifyRequest{})
	s.ok(err, "check")
	s.compareAll()
	s.write(cells)
}

func (s *beyond) awaitForce() {
	s.until("a force with older copies is offered", func() bool {
		plan, err := s.admin().PreviewForce(s.w.Ctx, struct{}{})
		return err == nil && plan.Older > 0 && plan.Older == len(plan.Groups)
	})
}

// force waits until it is offered, and holds it to its preview. held is what the older copies have.
func (s *beyond) force(held image) {
	s.awaitForce()
	s.observe()
	m := s.w.Map()
	done, err := s.admin().ForceRecovery(s.w.Ctx, manage.ForceRequest{})
	s.ok(err, "force")
	s.note("force: %s", done.Affected())
	s.setBack(m, done, held)
	s.until("all groups serve", s.w.Served)
}

func (s *beyond) afterForce() {
	s.compareAll()
	s.checkChangedRanges()
	s.reconcileSites()
}

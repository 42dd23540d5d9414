package mirror_test

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

var (
	firstSeed = flag.Uint64("mirror.first", 1, "the simulation's first seed")
	seeds     = flag.Uint64("mirror.seeds", 2, "how many seeds it runs")
)

// A guest writes each number first to db and then to log, in one of these blocks.
const slots = 6

var counted = [2]string{"db", "log"}

func slotAt(n uint64) int64 { return int64(n%slots%3)*object + int64(n%slots)*client.BlockSize }

// TestSimulation moves a set between two sites, by plan and by force. Nodes, sites, services and
// the line fail at random steps of the rounds. Meanwhile VDIs join the set, the standby keeps a
// history, and a difference is repaired. TestSimulationOfPairs adds the other features.
func TestSimulation(t *testing.T) {
	seeded.Each(t, seeded.Range(*firstSeed, int(*seeds)), func(t *testing.T, seed uint64) {
		o := world.Options{Seed: seed}
		twoSites(t, o, o, func(a, b *site) {
			s := &simulation{T: a.T, r: rand.New(rand.NewPCG(seed, 0)), primary: a, standby: b, services: map[*site]*service{}, due: make(chan struct{}, 1)}
			defer s.end()
			s.begin()
			for i := range uint64(2) {
				if s.r.IntN(2) == 0 {
					s.remember()
				}
				s.join(fmt.Sprint("late", i))
				for range 2 {
					s.awaitStep()
					s.fault()
					s.checkGap()
				}
				s.backUp()
				if seed/2%2 == i {
					s.repair()
				}
				if (seed+i)%2 == 0 {
					s.move()
				} else {
					s.disaster()
				}
				s.kept = kept{}
			}
			s.converge(s.guest.stop())
		})
	})
}

type simulation struct {
	*testing.T
	r                *rand.Rand
	primary, standby *site
	services         map[*site]*service
	guest            *guest
	late             *late
	kept             kept // at the standby; without a tag: none

	steps atomic.Int64 // until due is signalled
	due   chan struct{}
}

func (s *simulation) begin() {
	for _, name := range counted {
		s.primary.create(name, 3*object)
	}
	s.guest = startGuest(s.primary, 0)
	for _, at := range []*site{s.primary, s.standby} {
		s.start(at)
	}
}

func (s *simulation) end() {
	for _, v := range s.services {
		v.kill()
	}
	s.guest.stop()
}

// start replaces a site's service. Its commands and its use of the line are the steps of a round.
func (s *simulation) start(at *site) {
	if old := s.services[at]; old != nil {
		old.kill()
	}
	step := func() error {
		if s.steps.Add(-1) == 0 {
			select {
			case s.due <- struct{}{}:
			default:
			}
		}
		return nil
	}
	v := at.service()
	v.Bandwidth = simBandwidth
	propose := v.Propose
	v.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
		step()
		return propose(ctx, cmd)
	}
	at.line.on(step)
	s.services[at] = at.serve(v, func(r mirror.Result) {
		if r.Err != nil {
			s.Logf("%s: round: %v", at.w.Now(), r.Err)
		}
	})
}

// awaitStep returns shortly after a random step.
func (s *simulation) awaitStep() {
	select {
	case <-s.due:
	default:
	}
	s.steps.Store(1 + s.r.Int64N(60))
	select {
	case <-s.due:
	case <-time.After(time.Minute):
	}
	time.Sleep(time.Duration(s.r.IntN(2000)) * time.Microsecond)
}

func (s *simulation) cutLine(down bool) {
	s.primary.line.down.Store(down)
	s.standby.line.down.Store(down)
}

// fault breaks something, and repairs it a little later.
func (s *simulation) fault() {
	var repair func()
	at, kind, pause := []*site{s.primary, s.standby}[s.r.IntN(2)], s.r.IntN(5), time.Duration(s.r.IntN(8000))*time.Millisecond
	machines := at.w.Machines()
	s.Logf("%s: fault %d, at the primary site: %t", at.w.Now(), kind, at == s.primary)
	switch kind {
	case 0:
		s.cutLine(true)
		repair = func() { s.cutLine(false) }
	case 1:
		at = s.standby
		s.services[at].kill()
		repair = func() { s.start(at) }
	case 2, 3:
		machines = machines[s.r.IntN(2):][:1]
		fallthrough
	default:
		at.w.Kill(world.Power, machines...)
		repair = func() { restart(at, machines) }
	}
	time.Sleep(pause)
	repair()
}

// backUp has each site try to back the set up to the other one, while the guest writes (M7).
func (s *simulation) backUp() {
	await(s.primary, "there is a first copy", func() bool { return s.standby.m().Working("db") != nil })
	for _, at := range []*site{s.standby, s.primary} {
		if _, err := at.newRun(at.otherCluster()).Disk(at.w.Ctx, "db"); !errors.Is(err, fs.ErrExist) {
			s.Fatalf("a backup to the other site: %v", err)
		}
	}
}

func restart(at *site, machines []*world.Machine) {
	for _, m := range machines {
		m.Start()
	}
	await(at, "the site has recovered", func() bool { return at.w.WholeNow() && at.w.AllServe() })
}

func await(at *site, what string, ok func() bool) {
	at.Helper()
	for end := time.Now().Add(5 * time.Minute); !ok(); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(end) {
			at.Fatalf("not within 5 minutes: %s", what)
		}
	}
}

// insist repeats a person's command until it succeeds.
func insist[R any](at *site, what string, op func(*manage.Manager, context.Context, R) (manage.MirrorStatus, error), r R) {
	at.Helper()
	await(at, what, func() bool {
		_, err := op(at.admin().Manager, at.w.Ctx, r)
		return err == nil
	})
}

var request = manage.MirrorRequest{Set: set}

// move is a planned move, which loses nothing (M4).
func (s *simulation) move() {
	from, to := s.primary, s.standby
	await(from, "the sites are paired", func() bool { return from.status().Peer != "" && to.m().MirrorSet(set) != nil })
	if _, err := to.admin().PromoteMirror(to.w.Ctx, manage.PromoteRequest{Set: set}); err == nil {
		s.Fatal("the standby was promoted beside the primary site")
	}
	last := s.guest.stop()
	insist(from, "demote", (*manage.Manager).DemoteMirror, request)
	s.readOnly(from)
	s.awaitStep()
	s.fault()
	insist(to, "promote", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set})
	if db, log := s.moment(to, ""); db != last || log != last {
		s.Fatalf("a planned move has %d and %d of %d", db, log, last)
	}
	if s.checkLate(to, true); s.kept.tag != "" {
		s.checkKept(to, ":"+s.kept.tag)
	}
	s.primary, s.standby, s.guest = to, from, startGuest(to, last)
	await(from, "the direction has turned", func() bool { return from.status().Role == state.MirrorStandby })
}

// disaster promotes the standby by force, while the other site's guest goes on or will go on.
func (s *simulation) disaster() {
	lost, to := s.primary, s.standby
	await(to, "there is a first copy", func() bool { m := to.m().MirrorSet(set); return m != nil && m.Round != "" })
	s.readOnly(to)
	s.awaitStep()
	s.cutLine(true)
	blackout := s.r.IntN(2) == 0
	if blackout {
		lost.w.Kill(world.Power)
	}
	time.Sleep(time.Duration(s.r.IntN(3)) * time.Duration(s.r.IntN(3000)) * time.Millisecond)
	asked := time.Now()
	st := to.status()
	insist(to, "promote by force", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set, Force: true, To: s.kept.tag})
	db, log := s.moment(to, "")
	newest := log
	if s.checkLate(to, false); s.kept.tag != "" {
		s.checkKept(to, "")
		_, newest = s.moment(to, ":"+to.tagged("db", state.PromotionTagPrefix)[0].Tag)
	}
	if st.Lag == nil {
		s.Fatal("the standby has a copy, but no lag")
	}
	if promised := s.guest.flushedBy(asked.Add(-time.Duration(*st.Lag * float64(time.Second)))); newest < promised {
		s.Fatalf("the copy has %d, but a lag of %s promised %d", newest, st.LagText(), promised)
	}
	old := s.guest
	defer old.stop()
	s.primary, s.standby, s.guest = to, lost, startGuest(to, log)
	s.Logf("%s: promoted at %d and %d", to.w.Now(), db, log)
	if blackout {
		restart(lost, lost.w.Machines())
	}
	s.cutLine(false)
	await(lost, "both sites are diverged", func() bool { return lost.status().Diverged && to.status().Diverged })
	time.Sleep(6 * time.Second)
	s.yield(lost, old.stop())
}

// yield ends a split brain. The last writes of the site stay (M5).
func (s *simulation) yield(at *site, last uint64) {
	if db, log := s.moment(at, ""); db != last || log != last {
		s.Fatalf("the diverged site has %d and %d of its own %d", db, log, last)
	}
	insist(at, "yield", (*manage.Manager).YieldMirror, request)
	s.awaitStep()
	s.fault()
	rounds := map[string]bool{"": true}
	await(at, "it has received some rounds", func() bool { rounds[at.status().Round] = true; return len(rounds) > 3 })
	kept := at.tagged("db", state.DivergedTagPrefix)
	if len(kept) == 0 {
		s.Fatal("the diverged writes are gone")
	}
	if db, log := s.moment(at, ":"+kept[len(kept)-1].Tag); db != last || log != last {
		s.Fatalf("the diverged snapshots have %d and %d of %d", db, log, last)
	}
}

// converge waits until the standby has everything, and nothing else is left of the rounds.
func (s *simulation) converge(last uint64) {
	stopped := time.Now()
	await(s.standby, "the standby is up to date", func() bool {
		st := s.standby.status()
		return st.Condition == manage.MirrorOK && *st.Lag+6 < time.Since(stopped).Seconds()
	})
	if db, log := s.moment(s.standby, ""); db != last || log != last {
		s.Fatalf("the standby ends with %d and %d of %d", db, log, last)
	}
	await(s.standby, "the sites have tidied up", func() bool {
		return len(s.primary.tagged("db", state.MirrorTagPrefix)) == 1 && len(s.standby.tagged("db", state.MirrorTagPrefix)) <= 2 &&
			len(s.primary.m().MirrorStaging(set))+len(s.standby.m().MirrorStaging(set)) == 0
	})
}

// readOnly checks M1.
func (s *simulation) readOnly(at *site) {
	if d, err := at.w.TryOpen(at.user.Client, "db"); err == nil {
		d.Close()
		s.Fatal("a standby VDI was opened for writing")
	}
}

// moment returns the counts of both VDIs, which must be of one moment (M2) and lack no block.
func (s *simulation) moment(at *site, snapshot string) (db, log uint64) {
	s.Helper()
	var counts [2]uint64
	for i, name := range counted {
		d, found, b := at.open(name+snapshot, true), make([]uint64, slots), make([]byte, 8)
		for n := range uint64(slots) {
			_, err := d.ReadAt(b, slotAt(n))
			at.ok(err)
			found[n] = binary.BigEndian.Uint64(b)
		}
		at.ok(d.Close())
		counts[i] = slices.Max(found)
		for n := counts[i]; n > 0 && n+slots > counts[i]; n-- {
			if found[n%slots] != n {
				s.Fatalf("%s%s has the numbers %d", name, snapshot, found)
			}
		}
	}
	if counts[0] != counts[1] && counts[0] != counts[1]+1 {
		s.Fatalf("db is at %d, and log at %d", counts[0], counts[1])
	}
	return counts[0], counts[1]
}

// guest counts across both VDIs.
type guest struct {
	first uint64
	stop  func() (last uint64)

	mu      sync.Mutex
	flushed []time.Time // of the numbers after first
}

func startGuest(at *site, after uint64) *guest {
	p := at.w.Program(fmt.Sprint("guest", at.services.Add(1)))
	disks := []*world.Disk{p.Disk(counted[0]), p.Disk(counted[1])}
	g := &guest{first: after}
	var stopping atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for n := after + 1; n == after+1 || !stopping.Load(); n++ {
			for _, d := range disks {
				_, err := d.WriteAt(binary.BigEndian.AppendUint64(nil, n), slotAt(n))
				if err = errors.Join(err, d.Flush()); err != nil {
					at.Errorf("the guest writes %d: %v", n, err)
					return
				}
			}
			g.mu.Lock()
			g.flushed = append(g.flushed, time.Now())
			g.mu.Unlock()
			if n%16 == 0 { // some rounds find the set idle
				time.Sleep(7 * time.Second)
			}
			time.Sleep(time.Duration(n%4) * 200 * time.Millisecond)
		}
	})
	g.stop = sync.OnceValue(func() uint64 {
		stopping.Store(true)
		running.Wait()
		if err := errors.Join(disks[0].Close(), disks[1].Close()); err != nil {
			at.Errorf("the guest closes its VDIs: %v", err)
		}
		p.Close()
		return g.flushedBy(time.Now())
	})
	return g
}

// flushedBy is the last number that both VDIs had durably at a time.
func (g *guest) flushedBy(t time.Time) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	n := len(g.flushed)
	for n > 0 && g.flushed[n-1].After(t) {
		n--
	}
	if n == 0 {
		return 0
	}
	return g.first + uint64(n)
}

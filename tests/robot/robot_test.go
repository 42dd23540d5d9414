package robot

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var (
	firstSeed   = flag.Uint64("robot.first", 1, "the first seed; 0: new ones")
	seeds       = flag.Uint64("robot.seeds", 6, "how many seeds to run; -short runs one")
	onlyFaults  = flag.String("robot.faults", "", "only these faults, separated by commas")
	allMirrored = flag.Bool("robot.mirror", false, "each cluster that guests cannot fill has a standby")
)

func TestRobot(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(300))
	count := *seeds
	if testing.Short() {
		count = 1
	}
	seeded.Each(t, seeded.Range(*firstSeed, int(count)), func(t *testing.T, seed uint64) { run(t, seed, (*robot).play) })
	t.Logf("codes: %v", slices.Sorted(maps.Keys(seen)))
	if count >= seedsForAllCodes && *onlyFaults == "" {
		expectAllCodes(t)
	}
}

// play is one seed: faults and claims, the operator's repairs, and quiet.
func (r *robot) play() {
	r.build(r.makePlan())
	for range 1 + r.rand.IntN(3) {
		r.strike()
		if r.oneIn(2) {
			r.testClaim()
		}
		if r.oneIn(3) {
			time.Sleep(rebuildAfter + 5*time.Second)
		}
		r.testTruth()
	}
	r.testMetrics()
	r.operate()
	if !r.idle() { // some findings take their time
		r.operate()
		r.idle()
	}
	r.expectHealth()
	r.expectPieces()
	r.compareSites()
}

// robot causes faults, and is the operator who has to deal with them. As the operator it knows only
// what manage.Client says, and which machines and drives are beyond repair.
type robot struct {
	t      *testing.T
	w      *world.World
	rand   *rand.Rand // of the plan, and then of the latest fault
	plan   plan
	faults seeded.Urn[fault]

	machines []*machine
	program  *world.Program
	guests   []*guest
	standby  *standby
	filled   bool
	pieces   []*piece

	remedies int  // that have changed something
	refused  bool // a step of one
	steps    []string

	purchases map[health.Code]int // remedies that have added nodes
}

func run(t *testing.T, seed uint64, f func(*robot)) { runWith(t, world.Options{Seed: seed}, f) }

func runWith(t *testing.T, o world.Options, f func(*robot)) {
	seed := o.Seed
	cryptotest.SetGlobalRandom(t, seed) // identities decide the placement
	synctest.Test(t, func(t *testing.T) {
		r := &robot{t: t, w: world.New(t, o), rand: rand.New(rand.NewPCG(seed, 0))}
		r.faults = urnOf(seed)
		defer r.w.End()
		defer func() {
			if r.standby != nil {
				defer r.standby.end()
			}
			if t.Failed() || testing.Verbose() {
				r.printSteps()
			}
		}()
		f(r)
	})
}

func (r *robot) notef(format string, args ...any) {
	r.steps = append(r.steps, fmt.Sprintf("%6.1fs ", r.w.Now().Seconds())+fmt.Sprintf(format, args...))
}

func (r *robot) printSteps() {
	out := r.t.Output()
	for _, line := range r.steps {
		fmt.Fprintln(out, line)
	}
	if !r.t.Failed() {
		return
	}
	if m := r.contact(); m != nil {
		st, _ := m.Admin().Status(r.ctx())
		for _, f := range st.Findings {
			fmt.Fprintf(out, "finding %s %v: %s\n", f.Code, f.VDIs, f.Text)
			for _, remedy := range f.Remedies {
				fmt.Fprintf(out, "    remedy: %s\n", remedy.Text)
			}
		}
	}
	r.printMap()
}

// printMap lists the groups that are not complete.
func (r *robot) printMap() {
	m := r.w.Map()
	for _, g := range m.Groups {
		var inSync []string
		complete := m.InService(g.Primary) && len(g.InSync) == m.Pool(g.ID.Pool()).Copies && g.NextHolders == nil && m.HoldersUp(g) == len(g.Holders)
		for _, b := range g.InSync {
			inSync = append(inSync, fmt.Sprint(b.Node, map[bool]string{false: "?"}[m.InService(b)]))
			complete = complete && m.InService(b) && slices.Contains(g.Target, b.Node)
		}
		if !complete {
			fmt.Fprintf(r.t.Output(), "group %d: primary %d, in sync %v, target %v, holders %v, next %v, lost %v\n",
				g.ID, g.Primary.Node, inSync, g.Target, g.Holders, g.NextHolders, g.Lost())
		}
	}
}

func (r *robot) fatalf(format string, args ...any) {
	r.t.Helper()
	r.notef("FAILED")
	r.t.Fatalf(format, args...)
}

func (r *robot) must(err error, what string) {
	r.t.Helper()
	if err != nil {
		r.fatalf("%s: %v", what, err)
	}
}

// await lets time pass until ok, and reports whether that happened in time. It polls less and less
// often, because a poll costs more than the cluster's idle work.
func (r *robot) await(within time.Duration, ok func() bool) bool {
	end := time.Now().Add(within)
	for pause := 20 * time.Millisecond; !ok(); pause = min(2*pause, time.Second) {
		if !time.Now().Before(end) {
			return false
		}
		time.Sleep(pause)
		r.must(r.w.Check(), "leases")
	}
	return true
}

func (r *robot) expect(within time.Duration, what string, ok func() bool) {
	r.t.Helper()
	if !r.await(within, ok) {
		r.fatalf("not within %v: %s", within, what)
	}
}

// ctx bounds one command.
func (r *robot) ctx() context.Context {
	ctx, cancel := context.WithTimeout(r.w.Ctx, time.Minute)
	context.AfterFunc(r.w.Ctx, cancel)
	return ctx
}

// contact is the machine that the operator asks: one that serves, or else one that runs.
func (r *robot) contact() *machine {
	for _, fit := range []func(*machine) bool{
		func(m *machine) bool { return m.serves() && !m.cutOff && !m.slowLink },
		(*machine).serves,
		func(m *machine) bool { return m.runs() && !m.cutOff },
		(*machine).runs,
	} {
		if list := r.those(fit); len(list) > 0 {
			return list[len(r.steps)%len(list)] // not from rand: the number of calls depends on timing
		}
	}
	return nil
}

func (r *robot) client() *manage.Client {
	if m := r.contact(); m != nil {
		return m.Admin()
	}
	return r.machines[0].Admin()
}

// hasQuorum reports whether the cluster takes a command now.
func (r *robot) hasQuorum() bool {
	ctx, cancel := context.WithTimeout(r.w.Ctx, 10*time.Second)
	defer cancel()
	_, err := r.client().Configure(ctx, manage.ConfigureRequest{Key: "encode-after", Value: "1s"})
	return err == nil
}

// look returns a node's status. A node that has just ended has none.
func (r *robot) look(m *machine) manage.Status {
	st, err := m.Admin().Status(r.ctx())
	for range 10 { // a rescue restarts it
		if err != nil && m.runs() {
			time.Sleep(time.Second)
			st, err = m.Admin().Status(r.ctx())
		}
	}
	r.must(err, "status of "+m.Host)
	for _, f := range st.Findings {
		if seen[f.Code] = true; f.Code == health.StalledUnexplained {
			r.fatalf("%v reports %s: %s", m, f.Code, f.Text)
		}
	}
	return st
}

func (r *robot) start(m *machine) { r.must(m.TryStart(), "start "+m.Host) }

func (r *robot) oneIn(n int) bool { return r.rand.IntN(n) == 0 }

func pick[T any](r *robot, list []T) T { return list[r.rand.Uint64()%uint64(len(list))] }

// some picks up to n different elements.
func some[T any](r *robot, list []T, n int) []T {
	list = slices.Clone(list)
	r.rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list[:min(n, len(list))]
}

package damage

import (
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var (
	cellsFlag = flag.Int("damage.cells", 12, "how many cells of the table to run; 0: all that -run selects")
	pairsFlag = flag.Bool("damage.pairs", false, "run a fixed selection of cells instead, which has all pairs of the dimensions' values")
	skipFlag  = flag.Int("damage.skip", 0, "how many cells to leave out first; with one -damage.first, that divides the table into parts")
	seedsFlag = flag.Int("damage.seeds", 2, "how many seeds to run with two damaged nodes")
	firstFlag = flag.Uint64("damage.first", uint64(time.Now().Unix()/86400*1000), "the first seed, which also selects the cells; by default another each day")
	guardFlag = flag.Bool("damage.guard", false, "for mutations that undo doubt: accept stale reads on a lone node, and decide disputes")
)

var (
	moments = []string{"running", "stopped", "power-cut"}
	orders  = []string{"first", "last", "alone"}
)

// agedLSN is the length of an aged group's log. Its ages have units of 16 entries (store rule 34).
const agedLSN = 1_000_000

// cell has a harm for each damaged node.
type cell struct {
	harms         []harm
	moment, order string
	pool          pool
	use
}

// use is what guests do with the cluster.
type use struct{ flight, change, age string }

func uses(moment string) (list []use) {
	for _, flight := range []string{"answered", "unanswered"} {
		for _, change := range []string{"writes", "zeroes", "trims"} {
			for _, age := range []string{"young", "aged"} {
				if flight == "answered" || moment != "stopped" { // a shutdown leaves nothing in flight
					list = append(list, use{flight, change, age})
				}
			}
		}
	}
	return list
}

// values has one for each dimension. A harm has two: the file, and what happens to it.
func (c cell) values() (list []string) {
	for _, h := range c.harms {
		list = append(list, strings.Split(h.name, "/")...)
	}
	return append(list, c.moment, c.order, c.pool.name, c.flight, c.change, c.age)
}

func (c cell) String() string { return strings.Join(c.values(), "/") }

func (h harm) isUnnoticed() bool { return h.name == forgetsWrites || h.name == forgetsMerge }

func table() (cells []cell) {
	for _, h := range harms() {
		for _, moment := range moments {
			for _, order := range orders {
				for _, p := range pools {
					if !p.coded && strings.HasPrefix(h.name, "shard") || h.isUnnoticed() && moment != "power-cut" {
						continue
					}
					for _, u := range uses(moment) {
						c := cell{[]harm{h}, moment, order, p, u}
						c.pool.options.Seed = uint64(crc32.ChecksumIEEE([]byte(c.String()))) // new rows change no seed
						cells = append(cells, c)
					}
				}
			}
		}
	}
	return cells
}

func TestTable(t *testing.T) {
	tier.Slow(t)
	cells := table()
	t.Logf("the table has %d cells", len(cells))
	if *pairsFlag {
		cells = allPairs(cells)
	} else {
		rand.New(rand.NewPCG(*firstFlag, 0)).Shuffle(len(cells), func(i, j int) { cells[i], cells[j] = cells[j], cells[i] })
	}
	cells = cells[min(*skipFlag, len(cells)):]
	if *cellsFlag > 0 && !*pairsFlag {
		cells = cells[:min(*cellsFlag, len(cells))]
	}
	for _, c := range cells {
		t.Run(c.String(), c.run)
	}
}

// Of three copies, two may be damaged. Five nodes keep their quorum even if both do not start.
func TestTwoDamagedNodes(t *testing.T) {
	tier.Slow(t)
	all := slices.DeleteFunc(harms(), func(h harm) bool { return strings.HasPrefix(h.name, "shard") || h.isUnnoticed() })
	for i := range uint64(*seedsFlag) {
		rng := rand.New(rand.NewPCG(*firstFlag+i, 2))
		c := cell{[]harm{all[rng.IntN(len(all))], all[rng.IntN(len(all))]}, moments[rng.IntN(3)], orders[rng.IntN(3)], five, use{}}
		possible := uses(c.moment)
		c.use = possible[rng.IntN(len(possible))]
		c.pool.options.Seed = *firstFlag + i
		t.Run(fmt.Sprint(*firstFlag+i, "/", c), c.run)
	}
}

// The only good copy is on a node that has been replaced as a target, and the group cannot get all
// its copies.
func TestR34KeptOlderCopyRepairsABlock(t *testing.T) {
	c := cell{[]harm{harmNamed("object/block-garbled"), harmNamed("identity/start-garbled")}, "running", "alone", five, use{"answered", "writes", "young"}}
	c.pool.options.Seed = 20819023
	c.run(t)
}

// The last flushed write is garbled on the node with the longest log. Its rounded age lies among
// the unanswered writes, which the healthy copies lack.
func TestR34RoundedAgeProvesTheLastFlushedWrite(t *testing.T) {
	chosen := regexp.MustCompile(`^journal/data-garbled/power-cut/(first|alone)/(pair|2:1)/unanswered/writes/aged$`)
	for _, c := range table() {
		if chosen.MatchString(c.String()) {
			t.Run(c.String(), c.run)
		}
	}
}

func TestEveryKindOfFileHasARow(t *testing.T) {
	withSite(t, coded, 6, func(s *site) {
		time.Sleep(time.Minute)
		s.shutDown()
		files := s.membersOf(0)[0].FS()
		for name := range files.Files() {
			// A file NAME.new is where the next version of NAME is written.
			if !slices.ContainsFunc(kinds, func(k kind) bool { return k.matches(strings.TrimSuffix(name, ".new")) }) {
				s.t.Errorf("%s has no row in kinds", name)
			}
		}
		for _, k := range kinds {
			if len(k.filesIn(files)) == 0 {
				s.t.Errorf("no file is of the kind %s", k.name)
			}
		}
	})
}

// mayDispute says that a lone node may serve stale data, and that a person decides afterwards.
func (c cell) mayDispute() bool { return *guardFlag || c.harms[0].isUnnoticed() }

// prepare ages the groups, and creates the second VDI.
func (c cell) prepare(s *site) *bystander {
	if c.age == "aged" {
		s.skipTo(agedLSN)
	}
	other := s.bystander("other")
	other.clears = map[string]wire.Kind{"zeroes": wire.KindZero, "trims": wire.KindTrim}[c.change]
	return other
}

func (c cell) run(t *testing.T) {
	withSharedSite(t, c.pool, 6, c.prepare, func(s *site) {
		victims := s.membersOf(0)
		s.rng.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
		victims = victims[:len(c.harms)]
		c.strike(s, victims)
		s.other.writeDuring(func() {
			c.startAgain(s, victims)
			if c.mayDispute() {
				time.Sleep(5 * time.Second)
				if s.isDisputed() {
					s.readsNothingWrong("during the dispute")
					s.t.Log("a person decides")
					s.force()
				}
			}
			s.readsNothingWrong("when all nodes have started")
			time.Sleep(resumeWait)
			s.readsAll("before any remedy")
			s.followRemedies()
		})
		s.verify()
		s.readsAll("in the end")
		s.other.hasAll("in the end")
	})
}

// strike damages the nodes, and leaves all nodes off.
func (c cell) strike(s *site, victims []*world.Machine) {
	if c.change != "writes" { // so that the journal has some
		s.other.write()
	}
	if c.harms[0].name == forgetsMerge {
		s.mergeAfterOlder(victims[0])
	}
	switch {
	case c.moment == "stopped":
		s.shutDown()
	case c.moment == "power-cut" && c.flight == "unanswered":
		s.leaveUnanswered(victims...)
		s.Kill(world.Power)
	case c.moment == "power-cut":
		s.blackout()
	}
	for i, m := range victims {
		s.damage(m, c.harms[i])
	}
	if c.moment == "running" {
		s.readsAll("after the damage")
		s.other.write()
		s.write(journaled + 1)
		if c.flight == "unanswered" {
			s.leaveUnanswered(victims...)
		} else if *guardFlag {
			time.Sleep(2500 * time.Millisecond)
		}
		s.Kill(world.Vanish)
	}
}

// mergeAfterOlder has a node's older files lack only the merge of a snapshot of the second VDI.
func (s *site) mergeAfterOlder(m *world.Machine) {
	_, err := s.contact().Admin().TakeSnapshot(s.Ctx, manage.SnapshotRequest{Name: s.other.name, Tag: "a"})
	s.must(err)
	s.checkpoint()
	s.older[m] = m.FS().Clone()
	s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: s.other.name, Snap: "a"}})
	s.await("the snapshot is merged", func() bool { return len(s.Map().Deleted()) == 0 })
}

func (c cell) startAgain(s *site, victims []*world.Machine) {
	early, lead := s.quorumWith(victims[0]), 2*time.Second
	switch c.order {
	case "last":
		early, lead = s.Others(victims...), resumeWait+5*time.Second
	case "alone":
		lead = resumeWait + 5*time.Second
	}
	s.start(early...)
	if time.Sleep(lead); c.order != "first" && !c.mayDispute() {
		s.readsNothingWrong("before all nodes have started")
	}
	s.start(s.Others(early...)...)
}

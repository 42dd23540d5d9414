package seeded

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Driver is a random test.
type Driver struct{ Name, Package, Test string }

// Drivers are the tests that tests/replay can run.
var Drivers = []Driver{
	{"simulation", "cluster/simulation", "TestSimulation"},
	{"aimed", "cluster/simulation", "TestAimedFaults"},
	{"bystander", "cluster/simulation", "TestBystander"},
	{"secondaries", "cluster/simulation", "TestSecondaryReads"},
	{"starved", "cluster/simulation", "TestStarved"},
	{"nvme-hosts", "cluster/simulation", "TestNVMeHosts"},
	{"old-images", "cluster/simulation", "TestOldImages"},
	{"coded-images", "cluster/simulation", "TestCodedOldImages"},
	{"beyond", "cluster/simulation", "TestBeyondRedundancy"},
	{"robot", "tests/robot", "TestRobot"},
	{"mirror", "vdi/mirror", "TestSimulation"},
	{"mirror-pairs", "vdi/mirror", "TestSimulationOfPairs"},
}

// Command is how a person runs the driver. Options are those of tests/replay, flags the test's.
func (d Driver) Command(options, runs string, flags []string) string {
	words := append(strings.Fields("go run ./tests/replay "+options), d.Name, runs)
	return strings.Join(append(words, flags...), " ")
}

// Run is one course of a test. Its seed decides the faults, its schedule the order of goroutines.
type Run struct{ Seed, Schedule uint64 }

// String is SEED, or SEED.SCHEDULE for another schedule than 0.
func (r Run) String() string {
	if r.Schedule == 0 {
		return fmt.Sprint(r.Seed)
	}
	return fmt.Sprintf("%d.%d", r.Seed, r.Schedule)
}

// ParseRun is the reverse of String.
func ParseRun(text string) (r Run, err error) {
	seed, schedule, hasSchedule := strings.Cut(text, ".")
	if r.Seed, err = strconv.ParseUint(seed, 10, 64); err == nil && hasSchedule {
		r.Schedule, err = strconv.ParseUint(schedule, 10, 64)
	}
	if err != nil {
		return Run{}, fmt.Errorf("%q is not SEED or SEED.SCHEDULE, such as 1002 or 1002.3", text)
	}
	return r, nil
}

// How tests/replay and a test speak to each other.
const (
	RunVariable = "SHEEP_SEEDED_RUN" // in the environment: the only run of this process
	TracePrefix = "seeded: trace "   // of a line of output; equal lines mean equal runs
)

// Range lists n seeds. If first is 0, they are new ones.
func Range(first uint64, n int) (seeds []uint64) {
	if first == 0 {
		first = 1_000_000 + rand.Uint64N(1e9)
	}
	for i := range n {
		seeds = append(seeds, first+uint64(i))
	}
	return seeds
}

// Each runs a subtest for each seed, or for the one that tests/replay asks for. f must start
// exactly one bubble. A subtest that fails prints the command that repeats it.
func Each(t *testing.T, seeds []uint64, f func(t *testing.T, seed uint64)) {
	t.Helper()
	if text := os.Getenv(RunVariable); text != "" {
		run, err := ParseRun(text)
		if err != nil {
			t.Fatalf("%s: %v", RunVariable, err)
		}
		t.Run(fmt.Sprint(run.Seed), func(t *testing.T) {
			replay(t, run)
			f(t, run.Seed)
		})
		return
	}
	if len(seeds) == 0 {
		t.Skip("no seeds")
	}
	d, flags := driverOf(t), givenFlags()
	// At once, and not with the test's log, which a crash would lose.
	fmt.Println("seeds:", d.Command("", fmt.Sprint(seeds[0], "-", seeds[len(seeds)-1]), flags))
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Log("find a schedule that repeats it:", d.Command("-schedules 20", fmt.Sprint(seed), flags))
				}
			})
			f(t, seed)
		})
	}
}

// driverOf relies on go test, which runs a test in the directory of its package.
func driverOf(t *testing.T) Driver {
	t.Helper()
	dir, _ := os.Getwd()
	var found Driver
	for _, d := range Drivers {
		if d.Test == t.Name() && (found.Name == "" || strings.HasSuffix(filepath.ToSlash(dir), d.Package)) {
			found = d
		}
	}
	if found.Name == "" {
		t.Fatalf("add %s to Drivers in tests/seeded", t.Name())
	}
	return found
}

// givenFlags are those that change what a seed does.
func givenFlags() (flags []string) {
	flag.Visit(func(f *flag.Flag) {
		group, name, _ := strings.Cut(f.Name, ".")
		if group != "test" && !slices.Contains([]string{"seed", "seeds", "first", "repeat"}, name) {
			flags = append(flags, fmt.Sprintf("-%s=%s", f.Name, f.Value))
		}
	})
	return flags
}

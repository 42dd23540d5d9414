// Replay runs seeds of the random tests so that each run repeats exactly, step for step.
//
//	go run ./tests/replay simulation 1002            one run, with its events
//	go run ./tests/replay -log debug robot 11        the same run, with the logs of all nodes
//	go run ./tests/replay -fresh 100 simulation      new seeds
//	go run ./tests/replay -twice mirror 1-20         each seed twice; the traces must be equal
//	go run ./tests/replay -schedules 20 robot 11     one seed under many orders of goroutines
//	go run ./tests/replay simulation 7 -sim.level 11 flags after the seeds are the test's
//
// It builds the test once, with an overlay for Go's runtime (overlay.go), and starts a process for
// each run. The installed Go is not changed. If the overlay does not fit it, the runs use the stock
// runtime. docs/develop/simulation.md has the rules.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/seeded"
)

var (
	fresh     = flag.Int("fresh", 0, "also run so many new seeds")
	schedules = flag.Uint64("schedules", 1, "run each seed under so many schedules")
	twice     = flag.Bool("twice", false, "repeat each run with logs, and fail if its trace differs")
	logLevel  = flag.String("log", "", "print what nodes and clients log: debug, info or warn")
	keep      = flag.String("keep", "", "write the output of failed runs to files in this `directory`")
	stock     = flag.Bool("stock", false, "use the stock runtime, on which runs do not repeat")
	jobs      = flag.Int("jobs", runtime.GOMAXPROCS(0), "runs at a time")
	timeout   = flag.Duration("timeout", 10*time.Minute, "of one run, in real time")
)

// runsMax catches a range with a mistyped end before it fills the memory.
const runsMax = 1_000_000

func usage() {
	var names []string
	for _, d := range seeded.Drivers {
		names = append(names, d.Name)
	}
	fmt.Fprintf(os.Stderr, "usage: go run ./tests/replay [OPTIONS] DRIVER [SEED | SEED.SCHEDULE | FIRST-LAST]... [FLAGS OF THE TEST]\n"+
		"drivers: %s\n", strings.Join(names, ", "))
	flag.PrintDefaults()
}

func main() {
	flag.Usage = usage
	flag.Parse()
	b, err := parse(flag.Args())
	if err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		usage()
		os.Exit(64)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.buildAndRun(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		os.Exit(1)
	}
}

func parse(args []string) (*batch, error) {
	if len(args) == 0 {
		return nil, errors.New("name a driver")
	}
	i := slices.IndexFunc(seeded.Drivers, func(d seeded.Driver) bool { return d.Name == args[0] })
	if i < 0 {
		return nil, fmt.Errorf("there is no driver %q", args[0])
	}
	if *jobs < 1 || *fresh < 0 || *fresh > runsMax || *schedules > runsMax {
		return nil, fmt.Errorf("-jobs must be at least 1, and -fresh and -schedules from 0 to %d", runsMax)
	}
	b := &batch{driver: seeded.Drivers[i], flags: args[1:], out: os.Stdout}
	for ; len(b.flags) > 0 && !strings.HasPrefix(b.flags[0], "-"); b.flags = b.flags[1:] {
		if err := b.add(b.flags[0]); err != nil {
			return nil, err
		}
	}
	if seeds := seeded.Range(0, *fresh); len(seeds) > 0 {
		if err := b.add(fmt.Sprint(seeds[0], "-", seeds[len(seeds)-1])); err != nil {
			return nil, err
		}
	}
	if len(b.runs) == 0 {
		return nil, errors.New("name seeds, or give -fresh N before the driver")
	}
	return b, nil
}

// add takes SEED, SEED.SCHEDULE or FIRST-LAST.
func (b *batch) add(text string) error {
	from, to, isRange := strings.Cut(text, "-")
	first, err := seeded.ParseRun(from)
	last := first
	if err == nil && isRange {
		last, err = seeded.ParseRun(to)
	}
	if err != nil {
		return err
	}
	if more := last.Seed - first.Seed; last.Seed < first.Seed || more >= runsMax || (more+1)**schedules > runsMax {
		return fmt.Errorf("%s: write the lower seed first, and ask for at most %d runs", text, runsMax)
	}
	for i := range last.Seed - first.Seed + 1 {
		for k := range *schedules {
			b.runs = append(b.runs, seeded.Run{Seed: first.Seed + i, Schedule: first.Schedule + k})
		}
	}
	b.asked = append(b.asked, text)
	return nil
}

func (b *batch) buildAndRun(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "replay")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if *keep != "" {
		if err := os.MkdirAll(*keep, 0o755); err != nil {
			return err
		}
	}
	if err := b.build(ctx, dir); err != nil {
		return fmt.Errorf("build %s: %w", b.driver.Package, err)
	}
	return b.runAll(ctx)
}

// build compiles the test into dir, so that the source may change while the seeds run.
func (b *batch) build(ctx context.Context, dir string) error {
	var tc toolchain
	env, err := exec.CommandContext(ctx, "go", "env", "-json").Output()
	if err == nil {
		err = json.Unmarshal(env, &tc)
	}
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	b.binary, b.dir = filepath.Join(dir, "test"), filepath.Join(filepath.Dir(tc.GOMOD), b.driver.Package)
	args := []string{"test", "-c", "-vet=off", "-ldflags=-w", "-o", b.binary}
	switch files, err := tc.overlay(); {
	case *stock:
	case err != nil:
		fmt.Fprintf(b.out, "The overlay does not fit: %v.\nThe seeds run on the stock runtime, and do not repeat exactly.\n", err)
	default:
		index, err := tc.writeOverlay(dir, files)
		if err != nil {
			return err
		}
		b.exact = true
		args = append(args, "-overlay", index, "-tags", "replay", "-gcflags=all=-dwarf=false")
	}
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = b.dir, os.Stdout, os.Stderr
	return cmd.Run()
}

// Command runner is scripts/test, which describes its arguments. It selects jobs from a catalog
// (catalog.go, header.go), runs as many at once as the processors allow (schedule.go), each in its
// own namespaces (supervisor.go), and adds their results to a record (record.go). The gate
// compares that record with the tree (gate.go, inputs.go).
//
// It contains no checks: each job is a command that also works by hand.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

func main() { os.Exit(exitStatus(os.Args[1:], allJobs)) }

// errFailed ends a run that has printed its failures already.
var errFailed = errors.New("failed")

type usageError struct{ error }

func exitStatus(args []string, fill func(*catalog) error) int {
	if len(args) > 1 && args[0] == superviseArgument {
		return supervise(args[1:])
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := command(ctx, args, fill)
	switch {
	case ctx.Err() != nil:
		return 130
	case err == nil:
		return 0
	case errors.As(err, &usageError{}):
		fmt.Fprintf(os.Stderr, "scripts/test: %v: see scripts/test --help\n", err)
		return 64
	case err != errFailed:
		fmt.Fprintln(os.Stderr, "scripts/test:", err)
	}
	return 1
}

type options struct {
	tier                          tier
	parts                         []string
	budget                        time.Duration // 0: unlimited
	list, listParts, check, times bool
	strict                        bool // a skip fails, as in the gate
}

func parseArguments(args []string) (options, error) {
	o := options{tier: quick | ci}
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.BoolVar(&o.list, "list", false, "")
	if len(args) > 0 && args[0] == "long" {
		o.tier, args = long, args[1:]
		flags.BoolVar(&o.listParts, "parts", false, "")
		flags.BoolVar(&o.strict, "strict", false, "")
	} else if len(args) > 0 && args[0] == "gate" {
		o.tier, args = gate, args[1:]
		flags.DurationVar(&o.budget, "for", 0, "")
		flags.BoolVar(&o.check, "check", false, "")
		flags.BoolVar(&o.times, "times", false, "")
	}
	for len(args) > 0 {
		if err := flags.Parse(args); err != nil {
			return o, err
		}
		if args = flags.Args(); len(args) > 0 {
			o.parts, args = append(o.parts, args[0]), args[1:]
		}
	}
	switch {
	case o.budget < 0:
		return o, errors.New("--for needs a positive duration, such as 45m")
	case o.times && len(o.parts) > 0:
		return o, errors.New("--times takes no parts")
	case o.tier == quick|ci && len(o.parts) == 0:
		o.tier = quick
	}
	return o, nil
}

func command(ctx context.Context, args []string, fill func(*catalog) error) error {
	o, err := parseArguments(args)
	if err != nil {
		return usageError{err}
	}
	t, err := readTree()
	if err != nil {
		return err
	}
	if o.tier == gate && t.commit == noCommit {
		return errors.New("the gate needs a clone of the repository: see what `git status` says here")
	}
	c := &catalog{tree: t, fixedSeeds: o.tier == gate}
	if err := fill(c); err != nil {
		return err
	}
	jobs, err := c.choose(o.tier, o.parts)
	if err != nil {
		return usageError{err}
	}
	recorded, err := readRecord(gateRecord)
	if err != nil {
		return err
	}
	switch {
	case o.list:
		for _, j := range jobs {
			fmt.Println(j.name)
		}
		return nil
	case o.listParts:
		for _, part := range partsOf(jobs) {
			fmt.Println(part)
		}
		return nil
	case o.check:
		return checkGate(t, recorded, jobs)
	case o.times:
		printTimes(recorded, jobs)
		return nil
	case o.tier == gate:
		jobs = slices.DeleteFunc(jobs, func(j *job) bool { return recorded.standing(t, j).counts() })
	}
	// The quick tests are too few to gain from a plan.
	if o.tier != quick {
		for _, j := range jobs {
			j.estimate(recorded[j.name])
		}
	}
	return runJobs(ctx, c, jobs, o)
}

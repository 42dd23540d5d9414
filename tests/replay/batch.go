package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/tests/seeded"
)

// batch is some runs of one driver.
type batch struct {
	driver seeded.Driver
	asked  []string // the runs, as they were named
	runs   []seeded.Run
	flags  []string // of the test

	binary, dir string
	exact       bool // the binary has the overlay

	coverage seeded.Coverage

	mu                       sync.Mutex // guards what follows
	out                      io.Writer
	passed, failed, repeated int
	cpu                      time.Duration
}

// result is what one process has done.
type result struct {
	output  string // without the lines for this program
	trace   string // "": it has crashed, or has no overlay
	outcome *seeded.Outcome
	err     error
	cpu     time.Duration
}

// progressEvery is after how many runs a long batch says how far it is.
const progressEvery = 100

// runAll reports what has been done also if it is interrupted.
func (b *batch) runAll(ctx context.Context) error {
	options := ""
	if *schedules > 1 {
		options = fmt.Sprint("-schedules ", *schedules)
	}
	fmt.Fprintln(b.out, b.driver.Command(options, strings.Join(b.asked, " "), b.flags))
	var g errgroup.Group
	g.SetLimit(*jobs)
	for _, run := range b.runs {
		if ctx.Err() == nil {
			g.Go(func() error { return b.try(ctx, run) })
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if len(b.runs) > 1 {
		fmt.Fprint(b.out, &b.coverage)
	}
	b.summarize()
	if b.failed > 0 {
		return fmt.Errorf("%d of %d runs failed", b.failed, b.passed+b.failed)
	}
	return cmp.Or(context.Cause(ctx), b.coverage.Err())
}

func (b *batch) summarize() {
	repeats := ""
	if *twice && b.exact {
		repeats = fmt.Sprintf(", %d repeated exactly", b.repeated)
	} else if *twice {
		repeats = ", no traces compared"
	}
	each := b.cpu / time.Duration(max(1, b.passed+b.failed))
	fmt.Fprintf(b.out, "%s: %d passed, %d failed%s; %.1f s of CPU for a run\n", b.driver.Name, b.passed, b.failed, repeats, each.Seconds())
}

// try does one run and reports it. Its error is not the test's, but one of this program.
func (b *batch) try(ctx context.Context, run seeded.Run) error {
	r := b.start(ctx, run, *logLevel, true)
	repeated := false
	if *twice && b.exact && r.trace != "" {
		again := b.start(ctx, run, "debug", false)
		if repeated = again.trace == r.trace; !repeated {
			r.err = fmt.Errorf("it does not repeat: the trace is %s, and with logs %q%s", r.trace, again.trace, firstDifference(r.output, again.output))
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	if r.outcome != nil {
		b.coverage.Add(*r.outcome)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cpu += r.cpu; repeated {
		b.repeated++
	}
	if r.err != nil {
		b.failed++
		return b.reportFailure(run, r)
	}
	if b.passed++; len(b.runs) == 1 {
		fmt.Fprint(b.out, r.output)
	} else if done := b.passed + b.failed; done%progressEvery == 0 && done < len(b.runs) {
		b.summarize()
	}
	return nil
}

func (b *batch) reportFailure(run seeded.Run, r result) error {
	options, where := "", ""
	if !b.exact {
		options = "-schedules 20"
	}
	if *keep == "" {
		fmt.Fprint(b.out, r.output)
	} else {
		name := filepath.Join(*keep, fmt.Sprintf("%s-%v.log", b.driver.Name, run))
		if err := os.WriteFile(name, []byte(r.output), 0o644); err != nil {
			return err
		}
		where = ", see " + name
	}
	fmt.Fprintf(b.out, "FAILED: %v%s\n    again: %s\n", r.err, where, b.driver.Command(options, run.String(), b.flags))
	return nil
}

// start runs a process to its end. It always has -test.v, since that flag changes a run.
func (b *batch) start(ctx context.Context, run seeded.Run, level string, keepLogs bool) (r result) {
	args := []string{"-test.run", "^" + b.driver.Test + "$", "-test.v", "-test.timeout", timeout.String()}
	cmd := exec.CommandContext(ctx, b.binary, append(args, b.flags...)...)
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "TEST_LOG=") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	cmd.Env = append(cmd.Env, seeded.RunVariable+"="+run.String(), "TZ=UTC")
	if b.exact {
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GODEBUG=asyncpreemptoff=1") // only one goroutine may run anyway
	}
	if level != "" {
		cmd.Env = append(cmd.Env, "TEST_LOG="+level)
	}
	var output bytes.Buffer
	if cmd.Dir, cmd.Stdout = b.dir, &output; keepLogs {
		cmd.Stderr = &output
	}
	if r.err = cmd.Run(); cmd.ProcessState != nil {
		r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	r.read(output.String())
	if r.err == nil && !strings.Contains(r.output, fmt.Sprintf("--- PASS: %s/%d ", b.driver.Test, run.Seed)) {
		r.err = fmt.Errorf("%s has not run the seed", b.driver.Test)
	}
	return r
}

func (r *result) read(output string) {
	var rest strings.Builder
	for line := range strings.Lines(output) {
		if text, ok := strings.CutPrefix(line, seeded.OutcomePrefix); ok && json.Unmarshal([]byte(text), &r.outcome) == nil {
			continue
		}
		if text, ok := strings.CutPrefix(line, seeded.TracePrefix); ok {
			r.trace = strings.TrimSpace(text)
		}
		rest.WriteString(line)
	}
	r.output = rest.String()
}

// firstDifference shows where two runs part, as far as their events tell.
func firstDifference(a, b string) string {
	others := strings.Split(b, "\n")
	for i, line := range strings.Split(a, "\n") {
		if i < len(others) && line != others[i] {
			return fmt.Sprintf("\n    first:  %s\n    second: %s", line, others[i])
		}
	}
	return ""
}

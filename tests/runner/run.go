package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// run is one call of scripts/test that runs jobs.
type run struct {
	options
	tree     *tree
	exempt   exemptions
	scratch  scratch
	logDir   string
	isolated bool
	subnets  chan int // without namespaces: the free values of $SUBNET
	begun    time.Time

	// Only the goroutine of runJobs uses these.
	checks
	total, done int                      // tests
	wall, cpu   map[string]time.Duration // of each part
	kept        []string                 // the logs of failures
}

func runJobs(ctx context.Context, c *catalog, tests []*job, o options) (err error) {
	r := &run{options: o, tree: c.tree, begun: time.Now(), total: len(tests),
		wall: map[string]time.Duration{}, cpu: map[string]time.Duration{}}
	if r.exempt, err = parseExemptions(c.tree.text[exemptFile]); err != nil {
		return err
	}
	if r.scratch, err = newScratch(); err != nil {
		return err
	}
	defer r.scratch.lock.Close()
	defer removeScratch(r.scratch.dir)
	r.logDir = filepath.Join(localDir, "logs", fmt.Sprint(r.begun.Format("20060102-150405-"), os.Getpid()))
	if err := os.MkdirAll(r.logDir, 0o777); err != nil {
		return err
	}
	defer os.Remove(r.logDir) // if it is empty

	if err := install(ctx, tests); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		fmt.Println("Continuing with the programs that are installed.")
		if slices.Contains(o.parts, "ci") {
			r.failures = append(r.failures, "scripts/install-deps: "+err.Error())
		}
	}
	r.wall["installation"] = time.Since(r.begun)
	var runnable []*job
	for _, j := range tests {
		if needs := lacking(j.needs); len(needs) > 0 {
			r.finish(result{job: j, checks: checks{skips: []skip{{j.name, "needs " + strings.Join(needs, ", ")}}}})
		} else {
			j.live = o.tier != gate && (j.live || len(tests) == 1)
			runnable = append(runnable, j)
		}
	}
	r.separate(ctx, runnable)
	r.work(ctx, newSchedule(append(c.preparations(runnable), runnable...), runtime.NumCPU()))
	return r.summary()
}

// separate keeps the tests apart with namespaces, or else with addresses and by their order.
func (r *run) separate(ctx context.Context, tests []*job) {
	if os.Geteuid() == 0 {
		var said strings.Builder
		_, err := supervised(ctx, []string{"true"}, nil, true, r.scratch.lock, &said)
		if r.isolated = err == nil; r.isolated {
			return
		}
		fmt.Printf("The tests get no namespaces of their own: %v\n%s", err, &said)
	}
	r.subnets = make(chan int, jobsMax)
	for i := range jobsMax {
		r.subnets <- 7 + 30*i
	}
	for _, listener := range filter(tests, func(j *job) bool { return slices.Contains(j.needs, defaultPorts) }) {
		for _, j := range filter(tests, func(j *job) bool { return j.format == goEvents }) {
			j.after = append(j.after, listener.name)
		}
	}
}

func (r *run) work(ctx context.Context, s *schedule) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, started := make(chan result), map[*job]time.Time{}
	for {
		s.drop(func(j *job) bool { return ctx.Err() != nil || r.budget > 0 && time.Since(r.begun)+j.wall > r.budget })
		if !s.hasTests() || ctx.Err() != nil {
			s.pending = nil
			cancel()
		}
		for j := s.next(); j != nil; j = s.next() {
			started[j] = time.Now()
			go func(number int) { results <- r.execute(ctx, j, number) }(len(started))
		}
		if len(s.running) == 0 {
			return
		}
		select {
		case res := <-results:
			s.ended(res.job)
			if !res.interrupted {
				r.finish(res)
			}
			if len(res.failures) > 0 {
				s.drop(func(j *job) bool { return slices.Contains(j.prepared, res.job.name) })
			}
		case <-time.After(time.Minute):
			var names []string
			for _, j := range s.running {
				names = append(names, j.name+" "+clock(time.Since(started[j])))
			}
			r.progress("running: " + strings.Join(names, ", "))
		}
	}
}

func clock(d time.Duration) string {
	return fmt.Sprintf("%d:%02d", d/time.Minute, d%time.Minute/time.Second)
}

func (r *run) progress(text string) {
	fmt.Printf("[%s %d/%d] %s\n", clock(time.Since(r.begun)), r.done, r.total, text)
}

// judge returns the outcome of a job. In the gate and with --strict it turns skips into failures.
func (r *run) judge(res *result) outcome {
	unexpected := slices.DeleteFunc(slices.Clone(res.skips), r.exempt.cover)
	switch {
	case len(res.failures) > 0:
		return failed
	case len(unexpected) > 0 && (r.tier == gate || r.strict):
		for _, s := range unexpected {
			res.failures = append(res.failures, "skipped "+s.String())
		}
		return skipped
	case res.passes > 0:
		return passed
	case len(unexpected) > 0:
		return skipped
	}
	return exempted
}

// finish records and prints a result.
func (r *run) finish(res result) {
	j, file := res.job, localRecord
	if r.tier == gate {
		file = gateRecord
	}
	e := entry{ended: time.Now().UTC().Format(time.RFC3339), outcome: r.judge(&res), name: j.name, commit: r.tree.commit,
		seed: j.seed, wall: res.wall.Seconds(), cpu: res.cpu.Seconds(), inputs: r.tree.digest(j), product: r.tree.productDigest()}
	if err := addEntry(file, e); err != nil {
		res.failures = append(res.failures, fmt.Sprintf("record %s: %v", j.name, err))
	}
	if !j.isPreparation() {
		r.done, r.passes = r.done+1, r.passes+res.passes
	}
	r.failures, r.skips = append(r.failures, res.failures...), append(r.skips, res.skips...)
	r.wall[j.part()] += res.wall
	r.cpu[j.part()] += res.cpu

	if !j.live && (e.outcome == failed || r.tier != gate && !j.isPreparation()) {
		fmt.Print(res.output)
	}
	r.progress(fmt.Sprintf("%s %s (%.0f s, CPU %.0f s)", e.outcome, j.name, e.wall, e.cpu))
	for _, failure := range res.failures {
		fmt.Println("    FAIL", failure)
	}
	if len(res.failures) == 0 {
		os.Remove(res.log)
	} else if res.log != "" {
		if r.tier == gate && os.Link(res.log, e.outputFile()) != nil {
			fmt.Println("    Keep its output, in case it passes the next time.")
		}
		r.kept = append(r.kept, res.log)
	}
}

func (r *run) summary() error {
	tests := map[string][]string{}
	for _, s := range r.skips {
		tests[s.reason] = append(tests[s.reason], s.test)
	}
	if len(tests) > 0 {
		fmt.Println("\nLeft out:")
	}
	for _, reason := range slices.Sorted(maps.Keys(tests)) {
		names := tests[reason]
		if len(names) > 3 {
			names = append(names[:3], fmt.Sprintf("and %d more", len(names)-3))
		}
		fmt.Printf("  %s: %s\n", reason, strings.Join(names, ", "))
	}
	fmt.Printf("\n%7s %7s\n", "minutes", "CPU")
	var cpu time.Duration
	for _, part := range slices.Sorted(maps.Keys(r.wall)) {
		fmt.Printf("%7s %7s  %s\n", clock(r.wall[part]), clock(r.cpu[part]), part)
		cpu += r.cpu[part]
	}
	fmt.Printf("%7s %7s  all, side by side\n\n", clock(time.Since(r.begun)), clock(cpu))
	for _, log := range r.kept {
		fmt.Println("Output:", log)
		// A service that shows only the end of a run would otherwise lose the reasons.
		output, _ := os.ReadFile(log)
		for _, lines := range failedCheck.FindAll(output, 3) {
			fmt.Printf("%.1000s\n", lines)
		}
	}
	for _, failure := range r.failures {
		fmt.Println("FAIL", failure)
	}
	if r.done < r.total {
		fmt.Printf("%d of %d tests have not run.\n", r.total-r.done, r.total)
	}
	fmt.Printf("%d passed, %d failed\n", r.passes, len(r.failures))
	if len(r.failures) > 0 || r.done < r.total && r.budget == 0 {
		return errFailed
	}
	return nil
}

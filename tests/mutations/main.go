// Command mutations checks that the tests notice when a rule of the design is broken. It applies
// the patches in this directory with go test -overlay, and expects the tests that each patch names
// to fail. Run it in the module's root:
//
//	go run ./tests/mutations                  all mutations
//	go run ./tests/mutations R1 lateCut       these
//	go run ./tests/mutations R16 -- ARGS...   go test ARGS with one mutation
//
// docs/develop/mutations.md describes the patches.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "mutations:", err)
		os.Exit(1)
	}
}

func run(names []string) error {
	var goTestArgs []string
	if i := slices.Index(names, "--"); i >= 0 {
		if names, goTestArgs = names[:i], names[i+1:]; len(names) != 1 || len(goTestArgs) == 0 {
			return errors.New("usage: mutations NAME -- GO-TEST-ARGUMENTS")
		}
	}
	root, err := os.Getwd()
	if err != nil {
		return err
	}
	mutations, err := choose(root, names)
	if err != nil {
		return err
	}
	o, err := newOverlay(root, mutations)
	if err != nil {
		return err
	}
	r := &runner{}
	if r.dir, err = os.MkdirTemp("", "mutations"); err != nil {
		return err
	}
	defer os.RemoveAll(r.dir)
	if r.overlay, err = o.write(r.dir); err != nil {
		return err
	}
	if goTestArgs != nil {
		return r.goTest(names[0], append([]string{"-count=1"}, goTestArgs...)...)
	}
	if err := r.prepare(mutations); err != nil {
		return err
	}
	return r.checkAll(mutations)
}

// choose returns the named mutations, or all.
func choose(root string, names []string) ([]*mutation, error) {
	all, err := loadMutations(root)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, errors.New("no patches found: run this command in the module's root")
	}
	for _, name := range names {
		if !slices.ContainsFunc(all, func(m *mutation) bool { return m.name == name }) {
			return nil, fmt.Errorf("there is no tests/mutations/*/%s.patch", name)
		}
	}
	return slices.DeleteFunc(all, func(m *mutation) bool { return len(names) > 0 && !slices.Contains(names, m.name) }), nil
}

type runner struct {
	dir     string // for the overlay and the test binaries
	overlay string
	passed  map[test]time.Duration // how long each test takes without a mutation
}

func (r *runner) goTest(mutation string, args ...string) error {
	cmd := exec.Command("go", append([]string{"test", "-vet=off", "-overlay", r.overlay}, args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = environment(mutation), os.Stdout, os.Stderr
	return cmd.Run()
}

func environment(mutation string) []string {
	// rapid must not record a deliberate failure in testdata, nor spend time on minimizing it.
	return append(os.Environ(), selector+"="+mutation, "SHEEP_LONG_TESTS=1", "RAPID_NOFAILFILE=1", "RAPID_SHRINKTIME=1ms")
}

func (r *runner) binary(pkg string) string {
	return filepath.Join(r.dir, strings.ReplaceAll(pkg, "/", "-")+".test")
}

// prepare builds the test binaries, and runs each test without a mutation: a test that fails anyway
// proves nothing.
func (r *runner) prepare(mutations []*mutation) error {
	built := map[string]bool{}
	r.passed = map[test]time.Duration{}
	for _, m := range mutations {
		for _, t := range m.tests {
			if !built[t.pkg] {
				if err := r.goTest("", "-c", "-o", r.binary(t.pkg), "./"+t.pkg); err != nil {
					return fmt.Errorf("build the tests of %s: %w", t.pkg, err)
				}
				built[t.pkg] = true
			}
			if _, done := r.passed[t]; done {
				continue
			}
			start := time.Now()
			if out, err := r.runTest(t, "", 10*time.Minute); err != nil || !strings.Contains(out, "--- PASS: "+t.name+" ") {
				return fmt.Errorf("%s of %s does not pass without a mutation:\n%s", t.name, t.pkg, out)
			}
			r.passed[t] = time.Since(start)
		}
	}
	return nil
}

func (r *runner) runTest(t test, mutation string, timeout time.Duration) (output string, err error) {
	pattern := "^" + strings.ReplaceAll(t.name, "/", "$/^") + "$"
	args := []string{"-test.v", "-test.run=" + pattern, "-test.timeout=" + timeout.String()}
	cmd := exec.Command(r.binary(t.pkg), append(args, strings.Fields(t.flags)...)...)
	cmd.Dir, cmd.Env = t.pkg, environment(mutation)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// checkAll prints a line for each mutation, in the format of go test.
func (r *runner) checkAll(mutations []*mutation) error {
	var missed atomic.Int32
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for _, m := range mutations {
		g.Go(func() error {
			start := time.Now()
			verdict, detail := r.check(m)
			if verdict == "FAIL" {
				missed.Add(1)
			}
			_, err := fmt.Printf("--- %s: %s (%.2fs) %s\n", verdict, m.name, time.Since(start).Seconds(), detail)
			return err
		})
	}
	if err := g.Wait(); err != nil || missed.Load() == 0 {
		return err
	}
	return fmt.Errorf("%d of %d were not caught", missed.Load(), len(mutations))
}

var failure = regexp.MustCompile(`(?m)^(--- FAIL|panic|fatal error): .{0,60}`)

// check runs the tests of one mutation. A crash or a hang counts as a failed test.
func (r *runner) check(m *mutation) (verdict, detail string) {
	if m.uncaught != "" {
		return "SKIP", m.uncaught
	}
	var how []string
	for _, t := range m.tests {
		found := r.catch(t, m.name)
		if found == "" {
			return "FAIL", fmt.Sprintf("%s does not fail when %s", t.name, m.bug)
		}
		how = append(how, found)
	}
	return "PASS", "caught by " + strings.Join(how, ", ")
}

// runsMax is how often a test may run until it fails. Elections and the order of goroutines differ
// between the runs of a simulated cluster, so a bug may have no effect in one of them.
const runsMax = 5

// catch says how a test fails with a mutation; "": it does not.
func (r *runner) catch(t test, mutation string) string {
	for run := 1; run <= runsMax; run++ {
		out, err := r.runTest(t, mutation, time.Minute+3*r.passed[t])
		if err == nil {
			continue
		}
		found := strings.TrimPrefix(failure.FindString(out), "--- FAIL: ")
		if found != "" && run > 1 {
			found += fmt.Sprintf(" in run %d", run)
		}
		return found
	}
	return ""
}

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/site/model"
)

// site is one run. Its directory, network namespace and control groups have names of their own, so
// several can share a machine.
type site struct {
	options
	plan      *plan
	ctx       context.Context // ends the run
	stop      context.CancelFunc
	repo, dir string
	name      string // of the network namespace, and the prefix of the control groups
	log       *logbook
	tally     tally

	hosts   []*host // the nodes, then the standby
	nodes   []*host // the servers, then the witness if there is one
	servers []*host // they store data and run guests
	standby *host   // the mirror's other cluster, from which backups are checked too
	guests  []*guest

	secrets   secrets
	excuses   model.Excuses
	starved   atomic.Int64 // when this process last had to wait long for a processor, in Unix time
	lastBoot  atomic.Int64 // of any guest, in Unix time
	lastNoise time.Time    // the end of the last day that may have had alarms
	copies    copies
}

// tally counts what a run has judged.
type tally struct{ days, quietDays, requests, stamps, backups, rounds atomic.Int64 }

func (t *tally) String() string {
	return fmt.Sprintf("%d days (%d judged as quiet), %d requests, %d backups and %d mirror rounds",
		t.days.Load(), t.quietDays.Load(), t.requests.Load(), t.backups.Load(), t.rounds.Load())
}

func newSite(ctx context.Context, o options) (*site, error) {
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil || !strings.HasSuffix(string(module), "go.mod\n") {
		return nil, fmt.Errorf("run this test in the source tree")
	}
	s := &site{options: o, repo: filepath.Dir(string(module))}
	s.plan = newPlan(o.seed, o.from != "none" && o.from != o.pkg, o.only)
	if s.dir, err = os.MkdirTemp("", fmt.Sprintf("site-%d-", o.seed)); err != nil {
		return nil, err
	}
	s.name = filepath.Base(s.dir)
	s.ctx, s.stop = context.WithCancel(ctx)
	s.log, err = newLogbook(s.path("commands"))
	return s, err
}

func (s *site) path(names ...string) string { return filepath.Join(s.dir, filepath.Join(names...)) }

func (s *site) live() {
	s.log.announce("seed %d: %v, in %s", s.seed, s.plan, s.dir)
	s.bootHosts()
	s.install()
	s.startPrometheus()
	empty := s.measure(nodeUnit)
	s.createGuests()
	go s.watchRequests()
	go s.watchCopies()
	s.judgeCalm()
	serverLevel := s.measure(serverUnits)
	s.lastNoise = time.Now()
	for end := time.Now().Add(s.duration); time.Now().Before(end); {
		e := s.plan.next()
		judgeAlarms := s.expectQuiet(e)
		s.pass(e)
		judgeAlarms()
		s.awaitLevel("a sheep-nbd", serverUnits, serverLevel, recoveryMax)
		s.tally.days.Add(1)
	}
	s.endIfOver()
	s.judgeLastCopies()
	s.judgeLevels(empty)
	s.judgeJournals()
}

// close removes everything but the commands and the journals.
func (s *site) close() {
	s.log.close()
	s.stop()
	for _, g := range s.guests {
		g.port.Close()
	}
	s.removeHosts()
}

// failf records a failure, which ends the run unless it shall keep going.
func (s *site) failf(format string, args ...any) {
	if s.ctx.Err() != nil {
		return // only a consequence of the end
	}
	if time.Since(time.Unix(s.starved.Load(), 0)) < time.Minute {
		format += " (this machine was short of processor time)"
	}
	s.log.failure(fmt.Sprintf(format, args...))
	if !s.keepGoing {
		s.stop()
	}
}

// fatalf also ends the calling goroutine, as in package testing. So steps read like the manual,
// without a check after each command.
func (s *site) fatalf(format string, args ...any) {
	s.failf(format, args...)
	runtime.Goexit()
}

// need is for the test's own work, which is not expected to fail.
func (s *site) need(err error) {
	if err != nil {
		s.fatalf("the test cannot continue: %v", err)
	}
}

// endIfOver ends the calling goroutine if the run has ended. So does sleep.
func (s *site) endIfOver() {
	if s.ctx.Err() != nil {
		runtime.Goexit()
	}
}

func (s *site) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.ctx.Done():
	}
	s.endIfOver()
}

// within tries until there is no error, and otherwise returns the last one.
func (s *site) within(limit time.Duration, try func() error) error {
	s.endIfOver()
	pause := 200 * time.Millisecond
	for end := time.Now().Add(limit); ; pause = min(2*pause, 3*time.Second) {
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
		s.sleep(pause)
	}
}

// together runs functions side by side, and returns when each has returned or ended its goroutine.
func together(functions ...func()) {
	var all sync.WaitGroup
	for _, f := range functions {
		all.Go(f)
	}
	all.Wait()
}

// each calls f for all items side by side.
func each[T any](items []T, f func(T)) {
	var all sync.WaitGroup
	for _, item := range items {
		all.Go(func() { f(item) })
	}
	all.Wait()
}

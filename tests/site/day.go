package main

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// wholeCluster is the subject of the excuse that covers every request.
const wholeCluster = "cluster"

// rushTime is short, because a busy guest takes most of a processor.
const rushTime = 2 * time.Second

// day is an entry of the plan while it happens:
//
//	step      prepares | begin() ...... insists ...... returns |
//	trouble            |  delay  | begins ... length ... ends   | excuses end | the verdict
//
// What a step does before begin is undisturbed.
type day struct {
	*site
	entry
	rand  *rand.Rand // for the step
	guest *guest     // the subject of a step that needs one
	host  *host      // its home at the beginning
	other *host      // another server

	begin  func()        // lets the trouble come
	passed chan struct{} // closed when it has ended

	probing sync.Mutex // held during a probe, and by a step that bears none

	mu      sync.Mutex
	hit     []*host  // whose nodes have been out of service today
	excused []string // until the end of the day
}

// pass returns when the site has recovered from the day.
func (s *site) pass(e entry) {
	s.sleep(e.rest)
	r := s.plan.rand("step", e.number)
	d := &day{site: s, entry: e, rand: r, guest: pick(r, s.guests), passed: make(chan struct{})}
	d.host = d.guest.home.Load()
	d.other = pick(r, without(s.servers, d.host))
	begun := make(chan struct{})
	d.begin = sync.OnceFunc(func() { close(begun) })
	s.log.announce("%v", e)
	defer d.probeAtAnyMoment()()
	together(func() {
		defer d.begin()
		if e.step != nil {
			e.step.run(d)
		}
	}, func() {
		defer close(d.passed)
		<-begun
		d.guest.rush(rushTime)
		if e.trouble != nil {
			s.sleep(e.delay)
			d.rush()
			// Troubles prefer the hosts on which the step works.
			r := s.plan.rand("trouble", e.number)
			e.trouble.run(&blow{day: d, rand: r, host: pick(r, []*host{d.host, d.other, pick(r, s.nodes)})})
			s.log.note("the trouble has passed")
		}
	})
	for _, subject := range d.excused {
		s.excuses.End(time.Now(), subject)
	}
	s.judgeCalm()
}

// rush makes some guests busy, so that the trouble meets many requests in flight.
func (d *day) rush() {
	r := d.plan.rand("rush", d.number)
	for _, g := range []*guest{d.guest, pick(r, d.guests), pick(r, d.guests)} {
		g.rush(rushTime)
	}
	d.sleep(rushTime / 4)
}

// excuse lets requests wait until the end of the day. A subject is the whole cluster, a host for
// the guests on it, a node for the guests that it serves, or one guest.
func (d *day) excuse(subject string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.excused = append(d.excused, subject)
	d.excuses.Begin(subject)
}

// loseNode records that a node will be out of service. The cluster has a quorum and enough copies
// as long as that is only one on a day.
func (d *day) loseNode(h *host) {
	d.mu.Lock()
	if !slices.Contains(d.hit, h) {
		d.hit = append(d.hit, h)
	}
	several := len(d.hit) > 1
	d.mu.Unlock()
	d.excuse("node of " + h.name)
	if several {
		d.excuse(wholeCluster)
	}
}

// loseHost also excuses the guests of that host.
func (d *day) loseHost(h *host) {
	d.loseNode(h)
	d.excuse(h.name)
}

// handle excuses a guest that the step moves or restores, if a trouble may hold that up.
func (d *day) handle(g *guest) {
	if d.trouble != nil {
		d.excuse(g.name)
	}
}

// insist repeats what a trouble has made fail. It must succeed soon after the trouble has passed.
func (d *day) insist(try func() error) {
	for ; ; d.sleep(3 * time.Second) {
		select {
		case <-d.passed:
			if err := d.within(90*time.Second, try); err != nil {
				d.fatalf("a command keeps failing without a trouble: %v", err)
			}
			return
		default:
			if try() == nil {
				return
			}
		}
	}
}

// repeat insists on a command.
func (d *day) repeat(h *host, format string, args ...any) {
	d.insist(func() error {
		_, err := h.try(format, args...)
		return err
	})
}

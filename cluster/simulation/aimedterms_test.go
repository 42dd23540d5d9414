package simulation

import (
	"time"

	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A voter misses an election, and the winner's heartbeat arrives while the voter stores the term of
// the next one. The heartbeat must not set the term back (R12).

// silence is a leader whose messages are held up.
type silence struct {
	leader *world.Machine
	until  *world.Machine // it ends when this one stores a newer term; nil: when any does
}

// missElection has the voter return for the second of two elections.
func (a *aimer) missElection(voter *machine) {
	a.w.event("%s ends, and misses an election", voter.Host)
	a.w.end(world.Kill, voter)
	a.silence(&silence{leader: a.w.Leader()}, func() {})
	a.within(3*time.Second, func() bool { return a.w.Leader() != nil })
	a.w.pass(100 * time.Millisecond)
	a.silence(&silence{leader: a.w.Leader(), until: voter.Machine}, func() {
		a.w.pass(time.Duration(200+a.r.IntN(300)) * time.Millisecond)
		a.start(voter)
	})
}

func (a *aimer) silence(s *silence, meanwhile func()) {
	if s.leader == nil {
		meanwhile()
		return
	}
	a.w.event("the leader %s falls silent", s.leader.Host)
	a.silenced.Store(s)
	for _, m := range a.w.Others(s.leader) {
		a.w.Net.Cut(s.leader.Host, m.Host)
	}
	meanwhile()
	a.within(2*time.Second, func() bool { return a.silenced.Load() == nil })
	a.endSilence(s)
}

func (a *aimer) endSilence(s *silence) {
	if a.silenced.CompareAndSwap(s, nil) {
		for _, m := range a.w.Others(s.leader) {
			a.w.Net.Heal(s.leader.Host, m.Host)
		}
	}
}

// within waits for something that need not happen.
func (a *aimer) within(most time.Duration, happened func() bool) {
	for end := a.w.Now() + most; !happened() && a.w.Now() < end; {
		time.Sleep(5 * time.Millisecond)
	}
}

// storesTerm runs in the goroutine that writes the term, which raft does not know yet.
func (a *aimer) storesTerm(m *world.Machine, term uint64) {
	a.mu.Lock()
	highest := a.terms[m]
	a.terms[m] = max(highest, term)
	a.mu.Unlock()
	if term < highest {
		a.w.t.Errorf("%s has set its raft term back from %d to %d", m.Host, highest, term)
	}
	if s := a.silenced.Load(); s != nil && term > highest && (s.until == nil || s.until == m) {
		a.endSilence(s)
		time.Sleep(20 * time.Millisecond)
	}
}

package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// When all drives are overloaded, each write of raft's log takes seconds, and nobody is at fault
// (R36). Raft's timeouts would then end every election before its votes are saved. So the limits
// that include writes follow the pace of this node's log. Heartbeats write nothing, and so a dead
// leader is noticed as quickly as ever.

const (
	// An election takes six writes, one after the other: three each at the candidate and a voter.
	// A command takes two, and may wait for three more.
	patientWrites = 10

	paceMost   = 5 * time.Second
	paceMemory = time.Minute
)

// pace is how long a write of the log takes at present.
type pace struct {
	mu    sync.Mutex
	took  [2]time.Duration // the last writes
	ended time.Time
}

func (p *pace) note(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.took, p.ended = [2]time.Duration{took, p.took[0]}, time.Now()
}

// now is 0 if the pace is not known. A single write that hung does not count.
func (p *pace) now() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.ended) > paceMemory {
		return 0
	}
	return min(p.took[0], p.took[1], paceMost)
}

// Allow raises the limit for an election or a command to what its writes and its processor time
// may take now.
func (c *Consensus) Allow(limit time.Duration) time.Duration {
	return max(c.stretched(limit), patientWrites*c.store.pace.now())
}

// canvass repeats a candidate's request until it is settled. Raft asks only once in an election,
// which is too seldom in a long one: the voter may be busy with a write for longer than rpcTimeout,
// or may not have missed the old leader yet. term is the candidate's own.
func (c *Consensus) canvass(term uint64, ask func() (settled bool)) {
	end := time.Now().Add(c.Allow(electionTimeout) - electionTimeout)
	for !ask() && time.Now().Before(end) {
		select {
		case <-time.After(reachPeriod):
		case <-c.closing:
			return
		}
		if c.raft.State() != raft.Candidate || c.raft.CurrentTerm() != term {
			return
		}
	}
}

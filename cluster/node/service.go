package node

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/lead"
	"github.com/sheepdog-go/sheepdog/cluster/lease"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
)

// service decides whether this node may serve. It gives the engine the agreed maps (follow.go) and
// asks the leader for the lease (renew.go), unless something here hangs: then others should serve.
type service struct {
	*membership
	life   *lifetime
	log    *slog.Logger
	clock  lease.Clock
	pulse  *beat.Pulse
	leader *lead.Leader // this node's own, for when it leads
	stores *stores
	engine *replica.Engine // nil until raft has started
	holder *lease.Holder
	wake   func() // has the joiner look at what has changed

	useMu      sync.Mutex    // one map at a time is given to the engine
	usingSince atomic.Int64  // when that began, by the clock; 0: none is being given
	inUse      atomic.Uint64 // index of the engine's map, for which leases wait (R12 d)

	renewals *renewals
	hangs    atomic.Bool  // no lease is asked for, because a drive does not answer
	leased   atomic.Int64 // when this node last had a lease, by the clock, or neverLeased
}

// newService makes one whose lease waits for the map that the engine uses.
func newService(n *Node) *service {
	s := &service{membership: n.membership, life: n.life, log: n.log, clock: n.cfg.Clock, pulse: &n.pulse, leader: n.leader, stores: n.stores,
		renewals: newRenewals(n.port.net, &n.pulse), wake: func() { n.joiner.poke() }}
	s.holder = lease.NewHolder(s.clock, s.inUse.Load)
	s.leased.Store(neverLeased)
	return s
}

// DriveHangs reports whether the node asks for no lease, because a drive does not answer.
func (n *Node) DriveHangs() bool { return n.service.hangs.Load() }

// fail ends the node's service for good. The caller of Start sees it by Node.Done.
func (s *service) fail(err error) {
	s.holder.Drop()
	s.life.fail(err)
}

// logLateMax is how long the cluster's log may wait for room before this node leaves its place to
// others.
const logLateMax = 2 * time.Second

// logStalled is how long this node has not followed what the cluster decides, because its log has
// no room or its disk hangs. It is 0 if that is bearable, or if the node decides alone: then no
// other could do better.
func (s *service) logStalled() time.Duration {
	if v := s.cons.Voters(); len(v) == 1 && v[0] == s.UUID() {
		return 0
	}
	if r := s.cons.Room(); r.Waiting > logLateMax {
		return r.Waiting
	}
	return s.cons.Hung()
}

// outdatedAfter is how long a node without a lease goes on sending its map, which may be old by
// then. It is longer than an election takes. After that its watchers look for another node.
const outdatedAfter = 2 * time.Second

const neverLeased = -1

// outdated is an error if this node has had no lease yet, or none for so long that its map may be
// old. Before the cluster is formatted no node has a lease, and there is no error.
func (s *service) outdated() error {
	last := s.leased.Load()
	d := s.clock() - time.Duration(last)
	switch {
	case s.holder.Valid(), last != neverLeased && d <= s.pulse.Stretch(outdatedAfter), !s.Map().Formatted() && !s.dir.get().Formatted:
		return nil
	case last == neverLeased:
		return fmt.Errorf("node %s is starting, and has not caught up with its cluster yet", s.addr)
	}
	return fmt.Errorf("node %s has had no lease for %s: its cluster map may be out of date", s.addr, d.Round(time.Second))
}

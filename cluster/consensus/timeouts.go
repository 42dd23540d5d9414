package consensus

import (
	"reflect"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/hashicorp/raft"
)

// stretched is a limit that follows the node's shortage of processor time. A starved node cannot
// tell a silent peer from an answer that it has not read yet (R36).
func (c *Consensus) stretched(limit time.Duration) time.Duration {
	return time.Duration(float64(limit) * c.cfg.Pulse.Slowdown())
}

// setTimeouts gives raft the timeouts of a node that has its log.
func (c *Consensus) setTimeouts() error {
	c.timeouts.Lock()
	defer c.timeouts.Unlock()
	rc := c.raft.ReloadableConfig()
	silence := c.stretched(heartbeatTimeout)
	// Raft refuses a leader's lease that is longer than the followers' timeout.
	setLeaderLease(c.raft, min(silence, rc.HeartbeatTimeout))
	rc.HeartbeatTimeout, rc.ElectionTimeout = silence, max(silence, c.Allow(electionTimeout))
	if err := c.raft.ReloadConfig(rc); err != nil {
		return err
	}
	setLeaderLease(c.raft, silence)
	return nil
}

// setLeaderLease sets for how long a leader stays without an answer from a majority. That is no
// matter of safety, neither for raft nor for the nodes' leases (R12).
//
// Raft reads the value again for each check, but ReloadConfig leaves it out. If it stayed at 0.5 s,
// each leader of a starved cluster would step down before its first command. So this writes to
// raft's private field. TestR36StarvedLeaderStays fails if a new version of raft changes that.
func setLeaderLease(r *raft.Raft, d time.Duration) {
	conf := (*atomic.Value)(unsafe.Pointer(reflect.ValueOf(r).Elem().FieldByName("conf").UnsafeAddr()))
	if c := conf.Load().(raft.Config); c.LeaderLeaseTimeout != d {
		c.LeaderLeaseTimeout = d
		conf.Store(c)
	}
}

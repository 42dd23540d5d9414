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
	rc.HeartbeatTimeout, rc.ElectionTimeout = silence, max(silence, c.Allow(electionTimeout))
	editConfig(c.raft, func(conf *raft.Config) {
		// For so long a leader stays without an answer from a majority. That is no matter of
		// safety, neither for raft nor for the nodes' leases (R12). If it stayed at 0.5 s, each
		// leader of a starved cluster would step down before its first command.
		conf.LeaderLeaseTimeout = silence
		// When ReloadConfig shortens this timeout, a candidate restarts its timer. Under a load
		// that varies, a failed election would never end.
		if c.raft.State() == raft.Candidate {
			conf.HeartbeatTimeout = silence
		}
	})
	return c.raft.ReloadConfig(rc)
}

// editConfig writes to raft's private field, for changes that ReloadConfig cannot make. Raft reads
// the values again for each use. The tests of R36 fail if a new version of raft changes that.
func editConfig(r *raft.Raft, edit func(*raft.Config)) {
	field := private[atomic.Value](r, "conf")
	conf := field.Load().(raft.Config)
	edit(&conf)
	field.Store(conf)
}

// private returns a field of raft's. It panics if a new version has renamed it or changed its type.
func private[T any](r *raft.Raft, name string) *T {
	field := reflect.ValueOf(r).Elem().FieldByName(name)
	return reflect.NewAt(field.Type(), unsafe.Pointer(field.UnsafeAddr())).Interface().(*T)
}

package vhost

import "sync/atomic"

// rewind notices that the hypervisor has put the guest's memory back to an earlier time, as QEMU's
// loadvm does. QEMU does not know the disk, and leaves it as it is. The guest's cached metadata
// would corrupt it, so all requests fail until the device is reset (V8).
//
// After a reset and after loadvm alike, QEMU asks for new inflight memory and starts the rings. The
// used indexes tell the cases apart:
//
//	all are 0                                the device was reset
//	all are where this connection left them  the guest has made no request since savevm
//	this connection has not run the rings    the guest has migrated here
//	otherwise                                the memory is older than the disk
type rewind struct {
	left    map[int]uint16 // the used index of each ring that has not run since the last reset
	resumed bool           // since then, a ring has started in the middle
	moved   bool           // since then, a ring has started elsewhere than it was left
	stale   atomic.Bool    // requests fail
}

// noteReset is called when the hypervisor asks for new inflight memory.
func (c *conn) noteReset() {
	w := &c.rewind
	w.left, w.resumed, w.moved = map[int]uint16{}, false, w.stale.Load()
	for i, r := range c.rings {
		if r != nil && r.ran {
			w.left[i] = r.left
		}
	}
}

// checkRewind is called before a queue runs.
func (c *conn) checkRewind(q *queue) {
	w := &c.rewind
	left, judged := w.left[q.index]
	if !judged || c.srv.cfg.ReadOnly {
		return
	}
	delete(w.left, q.index)
	w.resumed, w.moved = w.resumed || q.used != 0, w.moved || q.used != left
	if w.resumed && w.moved {
		c.inflight.setStale()
		c.refuseStale()
	}
}

func (c *conn) refuseStale() {
	if !c.rewind.stale.Swap(true) {
		c.log.Error("the guest's memory was loaded from a snapshot, but its disk is newer: its requests fail",
			"next", "reset the guest; or stop QEMU, run `sheep vdi rollback`, and start QEMU with -loadvm")
	}
}

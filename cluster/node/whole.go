package node

import "slices"

// After a crash of all nodes a placement group may go on at once with a node that has every write
// that was ever acknowledged (package state, resume.go). A node knows by its own record whether it
// has. Before a write is acknowledged, every replica has handed it to the operating system. So it
// is lost only with the machine, or with a disk:
//
//	the daemon is killed           it has everything: the machine goes on
//	the daemon stops in order      it has everything: its stores made all durable
//	the machine ends under it      unflushed writes may be lost: only later incarnations count
//	a disk is missing, or failed   the same, and also for one in doubt

// begin notes a new incarnation. all says that every disk is there.
func (id *identity) begin(inc uint64, boot string, all bool) {
	if !all || boot != id.Boot && !id.Stopped || !slices.Contains(id.Incarnations, id.Since) {
		id.Since = inc
	}
	id.Boot, id.Stopped = boot, false
}

// kept are the incarnations before the newest of which nothing is lost.
func (id *identity) kept() []uint64 {
	list := id.Incarnations
	if at := slices.Index(list, id.Since); at >= 0 {
		return list[at : len(list)-1]
	}
	return nil
}

// stopped makes it durable that every disk was closed in order. If the newest incarnation is of an
// earlier boot, what it lost is lost already.
func (s *stores) stopped() error {
	if s.list.Load() == nil || s.lostDisk() || s.self.get().Boot != s.boot {
		return nil
	}
	return s.self.change(func(id *identity) { id.Stopped = true })
}

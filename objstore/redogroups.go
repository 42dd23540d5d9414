package objstore

import "sync/atomic"

// A replay mostly waits for the drive, which has to find the file and the tables of each object.
// Only the records of one group have an order, so the groups of a segment are replayed in parallel.

// replayWorkers is the queue depth of a SATA drive.
const replayWorkers = 32

// foundRecord is a record that the walk has found. Its bytes lie in the segment's buffer.
type foundRecord struct {
	record
	data []byte
	at   pos
	span int64 // how far it advances the walk
}

// redoAll does what some records of a segment say. Its error is the disk's.
func (r *replay) redoAll(seg *oldSegment, found []foundRecord) error {
	r.records += len(found)
	if r.inspect != nil {
		for _, f := range found {
			r.inspect(f.record, f.data, f.at)
		}
		return nil
	}
	var work []func() error
	var failed atomic.Bool
	progress, byGroup := &r.s.opening, map[GroupID][]*foundRecord{}
	end := progress.done.Load()
	for i := range found {
		id := found[i].group
		if byGroup[id] == nil {
			work = append(work, func() error { return r.redoGroup(seg, byGroup[id], &failed) })
		}
		byGroup[id] = append(byGroup[id], &found[i])
		end += found[i].span
	}
	progress.total.Store(max(progress.total.Load(), end))
	return parallel(work, r.workers())
}

// workers allows for two descriptors of each worker's file.
func (r *replay) workers() int { return min(replayWorkers, max(2, r.s.openFilesMax()/2)) }

// redoGroup does the records of one group, until any group has failed.
func (r *replay) redoGroup(seg *oldSegment, list []*foundRecord, failed *atomic.Bool) error {
	for _, f := range list {
		if failed.Load() {
			break
		}
		if err := r.redo(f.record, f.data, seg, f.at); err != nil {
			failed.Store(true)
			return err
		}
		r.s.opening.done.Add(f.span)
	}
	return nil
}

// syncedBytes is the length of the chain, as far as it is known before the walk.
func (r *replay) syncedBytes() (n int64) {
	for _, g := range r.segs[1:] {
		n += g.head.prevEnd.off()
	}
	if end := max(r.durable, r.synced); end.gen() == r.segs[len(r.segs)-1].gen {
		n += end.off()
	}
	if r.cut.gen() == r.segs[0].gen {
		n -= r.cut.off()
	}
	return n
}

// unlocked pins the object's tables, and releases the group's mutex until relock is called.
func (o *object) unlocked() (relock func()) {
	o.t.pins++
	o.g.mu.Unlock()
	return func() {
		o.g.mu.Lock()
		o.t.pins--
	}
}

package objstore

import "github.com/sheepdog-go/sheepdog/objstore/vfs"

// punchMin is the shortest run that is given back to the file system by a
// checkpoint; shorter ones are used again, or left to the reclaimer and the scrub.
const punchMin = 16

// toPunch picks, among the runs that a checkpoint has freed, those that it punches itself. Short
// runs wait for the next overwrites. If the object freed more than it wrote, they are not going to
// be needed: the reclaimer punches them, or the checkpoint if space is scarce. Holds the group's
// mutex.
func (o *object) toPunch(freed []slotRun, plenty bool) (punch []slotRun) {
	s, spare, all := o.g.s, o.t.slots.taken, 0
	for _, r := range freed {
		all += int(r.n)
	}
	shrinks := all > spare
	for _, r := range freed {
		switch {
		case r.n < punchMin && !shrinks:
		case r.n < punchMin && plenty:
			s.queueReclaim(o)
		case plenty && int(r.n) <= spare && s.keepSpare(o):
			spare -= int(r.n)
		default:
			punch = append(punch, r)
		}
	}
	return punch
}

// punch gives runs of free slots back to the file system, then lets them be
// used again. The caller has pinned the object.
func (s *Store) punch(o *object, runs []slotRun) {
	f, err := s.acquire(o, false)
	if err == nil {
		for _, r := range runs {
			if err = f.f.Punch(int64(r.slot)*BlockSize, int64(r.n)*BlockSize); err != nil {
				break
			}
			s.counters.punched.Add(int64(r.n))
		}
		f.release()
	}
	if err != nil {
		s.log.Debug("punch", "object", o.key, "error", err)
	}
	o.g.mu.Lock()
	o.t.slots.freeRuns(runs)
	o.t.pins--
	o.g.mu.Unlock()
	s.spaceChanged()
}

// punchFree gives free slots back to the file system, at 4 KiB granularity,
// if nobody is writing to the object; it says whether it did.
func (s *Store) punchFree(o *object) bool {
	g := o.g
	g.mu.Lock()
	t := o.t
	if t.dirty || t.plan || t.cut || len(t.slots.superseded) > 0 || t.pins > 1 {
		g.mu.Unlock()
		return false
	}
	runs := t.slots.freeOnes()
	t.slots.use(runs...) // until they are punched
	t.pins++
	g.mu.Unlock()
	s.punch(o, runs)
	return true
}

// punchGaps punches the slots between the tables and the data of each chunk but the first, which
// has the index there. Nothing uses them, but releases up to 0.7 let XFS allocate them.
func punchGaps(f vfs.File) {
	size, err := f.Size()
	for at := int64(chunkSlots+indexSlot) * BlockSize; err == nil && at < size; at += chunkSlots * BlockSize {
		err = f.Punch(at, indexBytesMax)
	}
}

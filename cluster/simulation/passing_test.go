package simulation

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// passing has a trouble hit the drives of one machine, of some or of all, and end. No operator
// helps. A daemon that has ended because its first directory did not work is started again, as
// systemd does.
func (d *driver) passing() {
	w, list := d.w, d.present()
	d.r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	list = list[:[]int{1, 1 + d.r.IntN(len(list)), len(list)}[d.r.IntN(3)]]
	kind, dirs := world.TroubleKinds[d.r.IntN(len(world.TroubleKinds))], []string(nil)
	if w.has[twoDrives] && d.r.IntN(3) > 0 {
		dirs = []string{secondDisk}
	}
	for !w.roomyJournal() && (kind == world.Paused || kind == world.Shortage) {
		kind = world.TroubleKinds[d.r.IntN(len(world.TroubleKinds))]
	}
	lasts := time.Duration(1+d.r.IntN(5000)) * time.Millisecond
	if kind == world.Paused && d.r.IntN(2) == 0 {
		lasts += 21 * time.Second // beyond the store's timeout
	}
	trouble := world.NewTrouble(kind, dirs...)
	w.seen.add("passing: " + string(kind))
	if kind != world.Shortage {
		w.drivesMayFail()
	}
	for _, m := range list {
		w.event("%s on the drives %v of %s for %v", kind, dirs, m.Host, lasts)
		m.faults.mayEnd.Store(kind != world.Shortage && kind != world.Paused && dirs == nil)
		m.faults.passing.Store(trouble)
	}
	time.Sleep(lasts)
	trouble.End()
	w.event("the trouble has passed")
	time.Sleep(time.Second)
	w.until(time.Minute, "the daemons that give up have ended", func() bool { return !slices.ContainsFunc(list, (*machine).givesUp) })
	for _, m := range list {
		if m.faults.passing.Store(nil); m.Err() != nil && m.faults.mayEnd.Load() && !m.faults.any.Load() {
			d.start(m)
		}
		m.faults.mayEnd.Store(false)
	}
	if len(d.undo) == 0 {
		w.until(quarantineMax, "all drives are back", func() bool { return !slices.ContainsFunc(list, (*machine).awaitsDrive) })
	}
}

// roomyJournal reports whether the seed's journals outlast a trouble that stops checkpoints. A
// replica waits for a full journal under its mutex, and virtual time then stands still.
func (w *sim) roomyJournal() bool { return seeded.Stream(w.seed, "roomy journal").IntN(3) == 0 }

// quarantineMax is longer than any pause before a drive is taken back.
const quarantineMax = 10 * time.Minute

// drivesMayFail notes that unflushed writes may be lost from here on, as in a power cut.
func (w *sim) drivesMayFail() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cuts++
}

// awaitsDrive reports whether the node has a drive in quarantine that it will take back by itself.
func (m *machine) awaitsDrive() bool {
	n := m.Node()
	return n != nil && slices.ContainsFunc(n.Disks(), func(d node.DiskInfo) bool { return d.Quarantine == "waiting" })
}

// givesUp reports whether the daemon is about to end for a trouble. Without a quorum that takes
// seconds.
func (m *machine) givesUp() bool {
	n := m.Node()
	return n != nil && n.Err() != nil && m.faults.mayEnd.Load() && m.Paused() == nil
}

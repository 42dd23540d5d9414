package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// snapshot is one that was taken.
type snapshot struct {
	v     *volume
	tag   string
	since uint64       // index of a map from which on it exists
	e     *event       // a read of all registers at one point in time
	got   []uint64     // what it holds
	void  map[int]bool // registers that a rescue may have changed since it was last read
}

func (s *snapshot) export() string { return s.v.name + ":" + s.tag }

// administrators is how many goroutines give commands at a time, beside the faults.
const administrators = 3

// repeat calls do until stopped, after random pauses of up to most. They are shorter while a raft
// log is held back.
func (w *sim) repeat(r *rand.Rand, stop chan struct{}, most time.Duration, do func(*rand.Rand)) {
	for {
		left := time.Duration(r.Int64N(int64(most)))
		for step := 50 * time.Millisecond; left >= 0; left -= step {
			select {
			case <-stop:
				return
			case <-time.After(step):
			}
			if w.busy.Load() {
				left -= 5 * step
			}
		}
		w.desks <- struct{}{}
		if !w.stranded.Load() {
			do(r)
		}
		<-w.desks
	}
}

// withoutAdministrators calls f when their commands have ended, and lets them begin no others.
func (w *sim) withoutAdministrators(f func()) {
	for range administrators {
		w.desks <- struct{}{}
		defer func() { <-w.desks }()
	}
	f()
}

// try proposes a command for up to 20 s. It gives up when the majority is destroyed, so that no
// command that was meant for the lost history reaches the rescued one.
func (w *sim) try(cmd *state.Command) (res state.Result, err error) {
	err = world.ErrUnknown
	for end := time.Now().Add(20 * time.Second); err == world.ErrUnknown && time.Now().Before(end) && !w.stranded.Load(); {
		res, err = w.Try(time.Millisecond, cmd)
	}
	return res, err
}

// open are the volumes that clients use.
func (w *sim) open() []*volume { return slices.DeleteFunc(slices.Clone(w.volumes), (*volume).isClosed) }

// administrate does one of the things that people do with VDIs.
func (w *sim) administrate(r *rand.Rand) {
	if !w.Map().AtLevel(state.NewestLevel) && r.IntN(5) == 0 {
		if err := w.upgrade(r); err != nil {
			w.event("upgrade: %v", err)
		} else {
			w.seen.add(upgrades)
		}
		return
	}
	open := w.open()
	if len(open) == 0 {
		if v := w.create(w.name("v", w.seq.Add(1)), false); v != nil {
			w.useVolume(v)
		}
		return
	}
	v := open[r.IntN(len(open))]
	switch k := r.IntN(16); {
	case k < 3:
		w.backUp(v)
	case k < 6:
		w.takeSnapshot(v)
	case k < 9:
		w.dropSnapshot(r)
	case k < 11 && len(open) < 4:
		w.clone(r)
	case k < 13 && len(w.volumes) < 10:
		w.rollback(r)
	case k == 13:
		w.deleteByMistake(v, r)
	case k == 14:
		w.changeSetting(r)
	default:
		w.shortLived(w.name("s", r.IntN(2)), r)
	}
	switch r.IntN(4) {
	case 0:
		w.undeleteSnapshot(r)
	case 1, 2:
		w.undoRollback(v)
	}
}

// snapshotMax allows for the session of a killed client to end.
const snapshotMax = 12 * time.Second

// takeSnapshot takes one of a volume, unless that was deleted: if nobody knows whether it was, the
// VDI of that name may be another's.
func (w *sim) takeSnapshot(v *volume) {
	if v.isClosed() {
		return
	}
	tag := fmt.Sprint("t", w.seq.Add(1))
	e := &event{kind: wire.KindRead, first: 0, last: len(v.regs), call: w.seq.Add(1), what: tag}
	res, err := w.try(&state.Command{CloseVDI: &state.CloseVDI{Name: v.name, Tag: tag}})
	if err != nil {
		w.event("snapshot of %s: %v", v.name, err)
		return
	}
	for troubled := time.Now(); ; {
		if w.stranded.Load() {
			return
		}
		if !w.healed.Load() || !w.WholeNow() {
			troubled = time.Now()
		} else if time.Since(troubled) > snapshotMax {
			w.t.Errorf("snapshot %s of %s has held writes back for %v in a healthy cluster", tag, v.name, snapshotMax)
			return
		}
		d := w.Map().VDI(res.Vid)
		if d == nil {
			w.t.Errorf("snapshot %s of %s: the vid is gone", tag, v.name)
			return
		}
		if d.State == state.Frozen && d.Tag == tag { // else it was given up, and a mirror took the next
			break
		}
		if d.State != state.Closing || d.Closing != res.Index {
			if w.Map().Index >= res.Index {
				w.event("snapshot of %s was given up", v.name)
				return
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
	e.ret = w.seq.Add(1)
	w.done.snapshots.Add(1)
	w.seen.add(snapshots)
	w.event("snapshot %s of %s between #%d and #%d", tag, v.name, e.call, e.ret)
	w.mu.Lock()
	w.snapshots = append(w.snapshots, &snapshot{v: v, tag: tag, since: w.Map().Index, e: e, void: map[int]bool{}})
	w.mu.Unlock()
}

// read reads what a snapshot holds, by a client of its own; false: not now.
func (w *sim) read(v *volume, name, tag string, within time.Duration) ([]uint64, bool) {
	p, err := w.TryProgram(fmt.Sprint("c", w.clients.Add(1)), 10*time.Second)
	if err != nil {
		return nil, false
	}
	defer p.Close()
	end := time.Now().Add(within)
	export := name
	if tag != "" {
		export += ":" + tag
	}
	var d *world.Disk
	for d == nil {
		if d, err = w.TryOpen(p.Client, export); err != nil {
			if time.Now().After(end) || w.stranded.Load() {
				return nil, false
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	type answer struct {
		got []uint64
		err error
	}
	done := make(chan answer, 1)
	go func() {
		got, err := v.all(w, d.Size(), d.Do)
		done <- answer{got, err}
	}()
	select {
	case a := <-done:
		if a.err != nil {
			w.t.Errorf("read %s:%s: %v", name, tag, a.err)
		}
		if w.aims != nil { // its merge would otherwise wait until this reader's session has expired
			d.Close()
		}
		return a.got, a.err == nil
	case <-time.After(time.Until(end)):
		p.Close()
		<-done
		return nil, false
	}
}

// hold notes what a snapshot holds; it may never hold anything else.
func (w *sim) hold(s *snapshot, within time.Duration) bool {
	got, ok := w.read(s.v, s.v.name, s.tag, within)
	if !ok {
		return false
	}
	for i := range got {
		if s.got != nil && s.got[i] != got[i] && !s.void[i] {
			w.t.Errorf("snapshot %s of %s at %d: holds %d, held %d", s.tag, s.v.name, s.v.regs[i].off, got[i], s.got[i])
		}
	}
	if s.got == nil {
		s.e.got, s.e.void = got, s.void
	}
	s.got, s.void = got, map[int]bool{}
	return true
}

func (w *sim) dropSnapshot(r *rand.Rand) {
	if len(w.snapshots) == 0 {
		return
	}
	i := r.IntN(len(w.snapshots))
	if s := w.snapshots[i]; s.got != nil || w.hold(s, 5*time.Second) {
		w.deleteSnapshot(i, w.purges(r))
	}
}

// backUp takes a snapshot of a volume and purges the oldest one, as backups do.
func (w *sim) backUp(v *volume) {
	own := func(s *snapshot) bool { return s.v == v }
	if !slices.ContainsFunc(w.snapshots, own) {
		w.takeSnapshot(v)
	}
	w.takeSnapshot(v)
	if i := slices.IndexFunc(w.snapshots, own); i >= 0 && (w.snapshots[i].got != nil || w.hold(w.snapshots[i], 5*time.Second)) {
		w.deleteSnapshot(i, true)
	}
}

func (w *sim) deleteSnapshot(i int, purge bool) {
	s := w.snapshots[i]
	_, err := w.try(&state.Command{DeleteVDI: &state.DeleteVDI{Name: s.v.name, Snap: s.tag, Purge: purge}})
	w.event("delete snapshot %s of %s: %v", s.tag, s.v.name, err)
	w.snapshots = append(w.snapshots[:i:i], w.snapshots[i+1:]...)
	w.old = append(w.old, s)
}

// keepBases makes bases of deleted snapshots (R32), if it is quicker than the collectors. These
// would do that only for far larger VDIs.
func (w *sim) keepBases(*rand.Rand) {
	var keep []state.VidGen
	for _, s := range w.Map().BaseCandidates() {
		keep = append(keep, state.VidGen{Vid: s.VDI.Vid, Gen: s.VDI.Gen})
	}
	if len(keep) == 0 {
		return
	}
	_, err := w.try(&state.Command{Collected: &state.Collected{Bases: &state.BaseChanges{Keep: keep}}})
	if w.event("keep the bases %x: %v", keep, err); err == nil {
		w.seen.add(bases)
	}
}

// clone makes a volume of a snapshot and has it used.
func (w *sim) clone(r *rand.Rand) {
	if len(w.snapshots) == 0 {
		return
	}
	s := w.snapshots[r.IntN(len(w.snapshots))]
	if !w.hold(s, 5*time.Second) {
		return
	}
	name := w.name("c", w.seq.Add(1))
	res, err := w.try(&state.Command{CloneVDI: &state.CloneVDI{Name: s.v.name, Snap: s.tag, New: name}})
	w.event("clone %s of %s:%s: %v", name, s.v.name, s.tag, err)
	if err != nil {
		return
	}
	v := w.volume(name, false, res.Vid)
	v.from = s.got
	w.seen.add(clones)
	w.useVolume(v)
}

// rollback has a volume begin again as one of its snapshots. What used it ends before; it is a
// volume of its own from then on.
func (w *sim) rollback(r *rand.Rand) {
	if len(w.snapshots) == 0 {
		return
	}
	s := w.snapshots[r.IntN(len(w.snapshots))]
	if s.v.isClosed() || !w.hold(s, 5*time.Second) {
		return
	}
	res, err := w.rollBack(s.v, state.Rollback{Name: s.v.name, Snap: s.tag, Purge: w.purges(r)})
	w.event("roll %s back to %s: %v", s.v.name, s.tag, err)
	if err == nil {
		v := w.volume(s.v.name, s.v.shared, res.Vid)
		v.from = s.got
		w.done.rollbacks.Add(1)
		w.seen.add(rollbacks)
		w.useVolume(v)
	}
}

// rollBack closes a volume, and gives the command once its clients have ended.
func (w *sim) rollBack(v *volume, cmd state.Rollback) (state.Result, error) {
	v.close()
	for end := time.Now().Add(time.Minute); time.Now().Before(end) && !w.stranded.Load(); {
		w.try(&state.Command{Unlock: &state.Unlock{Name: v.name}})
		if !w.idle(v, time.Second) { // one may be just opening it
			continue
		}
		if !w.withoutHosts(v.name, time.Second) {
			continue
		}
		if res, err := w.try(&state.Command{Rollback: &cmd}); res.Code != state.Busy {
			return res, err
		}
		time.Sleep(20 * time.Millisecond)
	}
	return state.Result{}, world.ErrUnknown
}

// idle waits until the clients of a closed volume have ended.
func (w *sim) idle(v *volume, within time.Duration) bool {
	for end := time.Now().Add(within); v.users.Load() > 0; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) || w.stranded.Load() {
			return false
		}
	}
	return true
}

// shortLived makes a VDI, writes to it, checks that nothing of an earlier one of the name shows,
// and deletes it.
func (w *sim) shortLived(name string, r *rand.Rand) {
	v := w.create(name, false)
	if v == nil {
		return
	}
	w.useVolume(v)
	if w.busy.Load() {
		time.Sleep(300 * time.Millisecond)
	} else {
		time.Sleep(2 * time.Second)
	}
	v.close()
	w.withoutHosts(name, 10*time.Second)
	_, err := w.try(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Force: true, Purge: w.purges(r)}})
	w.event("delete %s: %v", name, err)
}

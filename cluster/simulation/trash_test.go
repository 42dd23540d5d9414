package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// changeSetting sets trash-time or min-copies. With a short trash-time, items expire and are
// collected within a run.
func (w *sim) changeSetting(r *rand.Rand) {
	set := state.Set{Key: "trash-time", Value: []string{"0s", "2s", "6s", "24h"}[r.IntN(4)]}
	if r.IntN(2) == 0 {
		set = state.Set{Key: "min-copies", Value: []string{"1", "1", "2", "default"}[r.IntN(4)]}
	}
	_, err := w.try(&state.Command{Set: &set})
	w.event("set %s to %s: %v", set.Key, set.Value, err)
	if err == nil {
		w.seen.add("set " + set.Key)
	}
}

// purges decides whether a deletion or a rollback bypasses the trash.
func (w *sim) purges(r *rand.Rand) bool { return r.IntN(2) == 0 }

// undelete brings a VDI or a snapshot back. The trash may lose an item at any time, by its age or
// for want of space. But an item that is still there afterwards must not have been refused.
func (w *sim) undelete(u *state.Undelete) bool {
	res, err := w.try(&state.Command{Undelete: u})
	w.event("undelete %s:%s: %v", u.Name, u.Snap, err)
	if _, missing := u.Find(w.Map()); res.Code == state.Missing && missing == nil {
		w.t.Errorf("undelete %s:%s: %v, but the trash has it", u.Name, u.Snap, err)
	}
	return err == nil
}

// undeleteSnapshot brings one back that dropSnapshot deleted. It must hold what it held.
func (w *sim) undeleteSnapshot(r *rand.Rand) {
	if len(w.old) == 0 {
		return
	}
	i := r.IntN(len(w.old))
	if s := w.old[i]; w.undelete(&state.Undelete{Name: s.v.name, Snap: s.tag}) {
		s.since = w.Map().Index
		w.old, w.snapshots = slices.Delete(w.old, i, i+1), append(w.snapshots, s)
		w.seen.add(undeletion)
		w.seen.add("undelete: a snapshot")
	}
}

// deleteByMistake deletes a volume under its writers, and brings it back. Its history continues, so
// every acknowledged write has to be there.
func (w *sim) deleteByMistake(v *volume, r *rand.Rand) {
	if v.isClosed() || w.Map().Settings.TrashTime < 5*time.Second {
		return
	}
	v.close()
	w.withoutHosts(v.name, 10*time.Second)
	_, err := w.try(&state.Command{DeleteVDI: &state.DeleteVDI{Name: v.name, Force: true}})
	w.event("delete %s by mistake: %v", v.name, err)
	time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
	if err == nil && w.undelete(&state.Undelete{Name: v.name}) && w.reopen(v.name) {
		w.seen.add(undeletion)
		w.seen.add("undelete: a VDI")
	}
}

// undoRollback has a volume change places with the one that its last rollback replaced.
func (w *sim) undoRollback(v *volume) {
	if v.isClosed() || w.Map().LastRollback(v.name) == nil {
		return
	}
	res, err := w.rollBack(v, state.Rollback{Name: v.name, Undo: true})
	w.event("undo the rollback of %s: %v", v.name, err)
	if err == nil && w.reopen(v.name) {
		w.seen.add("rollbacks: one was undone")
	} else if res.Code == state.Missing { // it has just expired
		w.reopen(v.name)
	}
}

// reopen resumes the use of the closed volume that has become the working VDI of a name again.
func (w *sim) reopen(name string) bool {
	d := w.Map().Working(name)
	i := slices.IndexFunc(w.volumes, func(v *volume) bool { return d != nil && v.name == name && v.was(d) })
	if i < 0 || !w.idle(w.volumes[i], 20*time.Second) {
		return false
	}
	v := w.volumes[i]
	v.mu.Lock()
	v.closed, v.since = false, w.Map().Index
	v.mu.Unlock()
	w.useVolume(v)
	return true
}

package manage

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// SnapshotRequest takes a snapshot.
type SnapshotRequest struct {
	Tag  string `json:"tag,omitempty"`
	Name string `path:"name" json:"-"`

	Quiesce bool `json:"quiesce,omitempty" description:"freeze the guest that the setting guest names; the snapshot is taken even if that fails"`
}

// GroupSnapshotRequest takes snapshots of several VDIs at the same moment.
type GroupSnapshotRequest struct {
	VDIs []string `json:"vdis" required:"true"`
	Tag  string   `json:"tag,omitempty"`

	Quiesce bool `json:"quiesce,omitempty" description:"freeze the guest that the setting guest names; the snapshot is taken even if that fails"`
}

// SnapshotAborted is a snapshot that the cluster gave up. A later attempt may succeed.
const SnapshotAborted Reason = "snapshot-aborted"

const textAborted = "the snapshot was aborted, because some placement groups did not answer in time"

// snapshotTimeout is longer than the leader tries to complete a snapshot.
const snapshotTimeout = time.Minute

// TakeSnapshot takes a snapshot, and waits until it is complete.
func (m *Manager) TakeSnapshot(ctx context.Context, r SnapshotRequest) (Snapshot, error) {
	list, err := m.TakeGroupSnapshot(ctx, GroupSnapshotRequest{VDIs: []string{r.Name}, Tag: r.Tag, Quiesce: r.Quiesce})
	if err != nil {
		return Snapshot{}, err
	}
	return list[0], nil
}

// familiesMax is for how many VDIs their families are fetched one by one. Each comes with all
// placement groups, so for more VDIs the whole map is cheaper.
const familiesMax = 16

// TakeGroupSnapshot takes a snapshot of every VDI or of none, and returns them in the request's
// order.
func (m *Manager) TakeGroupSnapshot(ctx context.Context, r GroupSnapshotRequest) ([]Snapshot, error) {
	limit := snapshotTimeout
	if r.Quiesce {
		limit = quiesceTimeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, Refuse(ErrNoAnswer, "", "the snapshot is not complete yet"))
	defer cancel()
	first, err := m.Freeze(ctx, r)
	if err != nil {
		return nil, err
	}
	list := []Snapshot{SnapshotOf(first)}
	var now *state.Map
	for _, name := range r.VDIs[1:] {
		switch {
		case len(r.VDIs) <= familiesMax:
			now, err = m.Cluster.Family(ctx, name)
		case now == nil:
			now, err = m.Cluster.Map(ctx)
		}
		if err != nil {
			return nil, fmt.Errorf("the snapshots were taken, but cannot be shown: %w", err)
		}
		var found Snapshot // stays empty if it was deleted or renamed a moment ago
		for _, v := range now.Snapshots(name) {
			if v.Frozen.Equal(first.Frozen) && v.Tag == first.Tag {
				found = SnapshotOf(v)
			}
		}
		list = append(list, found)
	}
	return list, nil
}

// Freeze is TakeGroupSnapshot without a time limit. It returns the map's entry for the snapshot of
// the first VDI, once that is frozen (R22).
func (m *Manager) Freeze(ctx context.Context, r GroupSnapshotRequest) (frozen *state.VDI, err error) {
	if len(r.VDIs) == 0 {
		return nil, Malformed("name at least one VDI")
	}
	if err := state.CheckTag(r.Tag); err != nil {
		return nil, malformed(err)
	}
	begun, err := m.Do(ctx, state.Command{CloseVDI: &state.CloseVDI{Name: r.VDIs[0], Tag: r.Tag, Also: append([]string(nil), r.VDIs[1:]...), Quiesce: r.Quiesce}})
	if err != nil {
		return nil, err
	}
	if r.Quiesce {
		return m.awaitQuiesced(ctx, r.VDIs[0], begun.Index)
	}
	_, err = m.Await(ctx, r.VDIs[0], begun.Index, func(now *state.Map) (bool, error) {
		switch v := now.VDI(begun.Vid); {
		case v == nil || v.State == state.Deleted:
			return false, Refuse(fs.ErrNotExist, "", "%s was deleted meanwhile", r.VDIs[0])
		case v.State == state.Frozen && v.Tag == r.Tag:
			frozen = v
		case v.State != state.Closing || v.Closing != begun.Index:
			return false, Refuse(syscall.EBUSY, SnapshotAborted, textAborted)
		}
		return frozen != nil, nil
	})
	return frozen, err
}

// RollbackRequest rolls a VDI back to one of its snapshots.
type RollbackRequest struct {
	Name     string `path:"name" json:"-"`
	Snapshot string `path:"snapshot" json:"-"`
	Purge    bool   `query:"purge" json:"-" description:"1: keep nothing in the trash"`
}

// checkRollback finds the refusals of a rollback before anyone is asked to confirm it.
func checkRollback(now *state.Map, name string) error {
	v := now.Working(name)
	return cmp.Or(now.CheckWritable(v), now.CheckUnexported(v), v.CheckUnprotected())
}

// RollBack replaces the contents of a VDI that has no writer with those of a snapshot.
func (m *Manager) RollBack(ctx context.Context, r RollbackRequest) (VDI, error) {
	if r.Snapshot == "" {
		return VDI{}, Malformed("a rollback needs a snapshot")
	}
	return Decide(ctx, m, []string{r.Name}, func(m *Manager, now *state.Map) (VDI, error) {
		return m.pinned(now, r.Name, r.Snapshot).rollBack(ctx, now, r)
	})
}

func (m *Manager) rollBack(ctx context.Context, now *state.Map, r RollbackRequest) (VDI, error) {
	snap, err := Lookup(now, r.Name, r.Snapshot)
	if err == nil {
		err = checkRollback(now, r.Name)
	}
	if err != nil {
		return VDI{}, err
	}
	fate := "are lost"
	if now.Trashes(r.Name) && !r.Purge {
		fate = "go to the trash for " + units.Duration(now.Settings.TrashTime)
	}
	v := now.Working(r.Name)
	text := fmt.Sprintf("This rolls back VDI %s to snapshot %s. The changes since its last snapshot %s.%s", r.Name, r.Snapshot, fate, rollbackNote(now, v))
	if v != nil && v.Size != snap.Size {
		text += fmt.Sprintf(" Its size returns from %s to %s.", units.Human(v.Size), units.Human(snap.Size))
	}
	if v.Equals(snap) {
		text = fmt.Sprintf("VDI %s has had no writer since it was rolled back to snapshot %s, so this changes nothing.", r.Name, r.Snapshot)
	}
	cmd := state.Command{Rollback: &state.Rollback{Name: r.Name, Snap: r.Snapshot, Purge: r.Purge}}
	if err := m.confirmTrashing(ctx, now, cmd, "", text); err != nil {
		return VDI{}, err
	}
	return m.changeVDI(ctx, now, r.Name, cmd)
}

// UndoRollback returns a VDI to what it held before its last rollback.
func (m *Manager) UndoRollback(ctx context.Context, r VDIRequest) (VDI, error) {
	return Decide(ctx, m, []string{r.Name}, func(m *Manager, now *state.Map) (VDI, error) { return m.undoRollback(ctx, now, r) })
}

func (m *Manager) undoRollback(ctx context.Context, now *state.Map, r VDIRequest) (VDI, error) {
	cmd := state.Command{Rollback: &state.Rollback{Name: r.Name, Undo: true}}
	_, err := Lookup(now, r.Name, "")
	if err == nil {
		err = cmp.Or(checkRollback(now, r.Name), supported(now, &cmd))
	}
	if err != nil {
		return VDI{}, err
	}
	back := now.LastRollback(r.Name)
	if back == nil {
		return VDI{}, Refuse(fs.ErrNotExist, NotInTrash, "the trash has no rollback of it")
	}
	text := fmt.Sprintf("This returns VDI %s to its state before the rollback of %s. Its current contents go to the trash.", r.Name, units.Minute(back.Trash.Time))
	if err := m.confirmTrashing(ctx, now, cmd, "", text); err != nil {
		return VDI{}, err
	}
	return m.changeVDI(ctx, now, r.Name, cmd)
}

package manage

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rewind"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// History is the snapshots of a VDI, with how much changed between them.
type History struct {
	Name    string        `json:"name"`
	Steps   []HistoryStep `json:"steps" description:"oldest first"`
	Changed *uint64       `json:"changed,omitempty" description:"bytes written, trimmed or zeroed since the last snapshot or rollback; only while all primaries answer"`

	UIDs map[string]string `json:"uids,omitempty" description:"of this VDI and of those that the steps name, for If-Match; absent below level 12"`
}

// HistoryStep is one snapshot of a History.
type HistoryStep struct {
	Snapshot
	Changed *uint64  `json:"changed,omitempty" description:"bytes of one copy that differ from the snapshot before; only while all primaries answer"`
	VDIs    []string `json:"vdis" description:"this VDI, then the others of its guest or its command that have a snapshot of the same moment"`
	Left    bool     `json:"left,omitempty" description:"a rollback has gone back beyond it"`
}

// GetHistory returns all snapshots of a VDI, also the minutely ones.
func (m *Manager) GetHistory(ctx context.Context, r VDIRequest) (History, error) {
	if err := m.checkKnown(ctx, r.Name); err != nil {
		return History{}, err
	}
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return History{}, err
	}
	usage, left, moments := m.knownChanges(ctx, now), rewind.Left(now, r.Name), map[rewind.Moment][]string{}
	changed := func(v *state.VDI) *uint64 {
		if usage == nil || v == nil {
			return nil
		}
		return new(ownBytes(now, v, usage))
	}
	guestOf := func(name string) string { return cmp.Or(now.Working(name), &state.VDI{}).Settings[state.GuestSetting] }
	guest := guestOf(r.Name)
	for _, s := range Living(now) {
		// A rule's batch has unrelated VDIs, too.
		if s.State == state.Frozen && s.Name != r.Name && (!s.ByRule || guest != "" && guestOf(s.Name) == guest) {
			moments[rewind.MomentOf(s)] = append(moments[rewind.MomentOf(s)], s.Name)
		}
	}
	h := History{Name: r.Name, Steps: []HistoryStep{}, Changed: changed(now.Working(r.Name))}
	for _, s := range now.Snapshots(r.Name) {
		h.Steps = append(h.Steps, HistoryStep{SnapshotOf(s), changed(s), append([]string{r.Name}, moments[rewind.MomentOf(s)]...), left[s.Vid]})
	}
	h.UIDs = map[string]string{}
	for _, step := range h.Steps {
		for _, name := range step.VDIs {
			if uid := now.UID(name); uid != "" {
				h.UIDs[name] = uid
			}
		}
	}
	return h, nil
}

// knownChanges is KnownUsage with the blocks that were trimmed or zeroed above older data.
func (m *Manager) knownChanges(ctx context.Context, now *state.Map) Usage {
	usage := m.KnownUsage(ctx, now)
	if usage == nil {
		return usage
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	footprints, err := m.Reports.Footprints(ctx, true)
	if err != nil {
		return nil
	}
	for vid, f := range footprints {
		if v := now.VDI(vid); v != nil && hasSnapshotBeneath(now, v) {
			usage[vid] += f.Zeroed
		}
	}
	return usage
}

func hasSnapshotBeneath(m *state.Map, v *state.VDI) bool {
	for v = m.VDI(v.Parent); v != nil && v.SnapID == 0; v = m.VDI(v.Parent) {
	}
	return v != nil
}

// ownBytes is the data of a VDI or a snapshot, with that of the deleted snapshots right beneath it.
func ownBytes(m *state.Map, v *state.VDI, usage Usage) uint64 {
	bytes := usage[v.Vid]
	for p := m.VDI(v.Parent); p != nil && p.State == state.Deleted && p.Disk == v.Disk; p = m.VDI(p.Parent) {
		bytes += usage[p.Vid]
	}
	return min(bytes, v.Size)
}

// checkKnown refuses VDIs that the caller may not see, or that do not exist.
func (m *Manager) checkKnown(ctx context.Context, names ...string) error {
	for _, name := range names {
		if now, _, err := m.Find(ctx, name, ""); err != nil && (now == nil || len(now.Snapshots(name)) == 0) {
			return err
		}
	}
	return nil
}

// SnapshotAtRequest names a VDI and a time.
type SnapshotAtRequest struct {
	Name string `path:"name" json:"-"`
	Time string `path:"time" json:"-"` // as in RFC 3339
}

// SnapshotAt returns the newest snapshot up to a time, of those from which the VDI descended then.
func (m *Manager) SnapshotAt(ctx context.Context, r SnapshotAtRequest) (Snapshot, error) {
	now, _, err := m.Find(ctx, r.Name, "")
	if err != nil && (now == nil || len(now.Snapshots(r.Name)) == 0) {
		return Snapshot{}, err
	}
	at, err := time.Parse(time.RFC3339, r.Time)
	if err != nil {
		return Snapshot{}, Malformed("invalid time %.40q: use the form 2026-12-24T18:00:00Z", r.Time)
	}
	s, err := rewind.At(now, r.Name, at)
	if err != nil {
		return Snapshot{}, err
	}
	return SnapshotOf(s), nil
}

// GroupRollbackRequest rolls VDIs back. It has exactly one of At, Snapshot and Undo.
type GroupRollbackRequest struct {
	VDIs     []string  `json:"vdis" required:"true"`
	At       time.Time `json:"at,omitzero" description:"to their newest snapshots up to this time, which must be of one moment"`
	Snapshot string    `json:"snapshot,omitempty" description:"to the snapshot that each has with this tag or number"`
	Undo     bool      `json:"undo,omitempty" description:"to their states before their last rollbacks"`
	Purge    bool      `json:"purge,omitempty" description:"keep nothing in the trash"`
}

// RollBackGroup rolls back all the VDIs, or none. It returns the snapshots in the request's order,
// or none for an undo.
func (m *Manager) RollBackGroup(ctx context.Context, r GroupRollbackRequest) ([]Snapshot, error) {
	switch byTime, byTag := !r.At.IsZero(), r.Snapshot != ""; {
	case len(r.VDIs) == 0 || len(slices.Compact(slices.Sorted(slices.Values(r.VDIs)))) < len(r.VDIs):
		return nil, Malformed("name at least one VDI, and none twice")
	case byTime && byTag || r.Undo == (byTime || byTag) || r.Undo && r.Purge:
		return nil, Malformed("a rollback needs either a time or a snapshot, and an undo takes neither and purges nothing")
	}
	if err := m.checkKnown(ctx, r.VDIs...); err != nil {
		return nil, err
	}
	return Decide(ctx, m, r.VDIs, func(m *Manager, now *state.Map) ([]Snapshot, error) { return m.rollBackGroup(ctx, now, r) })
}

func (m *Manager) rollBackGroup(ctx context.Context, now *state.Map, r GroupRollbackRequest) ([]Snapshot, error) {
	targets, err := r.targets(now)
	if err != nil {
		return nil, err
	}
	group, list := &state.GroupRollback{}, []Snapshot{}
	for i, name := range r.VDIs {
		one := state.Rollback{Name: name, Undo: r.Undo, Purge: r.Purge}
		if !r.Undo {
			one.Snap, list = fmt.Sprint(targets[i].SnapID), append(list, SnapshotOf(targets[i]))
		}
		group.VDIs = append(group.VDIs, one)
	}
	cmd, err := m.prepareRollbacks(ctx, now, group)
	if err == nil {
		err = m.confirmTrashing(ctx, now, cmd, "", r.consequences(now, targets))
	}
	if err == nil {
		_, _, err = m.change(ctx, now, "", cmd)
	}
	if err != nil {
		return nil, err
	}
	return list, nil
}

// targets returns the states that the VDIs get: snapshots, or for an undo VDIs of the trash.
func (r GroupRollbackRequest) targets(now *state.Map) (list []*state.VDI, _ error) {
	if !r.At.IsZero() {
		return rewind.Together(now, r.VDIs, r.At)
	}
	for _, name := range r.VDIs {
		to, err := Lookup(now, name, r.Snapshot)
		if err != nil {
			return nil, err
		}
		if r.Undo {
			if to = now.LastRollback(name); to == nil {
				return nil, Refuse(fs.ErrNotExist, NotInTrash, "the trash has no rollback of %s", name)
			}
		}
		list = append(list, to)
	}
	return list, nil
}

// prepareRollbacks returns the command that rolls the VDIs back. That of one VDI needs no level.
func (m *Manager) prepareRollbacks(ctx context.Context, now *state.Map, group *state.GroupRollback) (state.Command, error) {
	if len(group.VDIs) == 1 {
		return state.Command{Rollback: &group.VDIs[0]}, checkRollback(now, group.VDIs[0].Name)
	}
	cmd := state.Command{GroupRollback: group}
	for _, one := range group.VDIs {
		if _, _, err := m.change(ctx, now, "", state.Command{PrepareRollback: &state.PrepareRollback{Name: one.Name}}); err != nil {
			return cmd, err
		}
	}
	return cmd, nil
}

func (r GroupRollbackRequest) consequences(now *state.Map, targets []*state.VDI) string {
	var goals, words, notes []string
	names := map[string][]string{} // by goal
	for i, to := range targets {
		name, v := r.VDIs[i], now.Working(r.VDIs[i])
		goal := strings.TrimSpace("the snapshot "+to.Tag) + " of " + units.Second(to.Frozen)
		if r.Undo {
			goal = "the state before the rollback of " + units.Second(to.Trash.Time)
		}
		if names[goal] = append(names[goal], name); len(names[goal]) == 1 {
			goals = append(goals, goal)
		}
		if notes = append(notes, rollbackNote(now, v)); v != nil && v.Size != to.Size {
			notes = append(notes, fmt.Sprintf(" The size of %s returns from %s to %s.", name, units.Human(v.Size), units.Human(to.Size)))
		}
	}
	for _, goal := range goals {
		words = append(words, strings.Join(names[goal], ", ")+" to "+goal)
	}
	fate := "are lost"
	if now.Trashes(r.VDIs[0]) && !r.Purge {
		fate = "go to the trash for " + units.Duration(now.Settings.TrashTime)
	}
	return fmt.Sprintf("This returns %s. The changes since the last snapshot %s.%s", strings.Join(words, ", and "), fate, strings.Join(slices.Compact(notes), ""))
}

package manage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// DeleteRequest deletes a VDI or one of its snapshots.
type DeleteRequest struct {
	Name          string `path:"name" json:"-"`
	Snapshot      string `path:"snapshot" json:"-"` // a tag or a number; "": the VDI
	WithSnapshots bool   `query:"withSnapshots" json:"-" description:"1: delete all its snapshots too"`
	Purge         bool   `query:"purge" json:"-" description:"1: keep nothing in the trash"`
	Resend        bool   `query:"resend" json:"-" description:"1: also a snapshot that a mirror needs; the VDI may have to be sent again"`
}

// Deletion is the result of DeleteVDI.
type Deletion struct {
	OK      bool    `json:"ok"`
	Remains *Notice `json:"remains,omitempty" description:"snapshots, clones and readers that still take space"`
}

// SnapshotsRemain is the deletion of a VDI without its snapshots.
const SnapshotsRemain Reason = "snapshots-remain"

// DeleteVDI deletes a VDI that has no writer, or a snapshot. With Purge it also destroys one that
// is in the trash already.
func (m *Manager) DeleteVDI(ctx context.Context, r DeleteRequest) (Deletion, error) {
	if r.Snapshot != "" && r.WithSnapshots {
		return Deletion{}, Malformed("delete either one snapshot, or the VDI with all its snapshots")
	}
	now, v, missing := m.Find(ctx, r.Name, r.Snapshot)
	if now == nil {
		return Deletion{}, missing
	}
	cmd := &state.DeleteVDI{Name: r.Name, Snap: r.Snapshot, Purge: r.Purge}
	snaps := now.Snapshots(r.Name)
	all := r.WithSnapshots && len(snaps) > 0 // also those that a deleted VDI has left
	if cmd.Purge && (v != nil || !all) {
		if purged, err := m.purgeDeleted(ctx, now, r, v != nil); purged || err != nil {
			return Deletion{OK: purged}, err
		}
	}
	if missing != nil && !all {
		return Deletion{}, missing
	}
	m = m.pinned(now, r.Name, r.Snapshot)
	what, remains := "VDI "+r.Name, Notice{Text: readersOf(now, v)}
	switch {
	case r.Snapshot != "":
		what = fmt.Sprintf("snapshot %s of %s", r.Snapshot, what)
	case all && v == nil:
		what = fmt.Sprintf("%s of a deleted VDI (%s)", Snapshots(len(snaps)), addressesOf(snaps))
	case all:
		what += fmt.Sprintf(" with %s (%s)", Snapshots(len(snaps)), addressesOf(snaps))
	default:
		if cmd.Minutely = slices.ContainsFunc(snaps, now.Transient); cmd.Minutely {
			what += " with its minutely snapshots"
		}
		goes := func(s *state.VDI) bool { return s.Mirror != "" || now.Transient(s) && now.ExportOf(s) == nil } // with the VDI
		if snaps = slices.DeleteFunc(snaps, goes); len(snaps) > 0 {
			remains = Notice{SnapshotsRemain, m.remaining(ctx, now, v, snaps) + remains.Text}
		}
	}
	if all {
		if i := slices.IndexFunc(snaps, (*state.VDI).Protected); i >= 0 {
			return Deletion{}, snaps[i].CheckUnprotected()
		}
		cmd.Snapshots, remains.Text = now.Index, clonesOf(now, snaps)+readersOf(now, snaps...)+remains.Text
	}
	cmd.Force = r.Resend && v != nil && now.MirrorKeeps(v)
	if err := now.CheckMirrors(&state.Command{DeleteVDI: cmd}); err != nil {
		if r.Snapshot != "" && !r.Resend {
			err = Refuse(err, MirrorNeedsIt, "%v", err)
		}
		return Deletion{}, err
	}
	if err := cmp.Or(v.CheckUnprotected(), now.CheckExports(&state.Command{DeleteVDI: cmd}), supported(now, &state.Command{DeleteVDI: cmd})); err != nil {
		return Deletion{}, err
	}
	fate := fmt.Sprintf("This destroys %s and all data that belongs only to it.", what)
	if now.Trashes(r.Name) && !cmd.Purge {
		fate = fmt.Sprintf("This deletes %s. The trash keeps it for %s, unless space runs short.", what, units.Duration(now.Settings.TrashTime))
	}
	if err := m.confirmTrashing(ctx, now, state.Command{DeleteVDI: cmd}, remains.Reason, fate+deletionNote(now, v)+remains.Text); err != nil {
		return Deletion{}, err
	}
	res, _, err := m.change(ctx, now, "", state.Command{DeleteVDI: cmd})
	if res.Code == state.Stale && all && v != nil && m.snapshottedBy(ctx, res.Index, v) {
		return m.DeleteVDI(ctx, r) // which asks again, with the new snapshot
	}
	if remains.Text = strings.TrimSpace(remains.Text); remains.Text == "" || err != nil {
		return Deletion{OK: err == nil}, err
	}
	return Deletion{true, &remains}, nil
}

// snapshottedBy reports whether the working VDI v has become a snapshot of the same disk at this
// map index. Rules, backups and mirrors cause that at any time.
func (m *Manager) snapshottedBy(ctx context.Context, index uint64, v *state.VDI) bool {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	now, err := m.Await(ctx, v.Name, index, func(*state.Map) (bool, error) { return true, nil })
	if err != nil {
		return false
	}
	work := now.Working(v.Name)
	return work != nil && work.Gen != v.Gen && slices.Contains(now.Chain(work.Vid), state.VidGen{Vid: v.Vid, Gen: v.Gen})
}

// namesMax bounds how many snapshots or clones a sentence names.
const namesMax = 20

// remaining says which snapshots outlive their VDI, and how much space they take. Like readersOf
// and clonesOf, it begins with a space.
func (m *Manager) remaining(ctx context.Context, now *state.Map, v *state.VDI, snaps []*state.VDI) string {
	size, verb, more := "space", "stay and take", ""
	if m.Observer.Confirm != nil { // without a reader, the figure is not worth a request to all nodes
		if usage := m.KnownUsage(ctx, now); usage != nil {
			size = units.Human(heldBy(now, v, snaps, usage))
		}
	}
	if len(snaps) == 1 {
		verb = "stays and takes"
	}
	if n := len(snaps) - namesMax; n > 0 {
		more = fmt.Sprintf(", and %d more", n)
	}
	return fmt.Sprintf(" %s of %s %s %s: %s%s.", Snapshots(len(snaps)), v.Name, verb, size, addressesOf(snaps[:min(len(snaps), namesMax)]), more)
}

// readersOf says who still reads what is to be deleted, "" if nobody does.
func readersOf(m *state.Map, vs ...*state.VDI) (text string) {
	for _, v := range vs {
		if v == nil { // deleted before its snapshots
			continue
		}
		if names := OwnersOf(m.ReadersOf(v.Vid)); names != nil {
			text += fmt.Sprintf(" %s is being read by %s, and takes space until the reading ends.", v.Address(), strings.Join(names, ", "))
		}
	}
	return text
}

// heldBy is how much space snapshots take once their disk is deleted: what lies in them, and in
// deleted ones beneath them that nobody else reads.
func heldBy(m *state.Map, disk *state.VDI, snaps []*state.VDI, usage Usage) (bytes uint64) {
	others := map[uint32]bool{}
	for _, v := range m.VDIs {
		if v.State != state.Deleted && v.Root == disk.Root && v != disk && !slices.Contains(snaps, v) {
			for _, above := range m.Chain(v.Vid) {
				others[above.Vid] = true
			}
		}
	}
	counted := map[uint32]bool{}
	for _, s := range snaps {
		for _, above := range m.Chain(s.Vid) {
			if v := m.VDI(above.Vid); !counted[v.Vid] && (v == s || v.State == state.Deleted && !others[v.Vid]) {
				counted[v.Vid] = true
				bytes += usage[v.Vid]
			}
		}
	}
	return bytes
}

// clonesOf names the disks that stand on snapshots of another, "" if there are none.
func clonesOf(m *state.Map, snaps []*state.VDI) string {
	var names []string
	for _, v := range Living(m) {
		if v.Root != snaps[0].Root || v.Name == snaps[0].Name || slices.Contains(names, v.Name) {
			continue
		}
		if slices.ContainsFunc(m.Chain(v.Vid), func(a state.VidGen) bool {
			return slices.ContainsFunc(snaps, func(s *state.VDI) bool { return s.Vid == a.Vid })
		}) {
			names = append(names, v.Name)
		}
	}
	if names == nil {
		return ""
	}
	return " Clones keep all their data: " + strings.Join(names, ", ") + "."
}

// Snapshots is "1 snapshot" or "2 snapshots".
func Snapshots(snapshots int) string {
	if snapshots == 1 {
		return "1 snapshot"
	}
	return fmt.Sprintf("%d snapshots", snapshots)
}

func addressesOf(vs []*state.VDI) string {
	names := make([]string, len(vs))
	for i, v := range vs {
		names[i] = v.Address()
	}
	return strings.Join(names, ", ")
}

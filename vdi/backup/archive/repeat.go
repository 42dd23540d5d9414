package archive

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A restore that meets an incomplete VDI continues it only if it asks for the same backup (F8):
//
//	the first command   the second            result
//	any                 names the same backup continued
//	any                 another time          refused
//	any                 another redundancy    refused
//	named a time        names none            refused, unless that backup is the newest
//	named no time       names none            continued; a warning tells of newer backups

// atOption begins the option with which a fill records that its command named a time.
const atOption = "--at="

// pinOf returns that option of a fill, or "".
func pinOf(f *state.Fill) string {
	if i := slices.IndexFunc(f.Options, func(o string) bool { return strings.HasPrefix(o, atOption) }); i >= 0 {
		return f.Options[i]
	}
	return ""
}

func pinFor(at time.Time) string {
	if at.Equal(Latest) {
		return ""
	}
	return atOption + stamp(at)
}

// optionsWith are the options of the command that continues a fill.
func (n *Now) optionsWith(pin string) []string {
	if pin == "" {
		return n.Options
	}
	return append(slices.Clone(n.Options), pin)
}

// request is what a command asks for under one name.
type request struct {
	disk string // as for Choose
	at   time.Time
	head *backup.Head // the backup that this selects; nil: it is chosen now
}

// admit returns the backup from which a VDI is being restored, unless a request means another.
func (n *Now) admit(to *backup.Target, m *state.Map, name string, q request) (Link, error) {
	fills := m.FillsOf(name)
	top := slices.MaxFunc(fills, byGen) // the others are those of its parents
	l, err := n.find(top)
	if err != nil {
		return l, err
	}
	asPrinted := func(v *state.VDI) bool { return v.Fill.Backup == q.disk && pinOf(v.Fill) == pinFor(q.at) }
	if q.head == nil {
		n.mu.Lock()
		if _, p, err := Choose(n.From, q.disk, q.at, l.Folder.cluster()); err == nil {
			q.head = p.Head
		}
		n.mu.Unlock()
	}
	v, h := newSubject(m, name), l.Point.Head
	own := func(h *backup.Head) bool { return v.Err == nil && slices.Contains(v.identities(), h.VDI) }
	sameVDI := q.disk == h.Disk || q.disk == l.Folder.Name || q.disk == l.Folder.Key+"/"
	switch newest := q.at.Equal(Latest) && pinOf(top.Fill) == ""; {
	case q.head != nil && (q.head.Origin == h.Origin || v.snapshotOf(q.head) != nil || newest && own(q.head)):
	case slices.ContainsFunc(fills, asPrinted) || newest && sameVDI:
		if q.head != nil && q.at.Equal(Latest) && (!l.Folder.isParent() || q.disk == name) && to.Warn != nil {
			n.mu.Lock() // other VDIs are admitted meanwhile
			defer n.mu.Unlock()
			to.Warn(fmt.Sprintf("%s continues from the backup of %s, although the newest is of %s now; %s", name, stamp(restoredAsOf(m, name, h)), stamp(q.head.Taken), ToReplace(name)))
		}
	default:
		return l, refusef("%s is being restored from another backup, that of %s taken at %s: `%s` continues that; %s",
			name, h.Disk, stamp(h.Taken), m.FillCommand(top, name), ToReplace(name))
	}
	// A clone of a complete VDI never had a choice.
	if has, other := otherLayout(m, top, to); other && slices.ContainsFunc(fills, func(v *state.VDI) bool { return v.Parent == 0 }) {
		return l, refusef("%s is being restored with another redundancy or class (%s): `%s` continues that, and `sheep vdi alter-copy` changes it afterwards; %s",
			name, has.Redundancy(), m.FillCommand(top, name), ToReplace(name))
	}
	return l, nil
}

// restoredAsOf is the time of the backup from which a VDI was restored. Its remaining fill, whose
// backup has the head h, may be that of its parent.
func restoredAsOf(m *state.Map, name string, h *backup.Head) time.Time {
	for _, snap := range slices.Backward(m.Snapshots(name)) {
		if snap.Origin != "" {
			return snap.Frozen
		}
	}
	return h.Taken
}

// otherLayout returns a VDI's layout, and reports whether a command asks for another one.
func otherLayout(m *state.Map, v *state.VDI, to *backup.Target) (has state.Layout, other bool) {
	has = m.Destination(v).Layout()
	return has, has.With(to.Copies, to.Code, to.Class) != has
}

// ToReplace says how a VDI makes way for another restore or import.
func ToReplace(name string) string {
	return "to replace it, stop its guest, run " + backup.Suggest("vdi delete", []string{name}, "--with-snapshots") +
		", which gives up all that was written to it, and repeat this command"
}

// Incomplete reports whether a restore or an import under this name meets an earlier one's fill.
// The snapshots of a deleted VDI count only if the name means them.
func Incomplete(m *state.Map, name string) bool {
	name, snapshots := CutSnapshots(name)
	return len(m.FillsOf(name)) > 0 && (snapshots || m.Working(name) != nil)
}

// CutSnapshots reports whether a command names snapshots, whose fill it can only continue. That is
// NAME:SNAPSHOT, or the name that those of a deleted VDI have got. It returns the VDI's name.
func CutSnapshots(given string) (name string, snapshots bool) {
	name, snap, _ := strings.Cut(given, ":")
	_, outlived := state.CutOutlived(name)
	return name, snap != "" || outlived
}

// Others describes the incomplete VDIs from this archive that n has neither continued nor refused.
func (n *Now) Others(m *state.Map, selected []*Item) (texts []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, layer := range m.Fills() {
		names := slices.DeleteFunc(m.Dependents(layer), func(name string) bool {
			return slices.ContainsFunc(selected, func(it *Item) bool { return it.Name == name })
		})
		if f := layer.Fill; f.Backup != "" && f.Source == n.Source && len(names) > 0 && !n.added[state.VidGen{Vid: layer.Vid, Gen: layer.Gen}] {
			texts = append(texts, fmt.Sprintf("%s is not selected, and remains from an earlier restore of the backup of %s: `%s` completes it, and %s removes it",
				names[0], stamp(layer.Frozen), m.FillCommand(layer, names[0]), backup.Suggest("vdi delete", names[:1], "--with-snapshots")))
		}
	}
	return texts
}

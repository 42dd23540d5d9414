package archive

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// People copy a directory to a second drive, and use the two in turn. Both have the same ID, so
// each run would delete the snapshot from which the other copy continues. The copy that notices
// this first takes another ID for its snapshots, in the note id-NUMBER-ID.
//
// An archive whose newest backup was deleted looks just like such a copy. So Delete leaves the note
// deleted-TIME, until a run has made a newer backup.
const (
	idPrefix      = "id-"
	deletedPrefix = "deleted-"
)

// noteDeletion is called before backups of a folder are deleted. If it fails, a snapshot stays,
// and a restore asks for a time (newer.go).
func noteDeletion(ctx context.Context, a Notes, f *Folder, selected selector) {
	list := candidates([]*Folder{f})
	goes := func(c candidate) bool { return selected.takes(c.loss) }
	if n := len(list); n > 0 && goes(list[n-1]) && slices.ContainsFunc(list, func(c candidate) bool { return !goes(c) }) {
		a.WriteNote(ctx, deletedPrefix+stamp(list[n-1].taken), []byte("{}\n"))
	}
}

// chooseID sets the ID in the tags of this run's snapshots. The VDIs have been located.
func (r *Run) chooseID(ctx context.Context, m *state.Map, all []*Folder, vdis []*Subject) error {
	a, ok := r.To.(Archive)
	if r.id = r.To.ID(); !ok {
		return nil
	}
	notes, err := a.NoteNames(ctx)
	number := 0
	for _, name := range notes {
		if strings.HasPrefix(name, idPrefix) {
			r.id, number = name[strings.LastIndex(name, "-")+1:], number+1
		}
		if taken, ok := strings.CutPrefix(name, deletedPrefix); ok && !slices.ContainsFunc(m.VDIs, func(v *state.VDI) bool { return stamp(v.Frozen) == taken }) {
			a.DeleteNote(ctx, name)
		}
	}
	if err != nil || r.locator().Place() == nowhere || !slices.ContainsFunc(vdis, func(v *Subject) bool { return r.overtaken(v, all, notes) }) {
		return err
	}
	id := digest(rand.Text())[:6]
	if a.WriteNote(ctx, fmt.Sprintf("%s%04d-%s", idPrefix, number, id), []byte("{}\n")) == nil { // or else in the next run
		r.warn(fmt.Sprintf("another copy of this archive has newer backups, so from now on each copy has its own snapshots in the cluster; "+
			"if that copy is no longer used, delete the snapshots %s…", r.prefix()))
		r.id = id
	}
	return nil
}

// overtaken reports whether a run with this archive's ID has replaced the snapshot of a VDI's last
// backup by one of which the archive knows nothing.
func (r *Run) overtaken(v *Subject, all []*Folder, notes []string) bool {
	i := slices.IndexFunc(all, func(f *Folder) bool { return f.Key == v.Key })
	if i < 0 || v.Err != nil || len(all[i].lost) > 0 {
		return false
	}
	last := all[i].latest()
	if last == nil || last.Catalog == "" || v.snapshotOf(last) != nil { // earlier releases record no deletions
		return false
	}
	return slices.ContainsFunc(v.snaps, func(s *state.VDI) bool {
		saved := !s.Frozen.After(v.work.LastBackup)
		return r.owns(s) && saved && s.Frozen.After(last.Taken) && !has(all[i].heads, v.m.OriginOf(s)) && !slices.Contains(notes, deletedPrefix+stamp(s.Frozen))
	})
}

package archive

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"
)

// Deleter is a Dir or a Bucket.
type Deleter interface {
	SetHolds(HoldOptions)
	CheckUnheld(ctx context.Context, key string, selected func(taken time.Time, damaged bool) bool) error
	Delete(ctx context.Context, key string, selected func(taken time.Time, damaged bool) bool) (deleted, locked int, err error)
}

// OnlyFolder returns the key of the folder that a name means, unless the name is ambiguous.
func OnlyFolder(a Archive, name string) (string, error) {
	all, err := a.Folders()
	var keys []string
	for _, f := range all {
		if f.Key+"/" == name || f.Name == name && !f.isParent() {
			keys = append(keys, f.Key)
		}
	}
	switch {
	case err != nil:
		return "", err
	case len(keys) == 0:
		return "", fmt.Errorf("there are no backups of %s: %w", name, fs.ErrNotExist)
	case len(keys) > 1:
		return "", fmt.Errorf("several VDIs were called %s: name one of the folders %s/", name, strings.Join(keys, "/ "))
	}
	return keys[0], nil
}

// checkUnheld fails with ErrHeld if delete would remove a backup that a command reads.
func (d *Dir) checkUnheld(ctx context.Context, key string, selected selector) error {
	f, err := d.read(key)
	notes, failed := d.NoteNames(ctx)
	notes = correctHolds(notes, d.Cluster)
	for _, p := range f.heads { // also damaged ones, whose other parts are read
		if !hasHold(notes, p.Head.Origin) {
			continue
		}
		for _, q := range append(chain(f.heads, p), p) {
			if selected(q.Head, q.Head.Taken.Truncate(time.Second), !slices.Contains(f.Points, q)) {
				return heldError(d.Cluster, notes, key, q.Head.Taken, p.Head.Origin)
			}
		}
	}
	return cmp.Or(err, failed)
}

// delete is like Bucket.delete. It merges a backup into those that build on it and stay.
func (d *Dir) delete(ctx context.Context, key string, selected selector) (deleted, locked int, err error) {
	if !d.IgnoreHolds {
		if err := d.checkUnheld(ctx, key, selected); err != nil {
			return 0, 0, err
		}
	}
	all, err := d.Folders()
	i := slices.IndexFunc(all, func(f *Folder) bool { return f.Key == key })
	if i < 0 {
		return 0, 0, err
	}
	if err := d.updateMarks(all); err != nil && !noRoom(err) {
		return 0, 0, err
	}
	f := all[i]
	lost := slices.DeleteFunc(slices.Clone(f.lost), func(l loss) bool { return !selected.takes(l) })
	keep := make([]bool, len(f.Points))
	for i, p := range f.Points {
		keep[i] = !selected(p.Head, p.Head.Taken.Truncate(time.Second), false)
	}
	if err := mayDelete(all, f, keep); err != nil {
		return 0, 0, err
	}
	noteDeletion(ctx, d, f, selected)
	for _, l := range lost {
		if err := d.deleteLost(ctx, f, l); err != nil {
			return deleted, 0, err
		}
		deleted++
	}
	if slices.Contains(keep, false) {
		left, err := d.Thin(ctx, key, f.Points, keep)
		if deleted += len(keep) - left; err != nil {
			return deleted, 0, err
		}
		if left > len(slices.DeleteFunc(keep, func(stays bool) bool { return !stays })) {
			return deleted, 0, cmp.Or(d.checkUnheld(ctx, key, selected),
				fmt.Errorf("%s/: a backup stays, because its VDI was made smaller then, and later backups need it", key))
		}
	}
	if deleted > 0 && deleted == len(f.lost)+len(f.Points) {
		dropParts(d.folder(key), "")
		os.Remove(d.folder(key)) // unless it has other files
	}
	return deleted, 0, nil
}

// mayDelete refuses to delete a parent that is needed, and to judge a folder if it or one of its
// parents cannot be read.
func mayDelete(all []*Folder, f *Folder, keep []bool) error {
	for _, g := range withParents(all, []*Folder{f}) {
		if i := slices.IndexFunc(g.lost, func(l loss) bool { return !damage(l.err) }); i >= 0 {
			return g.lost[i].err
		}
	}
	var users []string
	for _, g := range all {
		if slices.ContainsFunc(g.heads, func(p *Point) bool { return p.Head.Parent != "" && ParentKey(p.Head.Parent) == f.Key }) {
			users = append(users, g.Key)
		}
	}
	if len(users) > 0 && !slices.Contains(keep, true) {
		return neededParent(users)
	}
	return nil
}

func neededParent(users []string) error {
	return fmt.Errorf("backups in %s/ build on this parent snapshot, and cannot be restored without it: "+
		"keep it, and a run deletes it once nothing needs it; or delete them first, which loses these VDIs' backups",
		strings.Join(users, "/, "))
}

// deleteLost deletes a backup that cannot be restored. If its snapshot was backed up again, the
// mark stays for that copy.
func (d *Dir) deleteLost(ctx context.Context, f *Folder, l loss) error {
	for _, mark := range d.marksAt(f.Key, l.taken) {
		if slices.ContainsFunc(f.Points, func(p *Point) bool { return markFile(d.folder(f.Key), p.Head) == mark }) {
			continue
		}
		if err := unexpect(mark); err != nil {
			return err
		}
	}
	if l.point != nil {
		l.file = l.point.File
	}
	if l.file == "" {
		return nil
	}
	return d.remove(ctx, l.file)
}

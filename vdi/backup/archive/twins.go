package archive

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/durable"
)

// No file is renamed over another (B8). SMB refuses that while either is open, and Linux then
// deletes the target although the rename fails. So a merged file first gets a name of its own:
//
//	T.backup ─▶ T.backup and T-7.backup ─▶ T-7.backup ─▶ T.backup
//
// A run may end at each step. Two files that hold one backup on different bases are twins. Readers
// use the one that needs fewer other files, and the next run deletes the other.

// hideTwins leaves one file for each backup that can be restored. A damaged twin stays visible.
func (f *Folder) hideTwins() {
	type backupID struct {
		origin, parent string
		sequence       uint64
		taken          int64
	}
	files := map[backupID][]*Point{}
	for _, p := range f.heads {
		if h := p.Head; p.damage == nil {
			id := backupID{h.Origin, h.Parent, h.Sequence, h.Taken.UnixNano()}
			files[id] = append(files[id], p)
		}
	}
	for _, twins := range files {
		if len(twins) < 2 {
			continue
		}
		var best *Point
		for _, p := range twins {
			if slices.Contains(f.Points, p) && (best == nil || len(chain(f.Points, p)) < len(chain(f.Points, best))) {
				best = p
			}
		}
		if best != nil {
			best.twins = slices.DeleteFunc(twins, func(p *Point) bool { return p.Head.Base == best.Head.Base })
			f.heads = slices.DeleteFunc(f.heads, func(p *Point) bool { return slices.Contains(best.twins, p) })
			f.sortOut()
		}
	}
}

// dropTwins deletes the hidden twins of points, once it has read the files that replace them.
func (d *Dir) dropTwins(ctx context.Context, points []*Point) error {
	for _, p := range points {
		if len(p.twins) == 0 {
			continue
		}
		if err := p.verify(ctx); err != nil {
			return &os.PathError{Op: "verify", Path: p.File, Err: err}
		}
		if err := durable.SyncDir(filepath.Dir(p.File)); err != nil {
			return err
		}
		for _, twin := range p.twins {
			if d.marked(nil, twin) && !d.marked(nil, p) {
				continue
			}
			if err := d.remove(ctx, twin.File); err != nil {
				return err
			}
		}
	}
	return nil
}

// replace deletes a file whose twin is durable, and returns the twin's name. That is the deleted
// file's name, unless SMB reserves it until a reader closes that file.
func (d *Dir) replace(ctx context.Context, file, twin string) (string, error) {
	if err := d.remove(ctx, file); err != nil {
		return "", err
	}
	if os.Rename(twin, file) != nil {
		return twin, nil
	}
	os.Rename(verdictFile(twin), verdictFile(file)) // without it the file is verified again
	return file, durable.SyncDir(filepath.Dir(file))
}

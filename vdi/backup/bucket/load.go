package bucket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// errListedOnly is the damage of an object that cannot be downloaded.
var errListedOnly = fmt.Errorf("%w: the server lists it, but does not have it", backup.ErrDamaged)

// listing is the state of an archive.
type listing struct {
	points    map[string]*Point // by key
	packs     map[packID]*file
	packMarks map[packID]*file // of packs in which damage was found
	uses      map[packID]int   // how many points need each pack
	notes     map[string]*file
	thinned   []*Point // that an earlier release has deleted, leaving their marks

	free      map[span]*file   // these marks; nil: it could not be stored
	withdrawn map[string]*file // such marks that could only be hidden
}

// Reload reads the archive's state. Only a reader needs to call it again.
//
// A reader holds no lock, so a run may replace a point between two of its requests. It therefore
// lists again while it finds a part of a point missing: either the point is gone and its successor
// appears, or the point is still there and is damaged.
func (b *Bucket) Reload(ctx context.Context) error {
	read, incomplete := map[string]Point{}, map[string]bool{}
	for again := true; again; {
		l, err := b.list(ctx, read)
		if err != nil {
			return err
		}
		again = false
		for key, p := range l.points {
			if b.lock == nil && !incomplete[key] && (p.Missing() || errors.Is(p.Err, errListedOnly) || errors.Is(p.Err, errMissing)) {
				incomplete[key], again = true, true
			}
		}
		if !again {
			b.mu.Lock()
			b.listing = l
			b.mu.Unlock()
		}
	}
	if b.lock == nil {
		b.examineAll(ctx)
	}
	return context.Cause(ctx)
}

// examineAll only warns of a failure, which must not keep a reader from the other folders.
func (b *Bucket) examineAll(ctx context.Context) {
	folders := map[string][]*Point{}
	for _, p := range b.Points() {
		folders[p.Folder] = append(folders[p.Folder], p)
	}
	for _, folder := range slices.Sorted(maps.Keys(folders)) {
		if err := b.examineFolder(ctx, folder, folders[folder]); err != nil && ctx.Err() == nil {
			b.options.Warn(fmt.Sprintf("the backups in %s/ may be damaged, and could not be examined: %v", folder, err))
		}
	}
}

// list downloads only the points that are not in read yet, and adds them to it.
func (b *Bucket) list(ctx context.Context, read map[string]Point) (l listing, err error) {
	// Points are listed before packs, and written after them. So no new pack is missed.
	if l.points, err = b.readPoints(ctx, read); err != nil {
		return l, err
	}
	lists := map[string]map[string]*file{}
	for _, prefix := range []string{packsPrefix, freePrefix, keptPrefix, damagedPrefix, expectedPrefix, notesPrefix} {
		if lists[prefix], err = listFiles(ctx, b.store, prefix); err != nil {
			return l, err
		}
	}
	l.packs, l.packMarks = byPack(lists[packsPrefix], ""), byPack(visible(lists[damagedPrefix]), damagedPrefix)
	l.uses, l.notes = map[packID]int{}, lists[notesPrefix]
	l.addFree(lists[freePrefix])
	l.addMissing(lists[expectedPrefix])
	for _, p := range l.points {
		p.kept, p.damaged = lists[keptPrefix][p.markKey(keptPrefix)], lists[damagedPrefix][p.markKey(damagedPrefix)]
		if p.damaged != nil && p.Err == nil {
			p.Err = backup.ErrDamaged
		}
		for id := range p.packIDs() {
			if l.uses[id]++; l.packs[id] == nil {
				p.Err = &packError{id: id, err: errMissing}
			}
		}
	}
	return l, nil
}

// byPack indexes the files whose key is a prefix and the key of a pack.
func byPack(files map[string]*file, prefix string) map[packID]*file {
	packs := map[packID]*file{}
	for key, f := range files {
		if id, ok := parsePackKey(strings.TrimPrefix(key, prefix)); ok {
			packs[id] = f
		}
	}
	return packs
}

func (b *Bucket) readPoints(ctx context.Context, read map[string]Point) (map[string]*Point, error) {
	files, err := listFiles(ctx, b.store, pointsPrefix)
	if err != nil {
		return nil, err
	}
	points := map[string]*Point{}
	var unread []*Point
	for key, f := range files {
		if p, ok := read[key]; ok {
			points[key] = &p
		} else if pointKey.MatchString(key) {
			points[key] = &Point{Key: key, file: f}
			unread = append(unread, points[key])
		}
	}
	if err := forEach(ctx, unread, b.readPoint); err != nil {
		return nil, err
	}
	folders := map[string]string{}
	for key, p := range points {
		if read[key] = *p; !p.unreadable {
			folders[path.Dir(key)] = p.Folder
		}
	}
	for _, p := range points {
		if dir := path.Dir(p.Key); p.unreadable {
			if p.Folder = folders[dir]; p.Folder == "" {
				p.Folder = path.Base(dir)
			}
		}
	}
	return points, nil
}

// readPoint fails if the store does. Damage is recorded in the point.
func (b *Bucket) readPoint(ctx context.Context, p *Point) error {
	var invalid error
	err := b.useFile(ctx, p.file, func(text []byte) error {
		p.Head, p.manifest = nil, manifest{}
		if invalid = p.parse(text); invalid == nil && !b.fitsKey(p) {
			invalid = fmt.Errorf("%w: it has the content of another backup", backup.ErrDamaged)
		}
		return invalid
	})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = errListedOnly
	case errors.Is(err, backup.ErrDamaged), errors.Is(err, fs.ErrPermission):
	case err != nil && err != invalid:
		return err
	}
	if err != nil {
		p.Err, p.unreadable, p.Head, p.manifest = err, true, nil, manifest{}
	}
	return nil
}

// fitsKey reports whether a point has the folder and the time that its key names. Only encryption
// binds content to its key otherwise.
func (b *Bucket) fitsKey(p *Point) bool {
	prefix := pointsPrefix + b.sealer.folderName(p.Folder) + "/"
	if p.Head != nil {
		prefix += p.Head.Taken.UTC().Format(stampLayout)
	}
	return strings.HasPrefix(p.Key, prefix)
}

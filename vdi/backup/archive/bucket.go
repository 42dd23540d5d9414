package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

// Bucket is an archive in an object store. A point's File is the URL of its object. Objects cannot
// be renamed, so a folder keeps its key when its VDI is renamed.
type Bucket struct {
	Notes
	// Progress, if not nil, is told how far Check has read.
	Progress Report
	// Options are what a suggested command needs to open the archive.
	Options []string
	// Path is the directory that holds the archive, or "" if it is on a server.
	Path string
	HoldOptions

	b          *bucket.Bucket
	tryDamaged bool
}

// NewBucket returns the archive in an open bucket. It is a Target if that is open for writing.
func NewBucket(b *bucket.Bucket) *Bucket { return &Bucket{Notes: b, b: b} }

func (a *Bucket) ID() string { return a.b.ID() }

func (a *Bucket) TryDamaged() { a.tryDamaged = true }

// Place is the same for all servers: none can be mistaken for an unmounted file system.
func (a *Bucket) Place() string {
	if a.Path != "" {
		return place(a.Path)
	}
	return nowhere
}

func (a *Bucket) Folders() ([]*Folder, error) {
	stored := map[string][]*bucket.Point{}
	for _, p := range a.b.Points() {
		stored[p.Folder] = append(stored[p.Folder], p)
	}
	var list []*Folder
	for _, key := range slices.Sorted(maps.Keys(stored)) {
		list = append(list, a.build(key, func(key string) []*bucket.Point { return stored[key] }))
	}
	sortFolders(list)
	return list, nil
}

func (a *Bucket) folder(key string) *Folder { return a.build(key, a.b.Folder) }

// build describes a folder. stored returns the points of any folder.
func (a *Bucket) build(key string, stored func(key string) []*bucket.Point) *Folder {
	f := a.buildOwn(key, stored(key))
	seen := map[string]bool{"": true}
	for todo := slices.Clone(f.heads); len(todo) > 0; todo = todo[1:] {
		if origin := todo[0].Head.Parent; !seen[origin] {
			seen[origin] = true
			parent := a.buildOwn(ParentKey(origin), stored(ParentKey(origin)))
			f.parents, todo = append(f.parents, parent.heads...), append(todo, parent.heads...)
		}
	}
	f.sortOut()
	return f
}

func (a *Bucket) buildOwn(key string, points []*bucket.Point) *Folder {
	f := &Folder{Key: key, Name: key, keyIs: func(other string) bool { return other == key || a.b.FolderID(other) == key }}
	for _, p := range points {
		switch url := a.b.URL(p.Key); {
		case p.Unfinished:
			f.Name, f.waiting = p.Name, true
		case p.Missing():
			f.lost = append(f.lost, loss{taken: p.Taken(), err: fmt.Errorf("%s: %w", url, ErrMissing)})
		case p.Head == nil:
			f.lost = append(f.lost, loss{taken: p.Taken(), err: fmt.Errorf("%s: %w", url, p.Err)})
		default:
			f.heads = append(f.heads, &Point{Head: p.Head, Bytes: p.Written, File: url, verified: true, damage: p.Err})
		}
	}
	if a.tryDamaged {
		f.forgetDamage()
	}
	slices.SortStableFunc(f.heads, func(a, b *Point) int { return order(a.Head, b.Head) })
	if h := f.latest(); h != nil {
		f.Name, f.waiting = h.Disk, false
	}
	return f
}

// stored returns the bucket's form of a point, or nil if it has been removed.
func (a *Bucket) stored(p *Point) *bucket.Point {
	return a.b.Point(strings.TrimPrefix(p.File, a.b.URL("")))
}

func (a *Bucket) Points(_ context.Context, key string) ([]*Point, error) {
	return a.folder(key).Points, nil
}

// Broken says what is wrong with the backups of a folder that cannot be restored.
func (a *Bucket) Broken(key string) ([]error, error) { return a.folder(key).Broken(), nil }

// Bases are the backups that can be restored. It first examines those that are in doubt.
func (a *Bucket) Bases(ctx context.Context, v *Subject, _ Report) ([]*Point, error) {
	for _, key := range a.withParents(v.Key) {
		if err := a.b.Examine(ctx, key); err != nil {
			return nil, err
		}
	}
	return a.Points(ctx, v.Key)
}

// withParents returns the keys of a folder and of its parents.
func (a *Bucket) withParents(key string) []string {
	keys := []string{key}
	for _, p := range a.folder(key).parents {
		keys = append(keys, ParentKey(p.Head.Origin))
	}
	return keys
}

func (a *Bucket) Pin(v *Subject, points []*Point, keep []bool) { v.pinOtherClusters(points, keep) }

// Locate gives each VDI its folder. It also frees what interrupted runs left.
func (a *Bucket) Locate(ctx context.Context, vdis []*Subject, warn func(string)) error {
	if err := a.b.Sweep(ctx); err != nil {
		warn(fmt.Sprintf("could not delete unused data: %v", err))
	}
	if err := a.b.UpdateMarks(ctx); err != nil {
		warn(fmt.Sprintf("could not record which backups the archive has: %v", err))
	}
	folders, _ := a.Folders()
	sequence, owned := lastSequence(folders), match(folders, vdis)
	for _, v := range vdis {
		v.Sequence = sequence
		if f := owned[v]; f != nil {
			v.Key = f.Key
		} else if v.Key, v.Err = a.newFolder(ctx, v.Name); v.Err == nil && v.Key != v.Name {
			warn(fmt.Sprintf("the folder %s/ holds the backups of another VDI, which are kept; those of %s go to %s/", v.Name, v.Name, v.Key))
		}
		for _, f := range folders {
			if len(f.heads) == 0 && v.Err == nil && f.keyIs(v.Key) { // later commands know it by this key
				f.Key = v.Key
			}
		}
	}
	warnOfMissing(a, folders, warn)
	return a.WarnOfOrphans(ctx, warn)
}

// newFolder announces the folder for a VDI's first backup, or finds the one of an earlier run.
func (a *Bucket) newFolder(ctx context.Context, name string) (string, error) {
	for n := 1; ; n++ {
		switch f := a.folder(numbered(name, n)); {
		case f.waiting && f.Name == name:
			return f.Key, nil
		case !f.waiting && len(f.heads)+len(f.lost) == 0:
			return f.Key, a.b.Announce(ctx, f.Key, name)
		}
	}
}

// Put uploads what changed. The server verifies each upload's checksum, so nothing is read back.
func (a *Bucket) Put(ctx context.Context, key string, src *backup.Source, report Report) (*Point, error) {
	p, err := a.b.Put(ctx, key, src, func(done, size uint64) { report("backing up", done, size) })
	if err != nil {
		return nil, err
	}
	return &Point{Head: src.Head, Bytes: p.Written, File: a.b.URL(p.Key), verified: true}, nil
}

// Thin deletes points, and then the packs that no point needs. Locked points stay.
func (a *Bucket) Thin(ctx context.Context, _ string, points []*Point, keep []bool) (left int, err error) {
	left = len(points)
	for i, p := range points {
		stored := a.stored(p)
		if keep[i] || stored == nil {
			continue
		}
		if err := a.remove(ctx, stored); err == nil {
			left--
		} else if !errors.Is(err, bucket.ErrLocked) && !errors.Is(err, ErrHeld) {
			return left, err
		}
	}
	return left, a.b.Sweep(ctx)
}

// remove deletes a point, but stores it again if a hold has appeared since the caller looked for
// one. A reader looks for its point after it has placed its hold, so one of the two sees the other.
func (a *Bucket) remove(ctx context.Context, p *bucket.Point) error {
	if err := a.b.Remove(ctx, p); err != nil || a.IgnoreHolds || p.Err != nil || p.Unfinished {
		return err
	}
	known, _ := a.NoteNames(ctx)
	if err := relistHolds(ctx, a, holdOn(p.Head.Origin)); err != nil {
		return errors.Join(err, a.b.Reinstate(ctx, p))
	}
	notes, _ := a.NoteNames(ctx)
	notes = slices.DeleteFunc(notes, func(name string) bool { return slices.Contains(known, name) })
	if hasHold(notes, p.Head.Origin) {
		return cmp.Or(a.b.Reinstate(ctx, p), heldError(a.Cluster, notes, p.Folder, p.Taken(), p.Head.Origin))
	}
	return nil
}

func (a *Bucket) Stream(ctx context.Context, w io.Writer, _ *Folder, p *Point) error {
	return a.reading(ctx, p, func(stored *bucket.Point) error { return a.b.Stream(ctx, w, stored) })
}

func (a *Bucket) Layers(ctx context.Context, _ *Folder, p *Point) ([]backup.Layer, func(), error) {
	var l backup.Layer
	err := a.reading(ctx, p, func(stored *bucket.Point) (err error) {
		l, err = a.b.Layer(ctx, stored)
		return err
	})
	return []backup.Layer{l}, func() {}, err
}

// reading calls read. If a run has removed the point meanwhile, it reloads the archive and returns
// errChanged, so that the caller looks for it again.
func (a *Bucket) reading(ctx context.Context, p *Point, read func(*bucket.Point) error) error {
	err := errChanged
	if stored := a.stored(p); stored != nil {
		if err = a.b.Confirm(ctx, stored); err == nil {
			err = read(stored)
		}
	}
	if errors.Is(err, bucket.ErrRemoved) {
		if err = a.b.Reload(ctx); err == nil {
			err = errChanged
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", p.File, err)
	}
	return nil
}

// Check downloads each pack that the folder's backups need once.
func (a *Bucket) Check(ctx context.Context, key string, part Part, each func(*Point)) (broken []error, err error) {
	f := a.folder(key)
	for _, p := range f.heads {
		each(p)
	}
	report := func(done, total uint64) {
		if a.Progress != nil {
			a.Progress("verifying "+f.Name, done, total)
		}
	}
	if part.Of > 1 {
		err = a.b.CheckPacks(ctx, a.b.Folder(key), part.has, report)
	} else {
		err = a.b.Check(ctx, a.b.Folder(key), report)
	}
	return a.folder(key).Broken(), err
}

func (a *Bucket) marked(_ *Subject, p *Point) bool {
	stored := a.stored(p)
	return stored != nil && stored.Kept()
}

func (a *Bucket) mark(ctx context.Context, v *Subject, p *Point) (string, error) {
	command := backup.Suggest("backup restore", []string{a.b.String(), v.Key + "/", lostName(v)}, append(slices.Clone(a.Options), "--at", stamp(p.Head.Taken))...)
	return command, a.b.Keep(ctx, a.stored(p))
}

// delete removes backups of a folder, whether or not they can be restored, and frees their space.
// It calls selected for each. It returns how many it deleted, and how many are locked.
// Of a parent that readable backups build on, it deletes only damaged copies beside a good one.
func (a *Bucket) delete(ctx context.Context, key string, selected selector) (deleted, locked int, err error) {
	if !a.IgnoreHolds {
		if err := a.checkUnheld(ctx, key, selected); err != nil {
			return 0, 0, err
		}
	}
	points := a.b.Folder(key)
	good := func(p *bucket.Point) bool { return p.Err == nil && !p.Unfinished }
	hasGood := slices.ContainsFunc(points, good)
	points = slices.DeleteFunc(points, func(p *bucket.Point) bool { return !selected(p.Head, p.Taken(), errors.Is(p.Err, backup.ErrDamaged)) })
	if users := a.usersOf(key); len(users) > 0 {
		if points = slices.DeleteFunc(points, good); !hasGood || len(points) == 0 {
			return 0, 0, neededParent(users)
		}
	}
	noteDeletion(ctx, a, a.folder(key), selected)
	for _, p := range points {
		switch err := a.remove(ctx, p); {
		case errors.Is(err, bucket.ErrLocked):
			locked++
		case err != nil:
			return deleted, locked, err
		default:
			deleted++
		}
	}
	return deleted, locked, a.b.Sweep(ctx)
}

// usersOf returns the folders with a readable backup whose parent is in the folder key.
func (a *Bucket) usersOf(key string) (folders []string) {
	for _, p := range a.b.Points() {
		if p.Err == nil && !p.Unfinished && p.Head.Parent != "" && ParentKey(p.Head.Parent) == key {
			folders = append(folders, p.Folder)
		}
	}
	slices.Sort(folders)
	return slices.Compact(folders)
}

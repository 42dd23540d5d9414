package archive

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A Dir knows which backups it should have (B9). Each has an empty mark, which is written after
// the backup and deleted before it:
//
//	DIR/.expected/FOLDER/TIME-DIGEST        the digest is that of its origin
//
// A mark counts for its backup in whichever folder and file that is, since people may rename both.
// Parents have no marks: their loss shows in the backups that name them.
const expectedFolder = ".expected"

// ErrMissing says that a backup is gone, although no command has deleted it.
var ErrMissing error = &kindError{errors.New("this backup is missing, and no command has deleted it"), backup.ErrDamaged}

func markName(h *backup.Head) string { return stamp(h.Taken) + "-" + digest(h.Origin) }

// markTime reports false for a file that is no mark.
func markTime(name string) (time.Time, bool) {
	taken, err := time.Parse(Stamp+"-", name[:max(0, len(name)-digestDigits)])
	return taken, err == nil
}

// marksOf is the directory with the marks of the folder at a path.
func marksOf(folder string) string {
	return filepath.Join(filepath.Dir(folder), expectedFolder, filepath.Base(folder))
}

func markFile(folder string, h *backup.Head) string {
	return filepath.Join(marksOf(folder), markName(h))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// expect marks a backup that is durable. The mark need not be: the next run would add it again.
func expect(folder string, h *backup.Head) error {
	if isParentKey(filepath.Base(folder)) || exists(markFile(folder, h)) {
		return nil
	}
	return cmp.Or(os.MkdirAll(marksOf(folder), 0o700), os.WriteFile(markFile(folder, h), nil, 0o600))
}

// unexpect records the deletion of a backup, by deleting its mark durably.
func unexpect(mark string) error {
	if !exists(mark) {
		return nil
	}
	err := cmp.Or(removeIfThere(mark), durable.SyncDir(filepath.Dir(mark)))
	removeIfThere(filepath.Dir(mark)) // succeeds after the last one
	return err
}

// readMarks returns the names of all marks by the keys of their folders. Marks that cannot be
// listed keep no reader from the backups; the error is for those who delete.
func (d *Dir) readMarks() (marks map[string][]string, failed error) {
	list := func(dir string) []fs.DirEntry {
		entries, err := os.ReadDir(dir)
		if !errors.Is(err, fs.ErrNotExist) {
			failed = cmp.Or(failed, err)
		}
		return entries
	}
	marks = map[string][]string{}
	for _, folder := range list(filepath.Join(d.path, expectedFolder)) {
		if !folder.IsDir() {
			continue
		}
		key := keyOf(folder.Name())
		for _, e := range list(marksOf(d.folder(key))) {
			if _, ok := markTime(e.Name()); ok {
				marks[key] = append(marks[key], e.Name())
			}
		}
	}
	return marks, failed
}

// strayMarks returns the marks whose folder lacks their backup. That is either missing, or the
// mark is outdated. marks must have been read before the folders.
func (d *Dir) strayMarks(marks map[string][]string, folders []*Folder) (missing map[string][]loss, outdated []string) {
	missing = map[string][]loss{}
	byKey, anywhere := map[string]*Folder{}, map[string]*Folder{}
	for _, f := range called(folders, "") {
		byKey[f.Key] = f
		for _, p := range f.heads {
			anywhere[markName(p.Head)] = f
		}
	}
	for key, names := range marks {
		f := byKey[key]
		if f == nil { // it may be behind a symbolic link
			f, _ = d.readOwn(key)
		}
		// Releases up to 0.7 know no marks. If one has made a backup since the marks were last
		// brought up to date, its rule has deleted the earlier ones that are gone.
		here, thinned, home := map[string]bool{}, time.Time{}, f
		if i := slices.IndexFunc(names, func(name string) bool { return anywhere[name] != nil }); i >= 0 && len(f.heads) == 0 {
			home = anywhere[names[i]] // it has also renamed the folder
		}
		for _, p := range home.heads {
			h := p.Head
			if here[markName(h)] = home == f; h.Catalog == "" && h.Taken.After(thinned) && !slices.Contains(names, markName(h)) {
				thinned = h.Taken
			}
		}
		for _, name := range names {
			taken, _ := markTime(name)
			mark := filepath.Join(marksOf(d.folder(key)), name)
			unreadable := func(l loss) bool { return l.point == nil && l.file != "" && l.taken.Equal(taken) }
			switch {
			case here[name] || slices.ContainsFunc(f.lost, unreadable) || !exists(mark): // a run has just deleted it
			case anywhere[name] != nil || !taken.After(thinned):
				outdated = append(outdated, mark)
			default:
				file := filepath.Join(d.folder(key), stamp(taken)+fileSuffix)
				missing[key] = append(missing[key], loss{taken: taken, err: fmt.Errorf("%s: %w", file, ErrMissing)})
			}
		}
	}
	return missing, outdated
}

// addMissing enters missing backups in their folders, and adds the folders that have no others.
func (d *Dir) addMissing(folders []*Folder, missing map[string][]loss) []*Folder {
	for key, lost := range missing {
		i := slices.IndexFunc(folders, func(f *Folder) bool { return f.Key == key })
		if i < 0 {
			f, _ := d.readOwn(key)
			f.removed = !exists(d.folder(key))
			i, folders = len(folders), append(folders, f)
		}
		folders[i].lost = append(folders[i].lost, lost...)
	}
	return folders
}

// missingFrom returns the missing backups of a folder that read has returned. It reads the other
// folders only if this one lacks something.
func (d *Dir) missingFrom(f *Folder) (lost []loss, err error) {
	entries, _ := os.ReadDir(marksOf(d.folder(f.Key)))
	here := map[string]bool{}
	for _, p := range f.heads {
		here[markName(p.Head)] = true
	}
	if !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !here[e.Name()] }) {
		return nil, nil
	}
	all, err := d.Folders()
	for _, g := range all {
		if g.Key == f.Key {
			lost = slices.DeleteFunc(g.lost, func(l loss) bool { return !errors.Is(l.err, ErrMissing) })
		}
	}
	return lost, err
}

// updateMarks catches up with renamed folders, interrupted runs and earlier releases.
func (d *Dir) updateMarks(folders []*Folder) error {
	marks, err := d.readMarks()
	_, outdated := d.strayMarks(marks, folders)
	for _, mark := range outdated { // first, because the new marks end the evidence for them
		err = cmp.Or(err, unexpect(mark))
	}
	for _, f := range folders {
		for _, p := range f.heads {
			if err == nil && !misplaced(p) {
				err = expect(d.folder(f.Key), p.Head)
			}
		}
	}
	return err
}

// misplaced reports whether a file has the name of another backup, which may be put back over it.
func misplaced(p *Point) bool {
	name := filepath.Base(p.File)
	named, err := time.Parse(Stamp, name[:min(len(name), len(Stamp))])
	return err == nil && stamp(named) != stamp(p.Head.Taken)
}

// isRemoved reports whether a folder is gone and may be put back, so that its key must stay free.
func (d *Dir) isRemoved(key string) bool {
	marks, _ := os.ReadDir(marksOf(d.folder(key)))
	return len(marks) > 0 && !exists(d.folder(key))
}

// marksAt returns the marks of a folder's backups of one second.
func (d *Dir) marksAt(key string, taken time.Time) []string {
	marks, _ := filepath.Glob(escape(marksOf(d.folder(key))) + "/" + stamp(taken) + "-*")
	return marks
}

// pinBasesOfLost keeps the files on which damaged or missing ones build, so that a good copy can
// still be put back. A file without a head continues the one before it.
func (d *Dir) pinBasesOfLost(key string, points []*Point, keep []bool) {
	f, err := d.read(key)
	missing, failed := d.missingFrom(f)
	for i, p := range points {
		buildsOn := func(l loss) bool {
			if l.point != nil {
				return l.point.Head.Continues(p.Head)
			}
			return !p.Head.Taken.Truncate(time.Second).After(l.taken) && (i == len(points)-1 || !points[i+1].Head.Taken.Before(l.taken))
		}
		keep[i] = keep[i] || err != nil || failed != nil || slices.ContainsFunc(f.lost, buildsOn) || slices.ContainsFunc(missing, buildsOn)
	}
}

// keyOf reverses Dir.folder for the name of a directory.
func keyOf(name string) string { return strings.NewReplacer("%2E", ".", "%25", "%").Replace(name) }

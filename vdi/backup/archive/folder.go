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
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// waitingFile holds the name of a VDI whose first backup has not succeeded yet.
const waitingFile = ".waiting"

// Folder holds the backups of one VDI.
type Folder struct {
	Key    string   // see Dir.Disks
	Name   string   // of the VDI at its latest backup
	Points []*Point // that can be restored, oldest first

	heads   []*Point // all files whose head can be read, oldest first
	lost    []loss
	parents []*Point // in a Dir: the files of other folders that these build on
	waiting bool     // Name is that of waitingFile
	removed bool     // its directory is gone, and only its marks remain
	partial bool     // the list of folders that it came in may lack some (Dir.scan)

	keyIs func(key string) bool // reports whether a run knows it by this key; nil in a Cluster
}

// namesakesMax bounds the numbers of folders that mayHold tries.
const namesakesMax = 1000

// mayHold reports whether a folder in which no backup can be read may be that of a VDI. Its key is
// the only clue. Without it, the backups of an earlier namesake would pass for the newest.
func (f *Folder) mayHold(name string) bool {
	if len(f.heads) > 0 || len(f.lost) == 0 || f.waiting {
		return false
	}
	for n := 1; n <= namesakesMax; n++ {
		if f.keyIs(numbered(name, n)) {
			return true
		}
	}
	return false
}

// forgetDamage has damaged backups count as good, except where the snapshot was backed up again.
func (f *Folder) forgetDamage() {
	good := slices.DeleteFunc(slices.Clone(f.heads), func(p *Point) bool { return p.damage != nil })
	for _, p := range f.heads {
		if !has(good, p.Head.Origin) {
			p.damage = nil
		}
	}
}

// loss is a backup that cannot be restored.
type loss struct {
	point *Point    // nil: its head cannot be read
	taken time.Time // from the head, or else from the file's name
	err   error
	file  string // in a Dir, if point is nil; "": it is missing
}

// Broken says what is wrong with the files that cannot be restored.
func (f *Folder) Broken() (list []error) {
	for _, l := range f.lost {
		list = append(list, l.err)
	}
	return list
}

// latest is the head of the last backup that was made, or nil.
func (f *Folder) latest() *backup.Head {
	if len(f.heads) == 0 {
		return nil
	}
	return f.heads[len(f.heads)-1].Head
}

// cluster is the one that made the last backup, or "".
func (f *Folder) cluster() string {
	if h := f.latest(); h != nil {
		return backup.ClusterOf(h.Origin)
	}
	return ""
}

// order compares two backups by when they were made. Clocks decide only between backups without a
// sequence number from different clusters.
func order(a, b *backup.Head) int {
	clusterA, genA := splitOrigin(a.Origin)
	clusterB, genB := splitOrigin(b.Origin)
	if clusterA == clusterB && (a.Sequence == 0 || b.Sequence == 0) {
		return cmp.Or(cmp.Compare(genA, genB), cmp.Compare(a.Sequence, b.Sequence))
	}
	return cmp.Or(cmp.Compare(a.Sequence, b.Sequence), a.Taken.Compare(b.Taken))
}

// Folders returns all folders by their VDIs' names. Of namesakes the latest comes last.
func (d *Dir) Folders() ([]*Folder, error) {
	marks, unlisted := d.readMarks()
	for again := d.lock == nil; ; again = false {
		list, err := d.readFolders()
		if err != nil {
			return nil, err
		}
		missing, _ := d.strayMarks(marks, list)
		if len(missing) > 0 && again { // a run may have renamed a file or a folder meanwhile
			continue
		}
		list = d.addMissing(list, missing)
		for _, f := range list {
			f.partial = f.partial || unlisted != nil
		}
		sortFolders(list)
		return list, nil
	}
}

func (d *Dir) readFolders() ([]*Folder, error) {
	keys, skipped, err := d.scan()
	if err != nil {
		return nil, err
	}
	var list []*Folder
	for _, key := range keys {
		f, err := d.read(key)
		if err != nil {
			return nil, err
		}
		f.partial = skipped
		list = append(list, f)
	}
	return list, nil
}

func sortFolders(list []*Folder) {
	slices.SortStableFunc(list, func(a, b *Folder) int {
		if a.Name != b.Name || a.latest() == nil || b.latest() == nil {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(len(b.heads), len(a.heads)))
		}
		return order(a.latest(), b.latest())
	})
}

// Find is the function Find for a directory.
func (d *Dir) Find(name string) ([]*Folder, error) { return Find(d, name) }

func called(all []*Folder, name string) []*Folder {
	return slices.DeleteFunc(slices.Clone(all), func(f *Folder) bool {
		return f.isParent() || name != "" && f.Name != name && f.Key+"/" != name && !f.mayHold(name)
	})
}

func formerly(all []*Folder, name string) []*Folder {
	return slices.DeleteFunc(slices.Clone(all), func(f *Folder) bool {
		return f.isParent() || !slices.ContainsFunc(f.heads, func(p *Point) bool { return p.Head.Disk == name })
	})
}

// Current omits the folders of deleted or renamed VDIs whose name a later VDI of the same cluster
// has. folders are in the order of Folders.
func Current(folders []*Folder) (list []*Folder) {
	for i, f := range folders {
		namesake := func(g *Folder) bool { return g.Name == f.Name && g.cluster() == f.cluster() && !g.isParent() }
		if !f.isParent() && !slices.ContainsFunc(folders[i+1:], namesake) {
			list = append(list, f)
		}
	}
	return list
}

// read reads the heads of a folder's files, and those of their parents. The Folder is never nil.
func (d *Dir) read(key string) (*Folder, error) {
	f, err := d.readOwn(key)
	seen := map[string]bool{"": true}
	for todo := slices.Clone(f.heads); len(todo) > 0 && err == nil; todo = todo[1:] {
		if origin := todo[0].Head.Parent; !seen[origin] {
			seen[origin] = true
			var parent *Folder
			parent, err = d.readOwn(ParentKey(origin))
			f.parents, todo = append(f.parents, parent.heads...), append(todo, parent.heads...)
		}
	}
	f.sortOut()
	f.hideTwins()
	return f, err
}

// readFiles reads the heads of a folder's files. If one is gone, a run may have merged it into a
// file that the listing lacks, so it lists them again. SMB lists a deleted file for as long as a
// reader has it open.
func (d *Dir) readFiles(key string) (heads []*Point, lost []loss, err error) {
	gone := map[string]bool{}
	for again := true; again; {
		heads, lost, again = nil, nil, false
		entries, err := os.ReadDir(d.folder(key))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		for _, e := range entries {
			if !strings.HasSuffix(e.Name(), fileSuffix) || strings.HasPrefix(e.Name(), "._") { // of macOS
				continue
			}
			switch p, err := readPoint(filepath.Join(d.folder(key), e.Name())); {
			case errors.Is(err, fs.ErrNotExist) && !gone[e.Name()]:
				gone[e.Name()], again = true, true
			case errors.Is(err, fs.ErrNotExist) && e.Type().IsRegular():
			case err != nil:
				taken, _ := time.Parse(Stamp, e.Name()[:min(len(e.Name()), len(Stamp))])
				lost = append(lost, loss{taken: taken, err: err, file: filepath.Join(d.folder(key), e.Name())})
			default:
				heads = append(heads, p)
			}
		}
	}
	return heads, lost, nil
}

func (d *Dir) readOwn(key string) (f *Folder, err error) {
	f = &Folder{Key: key, Name: key, keyIs: func(other string) bool { return other == key }}
	if f.heads, f.lost, err = d.readFiles(key); err != nil {
		return f, err
	}
	if d.tryDamaged {
		f.forgetDamage()
	}
	slices.SortStableFunc(f.heads, func(a, b *Point) int { return order(a.Head, b.Head) })
	if h := f.latest(); h != nil {
		f.Name = h.Disk
	} else if name, _ := os.ReadFile(filepath.Join(d.folder(key), waitingFile)); len(name) > 0 {
		f.Name, f.waiting = string(name), true
	}
	return f, nil
}

// sortOut divides the files into those that can be restored and the others.
func (f *Folder) sortOut() {
	f.Points, f.lost = nil, slices.DeleteFunc(f.lost, func(l loss) bool { return l.point != nil })
	type link struct{ origin, parent string } // see backup.Head.Continues
	good, origins, links := map[*Point]bool{}, map[string]bool{"": true}, map[link]bool{}
	for more := true; more; {
		more = false
		for _, p := range slices.Concat(f.parents, f.heads) {
			h := p.Head
			if !good[p] && p.damage == nil && (h.First() && origins[h.Base] || links[link{h.Base, h.Parent}]) {
				good[p], origins[h.Origin], links[link{h.Origin, h.Parent}], more = true, true, true, true
			}
		}
	}
	for _, p := range f.heads {
		switch {
		case good[p]:
			f.Points = append(f.Points, p)
		case p.damage != nil:
			f.lost = append(f.lost, loss{point: p, taken: p.Head.Taken, err: fmt.Errorf("%s: %w", p.File, p.damage)})
		default:
			err := fmt.Errorf("%s cannot be restored: a backup that it builds on is gone or damaged", p.File)
			f.lost = append(f.lost, loss{point: p, taken: p.Head.Taken, err: &kindError{err, backup.ErrDamaged}})
		}
	}
}

func readPoint(file string) (*Point, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	h, err := backup.ReadHead(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Sys().(*syscall.Stat_t).Nlink == 0 && OnSMB(filepath.Dir(file)) { // deleted, but open on this host
		return nil, fmt.Errorf("%s: %w", file, fs.ErrNotExist)
	}
	p := &Point{Head: h, Bytes: info.Size(), File: file}
	p.verified, p.damage = readVerdict(file, info)
	return p, nil
}

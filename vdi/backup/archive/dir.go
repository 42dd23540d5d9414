package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

const (
	idFile     = "sheep-backup.json"
	dirFormat  = 1
	fileSuffix = ".backup"
	partSuffix = ".part" // of a file that is not whole
)

// Dir is a directory of backups.
type Dir struct {
	HoldOptions

	path  string
	id    identity
	lock  *os.File      // nil: it is only read
	lease *bucket.Lease // nil: flock suffices

	tryDamaged bool
}

// identity is what idFile holds.
type identity struct {
	Format int    `json:"format"`
	ID     string `json:"id"`
}

var (
	// ErrBusy says that something else writes the archive.
	ErrBusy = bucket.ErrBusy
	// ErrFull says that a directory's file system, or a bucket, is full.
	ErrFull = bucket.ErrFull
	// errNoArchive says that a directory has no backups.
	errNoArchive = fmt.Errorf("it holds no backups of `sheep backup run`: %w", fs.ErrNotExist)
)

// Read opens a directory to look at its backups and to restore them, also while a run goes on.
func Read(path string) (*Dir, error) {
	d := &Dir{path: path}
	disks, err := d.Disks()
	if marks, _ := d.readMarks(); err == nil && len(disks)+len(marks) == 0 {
		err = fmt.Errorf("%s: %w", path, errNoArchive)
	}
	return d, err
}

func (id *identity) parse(path string, b []byte) error {
	err := json.Unmarshal(b, id)
	switch {
	case err != nil || !bucket.ValidID(id.ID) || id.Format < 1:
		return fmt.Errorf("%s is damaged: restore it from a copy, or delete it; that loses no backup, but runs then "+
			"take new snapshots and no longer delete the earlier backup-… snapshots", filepath.Join(path, idFile))
	case id.Format > dirFormat:
		return fmt.Errorf("%s: %w", path, backup.ErrNewer)
	}
	return nil
}

// checkIdentity returns the damage to an archive's idFile, which readers can often do without.
func checkIdentity(a Notes) error {
	switch a := a.(type) {
	case *Bucket:
		return a.b.ConfigDamage()
	case *Dir:
		name := filepath.Join(a.path, idFile)
		switch text, err := os.ReadFile(name); {
		case errors.Is(err, fs.ErrPermission): // on SMB, a run's lock bars readers
		case !errors.Is(err, fs.ErrNotExist):
			return new(identity).parse(a.path, text)
		default:
			if _, err := os.Stat(filepath.Join(a.path, notesFolder)); err == nil { // or else it is a copy of some folders
				return fmt.Errorf("%s is missing: put back a copy, or let the next run replace it", name)
			}
		}
	}
	return nil
}

// Write opens a directory to add backups. The directory exists: else a disk that is not mounted
// would pass for an empty archive. On a share it may have to wait for a run that was killed, and
// warns then.
func Write(ctx context.Context, path string, warn func(string)) (*Dir, error) {
	if _, err := os.Stat(path); err != nil {
		return nil, err
	}
	name := filepath.Join(path, idFile)
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	d := &Dir{path: path, lock: f}
	if err = d.exclude(ctx, warn); err == nil {
		err = d.identify()
	}
	if err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// identify reads the directory's identity, or gives a new directory one.
func (d *Dir) identify() error {
	b, err := io.ReadAll(d.lock) // on SMB, the lock bars every other descriptor
	if damage(err) {
		return d.id.parse(d.path, nil)
	}
	if err != nil || len(b) > 0 {
		return cmp.Or(err, d.id.parse(d.path, b))
	}
	// `rm -r DIR/*` leaves the marks of the previous archive, which would keep its folders' names.
	if folders, skipped, err := d.scan(); err == nil && len(folders) == 0 && !skipped {
		os.RemoveAll(filepath.Join(d.path, expectedFolder))
	}
	id := make([]byte, 3)
	rand.Read(id)
	d.id = identity{dirFormat, hex.EncodeToString(id)}
	if b, err = json.Marshal(d.id); err == nil {
		_, err = d.lock.Write(append(b, '\n'))
	}
	if err == nil {
		err = d.lock.Sync()
	}
	if err != nil {
		d.lock.Truncate(0)
		return fullDisk(d.path, err)
	}
	return durable.SyncDir(d.path)
}

func (d *Dir) ID() string { return d.id.ID }

func (d *Dir) TryDamaged() { d.tryDamaged = true }

// folder is the path of the folder with this key. A key may be ".." or begin with a dot.
func (d *Dir) folder(disk string) string {
	name := strings.ReplaceAll(disk, "%", "%25")
	if rest, ok := strings.CutPrefix(name, "."); ok {
		name = "%2E" + rest
	}
	return filepath.Join(d.path, name)
}

// Disks are the keys of the folders that have backups, or wait for their first. A key is its VDI's
// name, unless another folder had that already.
func (d *Dir) Disks() (list []string, err error) {
	list, _, err = d.scan()
	return list, err
}

// scan is Disks. It also reports whether it skipped something that may hold backups: a symbolic
// link, or a directory that it could not list.
func (d *Dir) scan() (list []string, skipped bool, err error) {
	entries, err := os.ReadDir(d.path)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") || e.Name() == "lost+found" {
			continue
		}
		if !e.IsDir() {
			skipped = skipped || e.Type()&fs.ModeSymlink != 0
			continue
		}
		key := keyOf(e.Name())
		inside, err := os.ReadDir(d.folder(key))
		if errors.Is(err, unix.EIO) {
			return nil, false, err
		}
		skipped = skipped || err != nil
		if slices.ContainsFunc(inside, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), fileSuffix) || e.Name() == waitingFile }) {
			list = append(list, key)
		}
	}
	return list, skipped, err
}

// escape has a path mean itself in a pattern.
func escape(path string) string {
	return strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace(path)
}

// Points are the backups that can be restored. Others are there, too, if a file that they build on
// is damaged or gone: Broken has them.
func (d *Dir) Points(_ context.Context, disk string) ([]*Point, error) {
	f, err := d.read(disk)
	return f.Points, err
}

// Broken says what is wrong with files of a disk that can't be restored.
func (d *Dir) Broken(disk string) (list []error, err error) {
	f, err := d.read(disk)
	return f.Broken(), err
}

// chain is a point with all that it builds on in its folder, oldest first; nil: something is
// missing.
func chain(points []*Point, p *Point) (list []*Point) {
	for p != nil && len(list) < len(points) {
		list = append(list, p)
		if p.Head.First() {
			slices.Reverse(list)
			return list
		}
		p = base(points, p)
	}
	return nil
}

// base is the point that another one continues; nil: it is not there.
func base(points []*Point, p *Point) *Point {
	if i := slices.IndexFunc(points, func(b *Point) bool { return p.Head.Continues(b.Head) }); i >= 0 {
		return points[i]
	}
	return nil
}

func noRoom(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// fullDisk names the directory whose file system has no room.
func fullDisk(path string, err error) error {
	if noRoom(err) {
		return fmt.Errorf("%s %w", path, ErrFull)
	}
	return err
}

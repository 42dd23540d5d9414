package offline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Dir is a data directory of a stopped node.
type Dir struct {
	Path string
	// FS is where Path is; nil is the operating system's file system.
	FS vfs.FS
	// Log is the raft log of a simulated node, whose FS does not hold it. Set it in one of the
	// node's Dirs.
	Log medium.Medium
}

// View is what a set of directories holds of one cluster. Its methods may be called concurrently.
type View struct {
	drives   []*drive
	maps     []*source // the one in use first, then by falling index
	m        *state.Map
	copies   map[state.GroupID][]replica // the best first
	warnings []string
	mapLags  bool // the cluster went on after the raft log that the map comes from
	layers   func() []Layer
	shards   shardIndex
}

// drive is one directory. Any of its parts may be absent or damaged.
type drive struct {
	Dir
	lock         io.Closer
	store        *objstore.Reader // nil: a gateway's directory, or the store is damaged
	id           objstore.Identity
	incarnations []uint64          // of its node, in which it was in use
	owner        *nodedir.Identity // its node's record, if that node's first directory was given
	cluster      string            // the full identity of its cluster; "": unknown
}

// tableCacheBytes and openFilesMax are for each drive. They are far below a daemon's, because one
// process may read the drives of a whole cluster, mostly in order.
const (
	tableCacheBytes = 16 << 20
	openFilesMax    = 64
)

// Open reads the directories' maps and journals, and locks the directories against daemons until
// Close. A damaged directory is left out, with a warning. The error is objstore.ErrLocked if a
// daemon runs on one. log gets the stores' details; it may be nil.
func Open(ctx context.Context, dirs []Dir, log *slog.Logger) (*View, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	v := &View{}
	if err := v.load(ctx, dirs, log); err != nil {
		v.Close()
		return nil, err
	}
	v.layers = sync.OnceValue(v.findLayers)
	return v, nil
}

func (v *View) load(ctx context.Context, dirs []Dir, log *slog.Logger) error {
	for _, dir := range dirs {
		if err := ctx.Err(); err != nil {
			return err
		}
		d := &drive{Dir: dir}
		v.drives = append(v.drives, d)
		if err := v.openDrive(d, log); err != nil {
			return fmt.Errorf("%s: %w", dir.Path, err)
		}
	}
	if err := v.chooseMap(); err != nil {
		return err
	}
	v.rateCopies()
	return nil
}

func (v *View) openDrive(d *drive, log *slog.Logger) (err error) {
	if d.FS == nil {
		d.FS = vfs.OS{}
	}
	if _, err := d.FS.ReadDir(d.Path); err != nil {
		return unwrapPath(err)
	}
	if d.lock, err = nodedir.LockStopped(d.Path, d.FS); err == nil {
		d.store, err = objstore.OpenReadOnly(objstore.Config{Dir: d.Path, FS: d.FS, Logger: log, TableCacheBytes: tableCacheBytes, OpenFilesMax: openFilesMax})
	}
	switch {
	case errors.Is(err, objstore.ErrLocked):
		return fmt.Errorf("%w: stop the node's daemon first", objstore.ErrLocked)
	case errors.Is(err, fs.ErrPermission):
		return err
	}
	known := v.readRecord(d)
	d.id, _ = objstore.ReadIdentity(objstore.Config{Dir: d.Path, FS: vfs.ReadOnly(d.FS)}) // err says why not
	if err := v.readMaps(d); err != nil {
		return err
	}
	switch {
	case errors.Is(err, objstore.ErrNotStore) && !known && !v.hasMapOf(d):
		return errors.New("it is not a node's data directory: it has neither `identity` nor `epoch/node.json`")
	case errors.Is(err, objstore.ErrNotStore) && d.owner != nil && len(d.owner.Disks) == 0: // a gateway
	case err != nil:
		v.warnf("the data in %s cannot be read: %v", d.Path, err)
	default:
		v.checkStore(d)
	}
	return nil
}

// unwrapPath removes the file's name from an error, for messages that name it already.
func unwrapPath(err error) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err
	}
	return err
}

// readRecord reads node.json, and reports whether the directory has one.
func (v *View) readRecord(d *drive) bool {
	id, err := nodedir.ReadIdentity(d.Path, vfs.ReadOnly(d.FS))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false
	case err != nil:
		v.warnf("the node's identity in %s cannot be read: %v", d.Path, err)
	default:
		d.owner = &id
	}
	return true
}

func (v *View) checkStore(d *drive) {
	var err error
	if d.incarnations, err = nodedir.ReadIncarnations(d.Path, d.FS); err != nil && len(d.store.Groups()) > 0 {
		v.warnf("the copies in %s count as stale, because its age is unknown: %v", d.Path, err)
	}
	if d.store.JournalDamaged() {
		v.warnf("the copies in %s count as stale, because its journal is damaged", d.Path)
	}
}

// findOwners gives each drive its node's record, which is in the node's first directory.
func (v *View) findOwners() {
	for _, first := range v.drives {
		if first.owner == nil {
			continue
		}
		for _, k := range first.owner.Disks {
			for _, d := range v.drives {
				if d.owner == nil && d.id.Disk == k.UUID {
					d.owner = first.owner
				}
			}
		}
	}
}

// failed reports that the drive's node has stopped using it.
func (d *drive) failed() bool {
	if d.owner == nil {
		return false
	}
	for _, k := range d.owner.Disks {
		if k.UUID == d.id.Disk {
			return k.State == nodedir.DiskFailed || k.State == nodedir.DiskMissing
		}
	}
	return false
}

// sameNode reports whether two drives belong to one node.
func (d *drive) sameNode(o *drive) bool {
	return d == o || d.owner != nil && d.owner == o.owner || d.id.Node != "" && d.id.Node == o.id.Node
}

// Close releases the directories. No other call may be under way, on the View or on its Images.
func (v *View) Close() {
	for _, d := range v.drives {
		if d.store != nil {
			d.store.Close()
		}
		if d.lock != nil {
			d.lock.Close()
		}
	}
	v.drives = nil
}

// Map is the cluster map that the View goes by.
func (v *View) Map() *state.Map { return v.m }

// Warnings describe what is damaged or doubtful in the directories, one sentence each.
func (v *View) Warnings() []string { return slices.Clone(v.warnings) }

func (v *View) warnf(format string, args ...any) {
	v.warnings = append(v.warnings, fmt.Sprintf(format, args...))
}

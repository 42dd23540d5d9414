package consensus

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// The names are those of raft.FileSnapshotStore: snapshots/ID/meta.json and snapshots/ID/state.bin.
const (
	snapshotsDir = "snapshots"
	metaName     = "meta.json"
	dataName     = "state.bin"
	unfinished   = ".tmp" // ends the name of a snapshot's directory until it is complete
)

func (d *directory) snapshotPath(id, name string) string {
	return filepath.Join(d.path, snapshotsDir, id, name)
}

func (d *directory) SnapshotIDs() (ids []string, err error) {
	list, err := os.ReadDir(d.file(snapshotsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range list {
		if e.IsDir() && !strings.HasSuffix(e.Name(), unfinished) {
			ids = append(ids, e.Name())
		}
	}
	return ids, err
}

func (d *directory) SnapshotMeta(id string) ([]byte, error) {
	f, err := openUncached(d.snapshotPath(id, metaName))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

func (d *directory) SnapshotData(id string) (io.ReadCloser, error) {
	return openUncached(d.snapshotPath(id, dataName))
}

// openUncached opens a file and drops it from the page cache, so that reads come from the drive.
func openUncached(name string) (io.ReadCloser, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	return f, nil
}

func (d *directory) SealSnapshot(id string) error {
	b, err := d.SnapshotMeta(id)
	if err != nil {
		return err
	}
	if _, err := metafile.Unseal(b); !errors.Is(err, metafile.ErrNoChecksum) {
		return err
	}
	m, err := parseSnapshotMeta(id, b)
	if err != nil {
		return err
	}
	name := d.snapshotPath(id, metaName)
	if err := metafile.Write(vfs.OS{}, name, &m); err != nil {
		return err
	}
	os.Remove(name + metafile.Spare)
	return nil
}

// setSnapshotAside moves it next to the log, where raft does not look.
func (d *directory) SetSnapshotAside(id string) error {
	return os.Rename(d.snapshotPath(id, ""), metafile.AsideName(d.file("snapshot-"+id)))
}

func (d *directory) CreateSnapshot(m raft.SnapshotMeta, t raft.Transport) (raft.SnapshotSink, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	files, err := raft.NewFileSnapshotStoreWithLogger(d.path, snapshotsKept, hclog.NewNullLogger())
	if err != nil {
		return nil, err
	}
	sink, err := files.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, t)
	if err != nil {
		d.sweep()
		return nil, err
	}
	if d.busy == nil {
		d.busy = map[string]bool{}
	}
	d.busy[sink.ID()+unfinished] = true
	return &fileSink{sink, d}, nil
}

// sweep removes unfinished snapshots that are no longer being written. Raft leaves one behind each
// time that it finds no room. d.mu is held, or d is not shared yet.
func (d *directory) sweep() {
	list, _ := os.ReadDir(d.file(snapshotsDir))
	for _, e := range list {
		if !d.busy[e.Name()] && e.IsDir() && strings.HasSuffix(e.Name(), unfinished) {
			os.RemoveAll(d.snapshotPath(e.Name(), ""))
		}
	}
}

type fileSink struct {
	raft.SnapshotSink
	d *directory
}

func (k *fileSink) Close() error {
	err := k.SnapshotSink.Close()
	if err == nil {
		k.d.SealSnapshot(k.ID()) // if this fails, the scrub tries again
	}
	return k.ended(err)
}

func (k *fileSink) Cancel() error { return k.ended(k.SnapshotSink.Cancel()) }

func (k *fileSink) ended(err error) error {
	k.d.mu.Lock()
	defer k.d.mu.Unlock()
	delete(k.d.busy, k.ID()+unfinished)
	k.d.sweep()
	return err
}

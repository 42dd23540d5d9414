package robot

import (
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// drive is a file system of its own, which is mounted at path.
type drive struct {
	path string
	size int64

	fs      atomic.Pointer[simfs.FS]
	mounted atomic.Bool
	failed  atomic.Bool
	trouble atomic.Pointer[world.Trouble] // the last one, which may have passed
	slow    atomic.Bool
	foreign atomic.Int64 // bytes that other programs have taken
	writes  atomic.Int64

	lost bool // it cannot be mounted or repaired
}

func newDrive(seed uint64, path string, size int64) *drive {
	d, fs := &drive{path: path, size: size}, simfs.New(seed)
	fs.Mkdir(path)
	fs.SyncDir("/")
	fs.SetCapacity(size, 0)
	d.fs.Store(fs)
	d.mounted.Store(true)
	return d
}

func (d *drive) works() bool { return d.mounted.Load() && !d.failed.Load() }

// leave has other programs fill the drive until so many bytes are free.
func (d *drive) leave(free int64) {
	d.setForeign(max(0, d.size-d.fs.Load().Used()-free))
}

func (d *drive) setForeign(n int64) {
	d.foreign.Store(n)
	d.fs.Load().SetCapacity(d.size-n, 0)
}

// before is the drive's part in each call. root is the file system of the process that makes it.
func (d *drive) before(root *simfs.FS, op, name string) error {
	if t := d.trouble.Load(); t != nil {
		if err := t.Call(op, name); err != nil {
			return err
		}
	}
	switch {
	case root.Off():
		return simfs.ErrPower
	case d.failed.Load():
		return syscall.EIO
	case op == "write":
		d.writes.Add(1)
	case d.slow.Load() && op == "sync" && strings.Contains(name, "journal"):
		// A mutex may be held during other calls, and then virtual time would stand still.
		time.Sleep(300 * time.Millisecond)
	}
	return nil
}

// mounts is a machine's file tree as one process sees it. The node's own records stay on the root
// file system, so that a node survives the failure of each drive.
type mounts struct {
	root *simfs.FS

	mu     sync.Mutex
	drives map[string]mount // by path
}

type mount struct {
	*drive
	view *simfs.FS
}

func (m *mounts) add(d *drive) {
	view := d.fs.Load()
	view.Before(func(op, name string) error { return d.before(m.root, op, name) })
	m.root.Mkdir(d.path)
	m.root.SyncDir("/")
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drives[d.path] = mount{d, view}
}

func (m *mounts) find(name string) mount {
	top, rest, _ := strings.Cut(strings.TrimPrefix(name, "/"), "/")
	m.mu.Lock()
	defer m.mu.Unlock()
	if at, ok := m.drives["/"+top]; ok && at.mounted.Load() && !strings.HasPrefix(rest, "epoch") && rest != "node.lock" {
		return at
	}
	return mount{view: m.root}
}

func (m *mounts) Open(name string) (vfs.File, error)      { return m.find(name).view.Open(name) }
func (m *mounts) Create(name string) (vfs.File, error)    { return m.find(name).view.Create(name) }
func (m *mounts) CreateTemp(dir string) (vfs.File, error) { return m.find(dir).view.CreateTemp(dir) }
func (m *mounts) Link(f vfs.File, name string) error      { return m.find(name).view.Link(f, name) }
func (m *mounts) Remove(name string) error                { return m.find(name).view.Remove(name) }
func (m *mounts) Rename(old, new string) error            { return m.find(old).view.Rename(old, new) }
func (m *mounts) Exchange(a, b string) error              { return m.find(a).view.Exchange(a, b) }
func (m *mounts) ReadDir(name string) ([]string, error)   { return m.find(name).view.ReadDir(name) }
func (m *mounts) SyncFS(name string) error                { return m.find(name).view.SyncFS(name) }
func (m *mounts) Lock(name string) (io.Closer, error)     { return m.find(name).view.Lock(name) }

func (m *mounts) Mkdir(name string) error {
	at := m.find(name)
	if at.drive != nil && at.path == name {
		return m.root.Mkdir(name)
	}
	return at.view.Mkdir(name)
}

func (m *mounts) SyncDir(name string) error {
	if at := m.find(name); at.drive != nil && at.path == name {
		m.root.SyncDir(name) // for the folder epoch
	}
	return m.find(name).view.SyncDir(name)
}

func (m *mounts) Statfs(name string) (vfs.Stat, error) {
	at := m.find(name)
	st, err := at.view.Statfs(name)
	if at.drive != nil && err == nil {
		st.Total = at.size
	}
	return st, err
}

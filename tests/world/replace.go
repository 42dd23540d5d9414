package world

import (
	"errors"
	"io/fs"
	"path"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// LoseFirstDir cuts the machine's power and empties its first directory, raft's log included. Its
// other drives stay. StartReplacing brings the node back, if it has another drive.
func (m *Machine) LoseFirstDir() {
	m.w.T.Helper()
	m.loseIdentity(func(fsys vfs.FS) error { return removeAllIn(fsys, m.Dirs()[0]) })
}

// DestroyEpochFile cuts the machine's power and overwrites node.json or keys.json, and its spare,
// beyond repair. The store in the first directory stays. Raft's log goes too, since --replace
// cannot move aside a log that is in memory. StartReplacing brings the node back.
func (m *Machine) DestroyEpochFile(name string) {
	m.w.T.Helper()
	m.loseIdentity(func(fsys vfs.FS) error {
		name := path.Join(m.Dirs()[0], "epoch", name)
		for _, name := range []string{name, name + ".new"} {
			f, err := fsys.Open(name)
			if errors.Is(err, fs.ErrNotExist) {
				continue
			} else if err != nil {
				return err
			}
			_, err = f.WriteAt(make([]byte, 64), 0)
			if err := errors.Join(err, f.Datasync(), f.Close()); err != nil {
				return err
			}
		}
		return nil
	})
}

func (m *Machine) loseIdentity(damage func(vfs.FS) error) {
	m.w.T.Helper()
	m.CutPower()
	m.w.hub.forget(m.Host + Port)
	fsys := m.FS().Clone() // which no Disturb reaches
	if err := damage(fsys); err != nil {
		m.w.T.Errorf("damage the first directory of %s: %v", m.Host, err)
	}
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	m.raft = memlog.New()
	m.use(fsys.Clone())
}

func removeAllIn(fsys vfs.FS, dir string) error {
	names, err := fsys.ReadDir(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if _, notDir := fsys.ReadDir(name); notDir == nil {
			err = errors.Join(err, removeAllIn(fsys, name))
		}
		err = errors.Join(err, fsys.Remove(name))
	}
	return err
}

// StartReplacing starts the daemon once with --replace, as an operator does who is sure of it. When
// it has returned nil, later starts need no flag. It may be called again after any failure.
func (m *Machine) StartReplacing() error {
	for _, dir := range m.Dirs() {
		m.FS().Remove(path.Join(dir, "epoch", "replace")) // confirms a second replacement
	}
	setup := m.Setup
	defer func() { m.Setup = setup }()
	m.Setup = func(o *daemon.Options) {
		if setup != nil {
			setup(o)
		}
		o.Node.Replace = true
	}
	return m.TryStart()
}

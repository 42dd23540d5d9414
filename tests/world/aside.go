package world

import (
	"path"
	"testing/fstest"

	"github.com/sheepdog-go/sheepdog/cluster/aside"
)

// RecoverAside does what `sheep vdi recover` does with the blocks that the machine has set aside.
// It returns how many it has replaced.
func (m *Machine) RecoverAside(d *Disk) int {
	files := fstest.MapFS{}
	for name, size := range m.FS().Files() {
		if path.Base(path.Dir(name)) != "aside" {
			continue
		}
		data := make([]byte, size)
		f, err := m.FS().Open(name)
		if err == nil {
			_, err = f.ReadAt(data, 0)
			f.Close()
		}
		if err != nil {
			m.w.T.Fatal(err)
		}
		files[path.Base(name)] = &fstest.MapFile{Data: data}
	}
	now := m.w.Map()
	r := aside.Recovery{Map: now, VDI: now.Working(d.Name()), Disk: d, Files: files}
	if err := r.Run(); err != nil || len(r.Corrupt) > 0 {
		m.w.T.Fatalf("recover the blocks that were set aside: %v, %v", err, r.Corrupt)
	}
	return r.Written
}

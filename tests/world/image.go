package world

import (
	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// Image is a copy of everything that a machine stores, as a hypervisor's snapshot of it is.
type Image struct {
	disk *simfs.FS
	raft *memlog.Memory
}

// Image copies the machine's drives and raft log. Its daemon may be running.
func (m *Machine) Image() Image {
	// The drives first: a node's data is never ahead of its log (R27).
	return Image{m.FS().Clone(), m.Log().Clone()}
}

// Restore cuts the machine's power, and puts an image in place of what it stores.
func (m *Machine) Restore(image Image) {
	m.CutPower()
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	m.raft = image.raft.Clone()
	m.use(image.disk.Clone())
}

// Fork is nil unless the machine's node runs, and another node contradicts its history.
func (m *Machine) Fork() *rescue.Fork {
	if n := m.Node(); n != nil {
		return n.Fork()
	}
	return nil
}

// OfflineImage is TryOffline for an image of a machine, which may be running.
func (w *World) OfflineImage(machines ...*Machine) (*offline.View, error) {
	var copies []*Machine
	for _, m := range machines {
		image := m.Image()
		copies = append(copies, &Machine{w: w, disk: image.disk, raft: image.raft})
	}
	return w.TryOffline(copies...)
}

package world

import "github.com/sheepdog-go/sheepdog/vdi/offline"

// Offline reads the drives of stopped machines, or of all machines, as `sheep disk export` does.
// The test fails if they cannot be opened. Close the view before a daemon starts on them.
func (w *World) Offline(machines ...*Machine) *offline.View {
	w.T.Helper()
	view, err := w.TryOffline(machines...)
	if err != nil {
		w.T.Fatalf("open the drives offline: %v", err)
	}
	return view
}

// TryOffline is Offline for drives that may be refused.
func (w *World) TryOffline(machines ...*Machine) (*offline.View, error) {
	if len(machines) == 0 {
		machines = w.Machines()
	}
	var dirs []offline.Dir
	for _, m := range machines {
		dirs = append(dirs, m.OfflineDirs()...)
	}
	return offline.Open(w.Ctx, dirs, w.log("offline"))
}

// DropSavedMaps leaves a stopped machine its map only in raft's log, as releases before 0.3 did.
func (m *Machine) DropSavedMaps() {
	for _, dir := range m.Dirs() {
		m.FS().Remove(dir + "/epoch/map")
	}
}

// OfflineDirs are the machine's drives for offline.Open. The first has the raft log. A machine
// whose daemon never ran has none.
func (m *Machine) OfflineDirs() (dirs []offline.Dir) {
	for _, path := range m.Dirs() {
		if names, _ := m.FS().ReadDir(path); len(names) > 0 {
			dirs = append(dirs, offline.Dir{Path: path, FS: m.FS()})
		}
	}
	if len(dirs) > 0 {
		dirs[0].Log = m.Log()
	}
	return dirs
}

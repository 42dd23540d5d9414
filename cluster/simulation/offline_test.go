package simulation

import (
	"maps"
	"slices"
	"testing/synctest"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// contents are the registers of VDIs and snapshots, by NAME or NAME:SNAPSHOT.
type contents map[string][]uint64

// harmless are the calls to a file system that change nothing.
var harmless = []string{"open", "read", "size", "readdir", "getxattr", "statfs", "lock", "willread", "forget"}

// export reads every VDI and snapshot without the cluster, as `sheep disk export` does. It reads
// copies of the drives, which are what a kill of all running daemons would leave. Any call that
// would change a file fails the test.
func (w *sim) export() contents {
	synctest.Wait() // the copies are of one instant
	var dirs []offline.Dir
	files := map[*simfs.FS]map[string]int64{}
	for _, m := range w.machines {
		if m.gone {
			continue
		}
		fs := m.FS().Clone()
		files[fs] = fs.Files()
		fs.Before(func(op, name string) error {
			if !slices.Contains(harmless, op) {
				w.t.Errorf("the offline export calls %s on %s of %s", op, name, m.Host)
			}
			return nil
		})
		dirs = append(dirs, offline.Dir{Path: m.Dirs()[0], FS: fs, Log: m.Log()})
		if m.hasSecond() {
			dirs = append(dirs, offline.Dir{Path: secondDisk, FS: fs})
		}
	}
	w.rng.Shuffle(len(dirs), func(i, j int) { dirs[i], dirs[j] = dirs[j], dirs[i] })
	view, err := offline.Open(w.Ctx, dirs, nil)
	if err != nil {
		w.t.Errorf("open the drives offline: %v", err)
		return nil
	}
	got := contents{}
	for export, v := range w.exports() {
		if got[export], err = w.readOffline(view, v, export); err != nil {
			w.t.Errorf("export %s offline: %v", export, err)
		}
	}
	view.Close()
	for fs, before := range files {
		if after := fs.Files(); !maps.Equal(before, after) {
			w.t.Errorf("the offline export changed the files %v to %v", before, after)
		}
	}
	return got
}

// exports are the VDIs and snapshots that exist, each with the volume that has its registers.
func (w *sim) exports() map[string]*volume {
	all := map[string]*volume{}
	for _, v := range w.volumes {
		if !v.isClosed() {
			all[v.name] = v
		}
	}
	for _, s := range w.snapshots {
		all[s.export()] = s.v
	}
	return all
}

func (w *sim) readOffline(view *offline.View, v *volume, export string) ([]uint64, error) {
	name, snap := vdi.SplitName(export)
	image, err := view.Open(w.Ctx, name, snap, offline.Options{Keys: w.keys()})
	if err != nil {
		return nil, err
	}
	return v.all(w, int64(image.Size()), func(op *client.Op) error {
		_, err := image.ReadAt(op.Data, int64(op.Off))
		return err
	})
}

// compareExport requires that the offline export equals what the cluster's clients read.
func (w *sim) compareExport(exported, read contents) {
	for export, want := range read {
		if got := exported[export]; !slices.Equal(got, want) {
			w.t.Errorf("the offline export of %s holds %v, the cluster has %v", export, got, want)
		}
	}
	w.seen.add("offline export compared")
}

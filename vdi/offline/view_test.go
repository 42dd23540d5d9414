package offline_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// TestEachNodeAloneHasEveryFlushedWrite cuts the power right after the last flush, so the writes
// are only in the journals.
func TestEachNodeAloneHasEveryFlushedWrite(t *testing.T) {
	for level := state.OldestLevel; level <= state.NewestLevel; level++ {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			run(t, world.Options{Level: level, Disks: 2}, func(t *testing.T, r *rig) {
				r.create("vm")
				r.create("blank")
				for _, tag := range []string{"a", "b", "c"} {
					r.write("vm")
					r.snapshot("vm", tag)
				}
				r.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "a", New: "clone"}})
				r.want["clone"] = slices.Clone(r.want["vm:a"])
				r.merge("vm", "b")
				r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: "a"}}) // the clone keeps it
				delete(r.want, "vm:a")
				r.write("clone")
				r.Propose(&state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "c"}})
				r.write("vm")
				r.Kill(world.Power)
				for _, m := range r.Machines() {
					m.Disturb(func(op, name string) error {
						if !slices.Contains([]string{"open", "read", "readdir", "size", "statfs", "lock", "willread"}, op) {
							t.Errorf("%s: %s %s", m.Host, op, name)
						}
						return nil
					})
					view := r.Offline(m)
					r.holdsAll(view)
					for _, e := range view.List() {
						if h := view.Health(e.VDI); !h.Complete() || (h.Used == 0) != (e.Name == "blank") {
							t.Errorf("%s: %s is %+v", m.Host, e.VDI.Address(), h)
						}
					}
					if len(view.List()) != len(r.want) || len(view.Warnings())+len(view.Layers()) > 0 {
						t.Errorf("%s: %d VDIs, warnings %q, layers %v", m.Host, len(view.List()), view.Warnings(), view.Layers())
					}
					view.Close()
				}
			})
		})
	}
}

func TestEncryptedAndShrunk(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, r *rig) {
		key, err := crypt.ParseKey(bytes.Repeat([]byte("0123456789abcdef"), 4))
		r.must(err)
		data := crypt.NewDataKey()
		r.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 2 * objectSize, Encryption: key.Wrap(data)}})
		open := func() *world.Disk {
			d, err := r.TryOpenWith(r.guest.Client, "vm", client.OpenOptions{Keys: data})
			r.must(err)
			return d
		}
		r.want["vm"] = make([]byte, 2*objectSize)
		r.writeTo(open(), r.want["vm"])
		r.snapshot("vm", "large")
		const size = 25*blockSize + 512
		d := open()
		r.must(vdi.Shrink(r.Ctx, d.Disk, size, r.Machine(0).Node().Propose))
		r.must(d.Close())
		r.stop()

		view := r.open(r.Machine(0).OfflineDirs())
		o := offline.Options{Keys: data}
		holds(t, view, "vm", o, r.want["vm"][:size])
		holds(t, view, "vm:large", o, r.want["vm:large"])
		im, err := view.Open(r.Ctx, "vm", "", o)
		r.must(err)
		got := make([]byte, 3*blockSize)
		if n, err := im.ReadAt(got, size-5000); n != 5000 || err != io.EOF || !bytes.Equal(got[:n], r.want["vm"][size-5000:size]) {
			t.Errorf("an unaligned read across the end gives %d bytes and %v, or other bytes", n, err)
		}
		for _, keys := range []client.Keys{nil, crypt.NewDataKey()} {
			if _, err := read(t, view, "vm", offline.Options{Keys: keys}); !errors.Is(err, fs.ErrPermission) {
				t.Errorf("with keys %v: %v", keys, err)
			}
		}
	})
}

func TestTrashIsRead(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, r *rig) {
		r.Propose(&state.Command{Set: &state.Set{Key: "trash-time", Value: "1h"}})
		r.create("vm")
		r.write("vm")
		r.snapshot("vm", "a")
		r.write("vm")
		undone := r.Propose(&state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "a"}}).Index
		deleted := r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snapshots: undone}}).Index
		r.want = map[string][]byte{
			fmt.Sprint("trash/vm/", undone):        r.want["vm"],
			fmt.Sprint("trash/vm/", deleted):       r.want["vm:a"],
			fmt.Sprint("trash/vm/", deleted, ":a"): r.want["vm:a"],
		}
		r.create("vm")
		r.write("vm")
		r.stop()
		view := r.open(r.Machine(0).OfflineDirs())
		r.holdsAll(view)
		if list := view.List(); len(list) != len(r.want) {
			t.Errorf("the list is %v", list)
		}
		if _, err := read(t, view, fmt.Sprint("trash/vm/", undone, ":a"), offline.Options{}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a snapshot of another item: %v", err)
		}
	})
}

func TestRefusals(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, r *rig) {
		m := r.Machine(0)
		r.create("vm")
		if _, err := r.TryOffline(m); !errors.Is(err, objstore.ErrLocked) {
			t.Errorf("a running node: %v", err)
		}
		r.stop()
		r.dropSavedMaps()
		view := r.Offline(m)
		if _, err := read(t, view, "vm:none", offline.Options{}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("an unknown snapshot: %v", err)
		}
		if err := m.TryStart(); err == nil {
			t.Error("a daemon starts while its directory is being read")
		}
		view.Close()
		r.must(m.FS().Mkdir("/empty"))
		r.must(m.FS().Mkdir("/other"))
		r.must(objstore.Create(objstore.Config{Dir: "/other", FS: m.FS(), SegmentBytes: 256 << 10}, objstore.Identity{Cluster: "another", Disk: "d"}))
		with := func(path string) []offline.Dir { return append(m.OfflineDirs(), offline.Dir{Path: path, FS: m.FS()}) }
		for want, dirs := range map[string][]offline.Dir{
			"no cluster map":                         withoutLog(m),
			"/empty: it is not a node's data":        with("/empty"),
			"/none: ":                                with("/none"),
			"/other to cluster another: name the di": with("/other"),
		} {
			if _, err := offline.Open(r.Ctx, dirs, nil); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		r.Offline(m).Close() // the refusals have left no lock
	})
}

func TestOneDriveIsReadByItsSavedMap(t *testing.T) {
	run(t, world.Options{Disks: 2}, func(t *testing.T, r *rig) {
		r.create("vm")
		r.write("vm")
		r.snapshot("vm", "a")
		r.write("vm")
		r.stop()
		view := r.open(withoutLog(r.Machine(0)))
		r.holdsAll(view)
		warns(t, view, "the copy that was saved in /disk")

		// Each drive has some groups. The others are missing, not empty.
		found := 0
		for _, dir := range withoutLog(r.Machine(1)) {
			view := r.open([]offline.Dir{dir})
			h := view.Health(view.Map().Working("vm"))
			found += h.Groups - len(h.Missing)
			if len(h.Missing) > 0 {
				fails(t, view, "vm", offline.Options{Stale: true}, "no directory has a copy")
			}
		}
		if want := view.Health(view.Map().Working("vm")).Groups; found != want {
			t.Errorf("the two drives have %d of %d groups", found, want)
		}
	})
}

// TestNewerLayersAreNeverGuessed reads drives by a map from before a snapshot.
func TestNewerLayersAreNeverGuessed(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.create("vm")
		r.write("vm")
		r.create("other")
		r.write("other")
		r.leave(r.Machine(0))
		r.snapshot("vm", "a")
		r.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "vm", Size: (objects + 1) * objectSize}})
		r.want["vm"] = append(r.want["vm"], make([]byte, objectSize)...)
		r.write("vm")
		vid := r.Map().Working("vm").Vid
		r.stop()
		r.dropSavedMaps()

		view := r.open(r.Machine(0).OfflineDirs(), withoutLog(r.Machine(1)))
		warns(t, view, "written after the cluster map")
		if l := view.Layers(); len(l) != 1 || l[0].Vid != vid || !l[0].Newer || l[0].Used == 0 {
			t.Fatalf("layers %+v, want %06x", l, vid)
		}
		fails(t, view, "vm", offline.Options{}, fmt.Sprintf("--layer %06x", vid))
		holds(t, view, "vm", offline.Options{Stale: true}, r.want["vm:a"])
		holds(t, view, "vm", offline.Options{Layers: []uint32{vid}}, r.want["vm"])
		fails(t, view, "other", offline.Options{}, "the node that stopped last, or use --stale")
		holds(t, view, "other", offline.Options{Stale: true}, r.want["other"])
		if _, err := read(t, view, "vm", offline.Options{Layers: []uint32{vid + 1}}); !errors.Is(err, fs.ErrInvalid) {
			t.Errorf("a layer that does not exist: %v", err)
		}
	})
}

// TestFamilyInTransfer stops the cluster while some groups have switched and others have not.
func TestFamilyInTransfer(t *testing.T) {
	// One group's transfer hangs, because the entries of its new group do not arrive.
	var stuck atomic.Uint32
	lose := func(m *world.Message) world.Fate {
		if m.Kind == wire.KindAppend && m.Group != 0 && m.Group == stuck.Load() {
			return world.Lost
		}
		return world.Arrives
	}
	run(t, world.Options{Groups: 16, Intercept: lose}, func(t *testing.T, r *rig) {
		r.create("vm")
		r.write("vm")
		r.snapshot("vm", "a")
		r.write("vm")
		x := r.Map().Working("vm")
		stuck.Store(uint32(state.NewGroupID(1, r.Map().GroupFor(x, 0).Index())))
		r.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "vm", Copies: 2}})
		r.Until(time.Minute, "most groups have moved", func() bool { return r.Map().TransferOf(x.Root).Freed.Count() >= 12 })
		var dirs []offline.Dir
		for _, m := range r.Machines() {
			dirs = append(dirs, offline.Dir{Path: m.Dirs()[0], FS: m.FS().Clone(), Log: m.Log()})
		}
		view := r.open(dirs)
		stuck.Store(0)
		if tr := view.Map().TransferOf(x.Root); tr == nil || tr.Switched.Count() == 16 {
			t.Fatalf("the transfer is %+v", tr)
		}
		r.holdsAll(view)
	})
}

// TestTransferThatTheMapMissed reads drives by a map from before the family changed its pool. The
// old groups are then consistent and empty.
func TestTransferThatTheMapMissed(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.create("vm")
		r.write("vm")
		r.leave(r.Machine(0))
		r.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "1s"}})
		r.Pass(5 * time.Second)
		r.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "vm", Copies: 2}})
		r.Until(time.Minute, "the transfer ends", func() bool { return r.Map().Working("vm").Pool == 1 })
		r.stop()
		r.dropSavedMaps()
		view := r.open(r.Machine(0).OfflineDirs(), withoutLog(r.Machine(1)))
		fails(t, view, "vm", offline.Options{}, "the cluster went on")
		holds(t, view, "vm", offline.Options{Stale: true}, r.want["vm"])
	})
}

func FuzzParseLayer(f *testing.F) {
	for _, s := range []string{"7c2b25", "1", "", "0", "1000000", "-1", "0x10"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		vid, err := offline.ParseLayer(text)
		if err != nil {
			return
		}
		if again, err := offline.ParseLayer(fmt.Sprintf("%06x", vid)); err != nil || again != vid || vid == 0 || vid > state.MaxVid {
			t.Errorf("%q is layer %x, and printed it is %x: %v", text, vid, again, err)
		}
	})
}

func FuzzParseDirs(f *testing.F) {
	for _, s := range []string{"/a", "/a,/b", "", "a,,b", ","} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		dirs, err := offline.ParseDirs(text)
		var paths []string
		for _, d := range dirs {
			paths = append(paths, d.Path)
		}
		if err == nil && (strings.Join(paths, ",") != text || slices.Contains(paths, "")) {
			t.Errorf("%q gives %q", text, paths)
		}
	})
}

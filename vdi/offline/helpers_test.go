package offline_test

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

const (
	objectSize = objstore.ObjectSize
	blockSize  = objstore.BlockSize
	objects    = 8 // of each VDI in these tests
)

// rig writes VDIs and keeps what they ought to hold, by NAME or NAME:TAG.
type rig struct {
	*world.World
	t     *testing.T
	guest *world.Program
	want  map[string][]byte
	rng   *rand.Rand
}

// run makes a cluster with few groups, so that each has some of a VDI's objects.
func run(t *testing.T, o world.Options, f func(t *testing.T, r *rig)) {
	o.Groups = cmp.Or(o.Groups, 4)
	world.Run(t, o, func(t *testing.T, w *world.World) {
		f(t, &rig{w, t, w.Program("guest"), map[string][]byte{}, rand.New(rand.NewPCG(1, 2))})
	})
}

func (r *rig) create(name string) {
	r.Create(name, objects*objectSize)
	r.want[name] = make([]byte, objects*objectSize)
}

// write changes every object of a VDI, and flushes. Successive calls overlap in part.
func (r *rig) write(name string) {
	r.t.Helper()
	r.writeTo(r.guest.Disk(name), r.want[name])
}

func (r *rig) writeTo(d *world.Disk, want []byte) {
	r.t.Helper()
	for base := 0; base < len(want); base += objectSize {
		for _, n := range []int{700, 80 << 10} { // through the journal, and past it
			off := base + r.rng.IntN(200<<10)
			part := want[off : off+n]
			for i := range part {
				part[i] = byte(r.rng.Uint32())
			}
			_, err := d.WriteAt(part, int64(off))
			r.must(err)
		}
		off := base + r.rng.IntN(40)*blockSize
		clear(want[off : off+2*blockSize])
		r.must(d.ZeroAt(int64(off), 2*blockSize))
	}
	r.must(d.Close())
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) snapshot(name, tag string) {
	r.Snapshot(name, tag)
	r.want[name+":"+tag] = slices.Clone(r.want[name])
}

// merge deletes a snapshot, and waits until the cluster has forgotten it.
func (r *rig) merge(name, tag string) {
	x, err := r.Map().Lookup(name, tag)
	r.must(err)
	r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: tag}})
	delete(r.want, name+":"+tag)
	r.Until(time.Minute, "the snapshot is collected", func() bool { return r.Map().VDI(x.Vid) == nil })
}

// leave kills a machine and waits until the groups go on without it.
func (r *rig) leave(m *world.Machine) {
	r.Pass(1100 * time.Millisecond) // it saves its map
	id := m.Node().Self().Node
	m.Kill()
	r.Until(time.Minute, "the node is in no set", func() bool {
		return r.Served() && !slices.ContainsFunc(r.Map().Groups, func(g *state.Group) bool {
			return slices.ContainsFunc(g.InSync, func(b state.Member) bool { return b.Node == id })
		})
	})
}

// stop kills all machines, after they have saved their maps.
func (r *rig) stop() {
	r.Pass(1100 * time.Millisecond)
	r.Kill(world.Vanish)
}

func (r *rig) dropSavedMaps() {
	for _, m := range r.Machines() {
		m.DropSavedMaps()
	}
}

// open opens directories until the test ends.
func (r *rig) open(dirs ...[]offline.Dir) *offline.View {
	r.t.Helper()
	all := slices.Concat(dirs...)
	for i := range all { // a test may open them again, and simulated locks are exclusive
		all[i].FS = unlocked{all[i].FS}
	}
	view, err := offline.Open(r.Ctx, all, nil)
	r.must(err)
	r.t.Cleanup(view.Close)
	return view
}

func read(t *testing.T, view *offline.View, export string, o offline.Options) ([]byte, error) {
	name, snap := vdi.SplitName(export)
	im, err := view.Open(t.Context(), name, snap, o)
	if err != nil {
		return nil, err
	}
	got := bytes.Repeat([]byte{0xee}, int(im.Size()))
	if _, err := im.ReadAt(got, 0); err != nil {
		return nil, err
	}
	at := int64(0)
	for e := range im.Extents(0, im.Size()) {
		if e.Offset != at || e.Zero && bytes.Count(got[at:at+e.Length], []byte{0}) != int(e.Length) {
			t.Errorf("%s: extent %+v does not begin at %d, or is not zeros", export, e, at)
		}
		at += e.Length
	}
	if at != im.Size() {
		t.Errorf("%s: the extents end at %d of %d", export, at, im.Size())
	}
	return got, nil
}

func holds(t *testing.T, view *offline.View, export string, o offline.Options, want []byte) {
	t.Helper()
	if got, err := read(t, view, export, o); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s does not read as it was written: %v (warnings: %q)", export, err, view.Warnings())
	}
}

func (r *rig) holdsAll(view *offline.View) {
	r.t.Helper()
	for export, want := range r.want {
		holds(r.t, view, export, offline.Options{}, want)
	}
}

func fails(t *testing.T, view *offline.View, export string, o offline.Options, why string) {
	t.Helper()
	if _, err := read(t, view, export, o); !errors.Is(err, offline.ErrMissing) || !strings.Contains(err.Error(), why) {
		t.Errorf("reading %s gives %v, want missing data because of %q", export, err, why)
	}
}

func warns(t *testing.T, view *offline.View, text string) {
	t.Helper()
	if !strings.Contains(strings.Join(view.Warnings(), "\n"), text) {
		t.Errorf("the warnings %q lack %q", view.Warnings(), text)
	}
}

func withoutLog(m *world.Machine) []offline.Dir {
	dirs := m.OfflineDirs()
	dirs[0].Log = nil
	return dirs
}

type unlocked struct{ vfs.FS }

func (unlocked) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

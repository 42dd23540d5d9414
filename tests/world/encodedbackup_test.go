package world_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// encodedFamily is a VDI with a code, its snapshots and a clone.
type encodedFamily struct {
	*world.World
	keys client.Keys // nil: it is not encrypted
	rng  *rand.Rand
}

const encodedFamilySize = 2 * objstore.ObjectSize

func (f *encodedFamily) must(err error) {
	f.T.Helper()
	if err != nil {
		f.T.Fatal(err)
	}
}

func (f *encodedFamily) open(export string) *world.Disk {
	f.Until(time.Minute, "the node has the map", f.Agree)
	d, err := f.TryOpenWith(f.Machine(0).Gateway(), export, client.OpenOptions{Keys: f.keys})
	f.must(err)
	return d
}

// change writes text and zeros to each object, and takes a snapshot.
func (f *encodedFamily) change(name, tag string) {
	d := f.open(name)
	for base := int64(0); base < encodedFamilySize; base += objstore.ObjectSize {
		for _, n := range []int{70 * objstore.BlockSize, 700} {
			line := fmt.Appendf(nil, "%s:%s %d\n", name, tag, f.rng.Int())
			_, err := d.WriteAt(bytes.Repeat(line, n/len(line)), base+f.rng.Int64N(400<<10))
			f.must(err)
		}
		f.must(d.ZeroAt(base+f.rng.Int64N(100)*objstore.BlockSize, 3*objstore.BlockSize))
	}
	f.must(d.Close())
	f.Snapshot(name, tag)
}

// backUp returns the stream of a snapshot, since another one if that is named.
func (f *encodedFamily) backUp(name, snap, baseName, baseSnap string) []byte {
	c := f.Machine(0).Gateway()
	x, err := c.Map().Lookup(name, snap)
	f.must(err)
	var base *state.VDI
	if baseName != "" {
		base, err = c.Map().Lookup(baseName, baseSnap)
		f.must(err)
	}
	s, err := backup.OpenSince(f.Ctx, c, x, base)
	f.must(err)
	var stream bytes.Buffer
	out, err := backup.NewWriter(&stream, s.Head)
	f.must(err)
	f.must(s.Save(f.Ctx, out, func(uint64, uint64) {}))
	f.must(s.Close(f.Ctx))
	return stream.Bytes()
}

// observe collects backups, contents, and extents. These name the layer of each block, from which
// dirty bitmaps follow.
func (f *encodedFamily) observe() map[string]any {
	seen := map[string]any{}
	for _, export := range []string{"vm", "vm:a", "vm:b", "clone", "clone:c"} {
		d := f.open(export)
		op := &client.Op{Kind: wire.KindExtents, Len: encodedFamilySize, Objects: 2}
		f.must(d.Do(op))
		if len(op.Extents) < 4 {
			f.T.Fatalf("%s has only the extents %v", export, op.Extents)
		}
		content := make([]byte, encodedFamilySize)
		_, err := d.ReadAt(content, 0)
		f.must(err)
		f.must(d.Close())
		seen["the extents of "+export], seen["the content of "+export] = op.Extents, content
	}
	for _, b := range [][4]string{{"vm", "a"}, {"vm", "b", "vm", "a"}, {"clone", "c"}, {"clone", "c", "vm", "a"}} {
		seen[fmt.Sprint("the backup ", b)] = f.backUp(b[0], b[1], b[2], b[3])
	}
	return seen
}

// totals adds up what all replicas hold.
func (f *encodedFamily) totals() (plain, encoded int64) {
	for _, m := range f.Machines() {
		store := m.Node().Stores()[0]
		for _, id := range store.Groups() {
			t, _ := store.TotalsIn(id)
			plain, encoded = plain+t.Plain, encoded+t.Encoded
		}
	}
	return plain, encoded
}

func TestEncodingChangesNoBackupAndNoBitmap(t *testing.T) {
	for name, code := range map[string]state.Coding{
		"compressed": {Data: 1, Parity: 2, Compress: true},
		"coded":      {Data: 2, Parity: 1, Compress: true},
		"encrypted":  {Data: 2, Parity: 1, Compress: true},
	} {
		t.Run(name, func(t *testing.T) {
			world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
				f := &encodedFamily{World: w, rng: rand.New(rand.NewPCG(1, 2))}
				create := &state.CreateVDI{Name: "vm", Size: encodedFamilySize, Code: &code}
				if name == "encrypted" {
					key, err := crypt.ParseKey(bytes.Repeat([]byte{1}, 32))
					f.must(err)
					data := crypt.NewDataKey()
					f.keys, create.Encryption = data, key.Wrap(data)
				}
				w.Propose(&state.Command{CreateVDI: create})
				f.change("vm", "a")
				f.change("vm", "b")
				w.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "a", New: "clone"}})
				f.change("clone", "c")
				before := f.observe()
				if _, encoded := f.totals(); encoded != 0 {
					t.Fatalf("%d bytes are encoded too early", encoded)
				}

				w.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "10ms"}})
				w.Until(10*time.Minute, "all blocks are encoded", func() bool {
					plain, encoded := f.totals()
					return plain == 0 && encoded > 0
				})
				for what, now := range f.observe() {
					if !reflect.DeepEqual(now, before[what]) {
						t.Errorf("%s changed", what)
					}
				}
			})
		})
	}
}

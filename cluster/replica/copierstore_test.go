package replica

import (
	"bytes"
	"errors"
	"log/slog"
	"math"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// storedObject is an object in a real store of its own.
type storedObject struct {
	*objectHere
	t      *testing.T
	onRead func(objstore.Vid) // is called before blocks are read; may be nil
}

func newStoredObject(t *testing.T) *storedObject {
	cfg := objstore.Config{Dir: "/", FS: simfs.New(1), JournalBytesMax: 8 << 20, SegmentBytes: 1 << 20, ReserveBytes: 1 << 20,
		Logger: slog.New(slog.DiscardHandler)}
	if err := objstore.Create(cfg, objstore.Identity{Cluster: "test", Disk: "test"}); err != nil {
		t.Fatal(err)
	}
	s, err := objstore.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return &storedObject{objectHere: &objectHere{key: memKey, store: s, data: s.Group(1)}, t: t}
}

func (o *storedObject) read(vid objstore.Vid, first int, dst []byte, crcs []uint32) error {
	if o.onRead != nil {
		o.onRead(vid)
	}
	return o.objectHere.read(vid, first, dst, crcs)
}

func (o *storedObject) write(vid objstore.Vid, block uint16, c content) {
	o.t.Helper()
	e := objstore.Entry{Number: objstore.Number{Term: 1, LSN: o.data.Last().LSN + 1}, Kind: objstore.KindWrite,
		Key: o.key, Vid: vid, First: block, Count: 1, Data: samples[c].data}
	e.SumData()
	if err := o.data.Stage(&e); err != nil {
		o.t.Fatal(err)
	}
}

func (o *storedObject) holds(vid objstore.Vid, block int, c content) {
	o.t.Helper()
	got := make([]byte, objstore.BlockSize)
	if err := o.data.ReadSlotOf(o.key, vid, block, got); err != nil || !bytes.Equal(got, samples[c].data) {
		o.t.Errorf("block %d of layer %d has content %d, want %d (%v)", block, vid, got[0], c, err)
	}
}

// copierTo copies in parts of one layer, as a pass of a move does.
func (o *storedObject) copierTo(target *storedObject) *copier {
	to := &objectHere{key: o.key, store: target.store, data: target.data}
	o.t.Cleanup(to.discard)
	return &copier{from: o, to: to, pay: func(int) error { return nil }, common: target.data.VersionOf(o.key).LSN,
		layers: objstore.Range{To: math.MaxUint32, Blocks: 1}}
}

// A move installs objects beside the writes, and copies them again only if their versions differ.
func TestR20LongObjectIsWrittenAtTheEndOfAPass(t *testing.T) {
	for name, c := range map[string]struct {
		before, during content // are written to blocks 0 and 1 of the first layer
	}{
		"the layer was laid with the old block": {twinB, twinB},
		"the layer could not be laid":           {twinB, ordinary},
	} {
		t.Run(name, func(t *testing.T) {
			source, target := newStoredObject(t), newStoredObject(t)
			source.write(1, 0, twinA)
			source.write(1, 1, twinA)
			source.write(2, 0, twinA)
			cp := source.copierTo(target)
			cp.draft = true
			if err := cp.ahead(); err != nil {
				t.Fatal(err)
			}
			source.write(1, 0, c.before)
			source.write(1, 1, twinC)
			source.onRead = func(objstore.Vid) {
				source.onRead = nil
				source.write(1, 1, c.during)
			}
			if err := cp.finish(); err != nil {
				t.Fatal(err)
			}
			if source.data.VersionOf(memKey) == target.data.VersionOf(memKey) {
				t.Fatal("the copy has the version of a write that came during it")
			}
			if err := source.copierTo(target).finish(); err != nil {
				t.Fatal(err)
			}
			target.holds(1, 0, c.before)
			target.holds(1, 1, c.during)
			target.holds(2, 0, twinA)
		})
	}
}

// A block is put, and then returns to what the target has. The object becomes long meanwhile.
func TestR20ObjectBecomesLongDuringItsCopy(t *testing.T) {
	source, target := newStoredObject(t), newStoredObject(t)
	source.write(1, 0, twinA)
	target.write(1, 0, twinA)
	source.write(1, 0, twinB)
	cp := source.copierTo(target)
	cp.common = 0
	if err := cp.ahead(); err != nil {
		t.Fatal(err)
	}
	source.write(1, 0, twinA)
	source.write(2, 0, ordinary)
	err := cp.finish()
	if errors.Is(err, objstore.ErrStale) {
		err = source.copierTo(target).finish()
	}
	if err != nil {
		t.Fatal(err)
	}
	target.holds(1, 0, twinA)
	target.holds(2, 0, ordinary)
}

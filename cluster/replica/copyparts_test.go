package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"log/slog"
	"math"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// The twins have the same checksum, since each ends with its own.
var (
	twinA, twinB, twinC = withChecksum(1), withChecksum(2), withChecksum(3)
	ordinary            = bytes.Repeat([]byte{4}, objstore.BlockSize)
)

func withChecksum(x byte) []byte {
	b := bytes.Repeat([]byte{x}, objstore.BlockSize-4)
	return binary.LittleEndian.AppendUint32(b, objstore.Checksum(b))
}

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
	return &storedObject{objectHere: &objectHere{key: objstore.MakeKey(1, 0), store: s, data: s.Group(1)}, t: t}
}

func (o *storedObject) Read(vid objstore.Vid, first int, dst []byte, crcs []uint32) error {
	if o.onRead != nil {
		o.onRead(vid)
	}
	return o.objectHere.Read(vid, first, dst, crcs)
}

func (o *storedObject) write(vid objstore.Vid, block uint16, data []byte) {
	o.t.Helper()
	e := objstore.Entry{Number: objstore.Number{Term: 1, LSN: o.data.Last().LSN + 1}, Kind: objstore.KindWrite,
		Key: o.key, Vid: vid, First: block, Count: 1, Data: data}
	e.SumData()
	if err := o.data.Stage(&e); err != nil {
		o.t.Fatal(err)
	}
}

func (o *storedObject) holds(vid objstore.Vid, block int, data []byte) {
	o.t.Helper()
	got := make([]byte, objstore.BlockSize)
	if err := o.data.ReadSlotOf(o.key, vid, block, got); err != nil || !bytes.Equal(got, data) {
		o.t.Errorf("block %d of layer %d has content %d, want %d (%v)", block, vid, got[0], data[0], err)
	}
}

// copyTo describes a copy in parts of one layer, like a pass of a move.
func (o *storedObject) copyTo(target *storedObject) copier.Config {
	to := &objectHere{key: o.key, store: target.store, data: target.data}
	o.t.Cleanup(to.discard)
	return copier.Config{Source: o, Target: to, Layers: objstore.Range{To: math.MaxUint32, Blocks: 1},
		Common: target.data.VersionOf(o.key).LSN, Pay: func(int) error { return nil }}
}

// A move installs objects beside the writes, and copies them again only if their versions differ.
func TestR20LongObjectIsWrittenAtTheEndOfAPass(t *testing.T) {
	for name, c := range map[string]struct {
		before, during []byte // are written to blocks 0 and 1 of the first layer
	}{
		"the layer was laid with the old block": {twinB, twinB},
		"the layer could not be laid":           {twinB, ordinary},
	} {
		t.Run(name, func(t *testing.T) {
			source, target := newStoredObject(t), newStoredObject(t)
			source.write(1, 0, twinA)
			source.write(1, 1, twinA)
			source.write(2, 0, twinA)
			cfg := source.copyTo(target)
			cfg.Draft = true
			cp := copier.New(cfg)
			if err := cp.Precopy(); err != nil {
				t.Fatal(err)
			}
			source.write(1, 0, c.before)
			source.write(1, 1, twinC)
			source.onRead = func(objstore.Vid) {
				source.onRead = nil
				source.write(1, 1, c.during)
			}
			if err := cp.Finish(); err != nil {
				t.Fatal(err)
			}
			if source.data.VersionOf(source.key) == target.data.VersionOf(source.key) {
				t.Fatal("the copy has the version of a write that came during it")
			}
			if err := copier.New(source.copyTo(target)).Finish(); err != nil {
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
	cfg := source.copyTo(target)
	cfg.Common = 0
	cp := copier.New(cfg)
	if err := cp.Precopy(); err != nil {
		t.Fatal(err)
	}
	source.write(1, 0, twinA)
	source.write(2, 0, ordinary)
	err := cp.Finish()
	if errors.Is(err, objstore.ErrStale) {
		err = copier.New(source.copyTo(target)).Finish()
	}
	if err != nil {
		t.Fatal(err)
	}
	target.holds(1, 0, twinA)
	target.holds(2, 0, ordinary)
}

// A takeover replaces an object whose tables are lost with the member's, which lacks entries.
func TestR20SourceIsReplacedByAnOlderObject(t *testing.T) {
	for name, layers := range map[string]objstore.Vid{"whole": 1, "in parts": 2} {
		t.Run(name, func(t *testing.T) {
			source, target, member := newStoredObject(t), newStoredObject(t), newStoredObject(t)
			for vid := range layers {
				for _, o := range []*storedObject{source, target, member} {
					o.write(vid+1, 0, twinA)
				}
			}
			source.write(1, 0, twinB)
			cp := copier.New(source.copyTo(target))
			if err := cp.Precopy(); err != nil {
				t.Fatal(err)
			}
			fetch := member.copyTo(source)
			fetch.Common = 0
			if err := errors.Join(copier.New(fetch).Finish(), cp.Finish()); err != nil {
				t.Fatal(err)
			}
			source.holds(1, 0, twinA)
			target.holds(1, 0, twinA)
		})
	}
}

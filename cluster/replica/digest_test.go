package replica_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// twin is a block that ends with its own CRC-32C. All such blocks have the same checksum.
func twin(x byte) []byte {
	b := bytes.Repeat([]byte{x}, objstore.BlockSize-4)
	return binary.LittleEndian.AppendUint32(b, objstore.Checksum(b))
}

// stored says whether a machine's own copy of the object begins with this block.
func (r *one) stored(m *world.Machine, want []byte) bool {
	v, got := r.Map().Working("d"), fill(0)
	err := m.Node().Stores()[0].Group(objstore.GroupID(r.id)).ReadSlotOf(objstore.MakeKey(v.Root, r.index), v.Vid, 0, got)
	return err == nil && bytes.Equal(got, want)
}

// delayAnswer holds the first answer of a kind up, and returns a function that waits for it.
func (r *one) delayAnswer(kind wire.Kind) (wait func()) {
	sent := make(chan struct{})
	var once atomic.Bool
	r.when(func(m *world.Message) world.Fate {
		if m.Kind != kind || !m.Answer || once.Swap(true) {
			return world.Arrives
		}
		close(sent)
		return world.Fate(500 * time.Millisecond)
	})
	return func() {
		if !answered(sent, time.Minute) {
			r.T.Fatalf("no answer to %v", kind)
		}
	}
}

func TestR20TwinsAreCopied(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		away := r.others[0]
		r.put(bytes.Repeat(twin(1), 8))
		away.Kill()
		r.put(twin(2))
		away.Start()
		r.Whole()
		if !r.stored(away, twin(2)) {
			t.Error("the node that was away has kept its old block")
		}
		if n := r.primary.Node().Engine().Stats.ResyncBlocks.Load(); n != 1 {
			t.Errorf("%d blocks were copied for one that changed", n)
		}
	})
}

// bringBack starts a machine, and says how many layers it read for digests until it was in sync.
func (r *one) bringBack(away *world.Machine) int64 {
	var n atomic.Int64
	r.when(func(m *world.Message) world.Fate {
		if m.Kind == wire.KindDigests && !m.Answer {
			n.Add(1)
		}
		return world.Arrives
	})
	away.Start()
	r.Until(time.Minute, "every group is whole", r.WholeNow)
	defer r.Whole() // which asks for more
	return n.Load()
}

// Only a node that has missed more entries than the group remembers reads its layer.
func TestR20DigestsComeLast(t *testing.T) {
	for missed, layers := range map[int]int64{10: 0, 1100: 1} {
		t.Run(fmt.Sprint(missed, " entries"), func(t *testing.T) {
			withOne(t, world.Options{}, func(t *testing.T, r *one) {
				away := r.others[0]
				r.put(bytes.Repeat(twin(1), 8))
				away.Kill()
				r.put(twin(2))
				for range missed {
					r.write(9, 1)
				}
				asked := r.bringBack(away)
				if !r.stored(away, twin(2)) {
					t.Error("the node that was away has kept its old block")
				}
				if n := r.primary.Node().Engine().Stats.ResyncBlocks.Load(); n != 2 || asked != layers {
					t.Errorf("%d blocks were copied, and %d layers read; want 2 and %d", n, asked, layers)
				}
			})
		})
	}
}

// After a resync that broke off, the replica's log counts for nothing. Its objects' versions do.
func TestR20SecondResyncNeedsNoDigests(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		away := r.others[0]
		r.put(bytes.Repeat(twin(1), 8))
		away.Kill()
		r.put(twin(2))
		copied := r.delayAnswer(wire.KindCopyData)
		away.Start()
		copied()
		away.Kill()
		asked := r.bringBack(away)
		if !r.stored(away, twin(2)) {
			t.Error("the node that was away has kept its old block")
		}
		if asked != 0 {
			t.Errorf("%d layers were read", asked)
		}
	})
}

// A primary that dies may have a twin that nobody else got. No entry of the new one changes it.
func TestR20TwinThatWasNeverCommitted(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		old := r.primary
		r.put(twin(1))
		r.loseEntriesOf(old)
		go r.disk.WriteAt(twin(2), r.off(0))
		r.Until(time.Second, "the primary has the twin", func() bool { return r.stored(old, twin(2)) })
		r.guest.Kill()
		old.Kill()
		r.when(nil)
		r.Pass(time.Minute) // the guest's session ends
		r.come()
		r.write(1, 3)
		old.Start()
		r.Whole()
		if !r.stored(old, twin(1)) {
			t.Error("the old primary has kept a block that nobody else has")
		}
	})
}

func TestR20TwinWrittenDuringTheCopy(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		away := r.others[0]
		away.Kill()
		r.put(twin(1))
		copied := r.delayAnswer(wire.KindCopyData)
		away.Start()
		copied()
		r.put(twin(2))
		r.Whole()
		if !r.stored(away, twin(2)) {
			t.Error("the node has the block that was copied ahead")
		}
	})
}

// A client writes a twin between the two halves of a repair.
func TestRule12RepairDoesNotUndoATwin(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		r.put(twin(1))
		v := r.Map().Working("d")
		bad := &objstore.BlockError{Key: objstore.MakeKey(v.Root, r.index), Vid: v.Vid}
		if err := r.primary.Node().Engine().RepairAround(r.id, bad, func() { r.put(twin(2)) }); err != nil {
			t.Fatal(err)
		}
		r.disk.Holds(twin(2), r.off(0), "a repair undid a write")
	})
}

func TestCheckTellsTwinsApart(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		r.put(twin(1))
		v := r.Map().Working("d")
		g := r.others[0].Node().Stores()[0].Group(objstore.GroupID(r.id))
		u, err := g.Unit(objstore.MakeKey(v.Root, r.index))
		must(err)
		cp, err := g.NewCopy(u.Key)
		must(err)
		must(cp.Put(v.Vid, 0, []uint32{objstore.Checksum(twin(2))}, twin(2)))
		must(cp.Install(u))
		var found []string
		must(r.primary.Node().Engine().Check(r.Ctx, []uint32{uint32(r.id)}, func(p replica.CheckProgress) { found = append(found, p.Findings...) }))
		if len(found) != 1 {
			t.Errorf("findings: %q", found)
		}
		r.put(twin(3))
		r.Whole()
	})
}

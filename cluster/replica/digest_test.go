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
	for _, level := range []int{1, 2} {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			withOne(t, world.Options{LevelOne: level == 1}, func(t *testing.T, r *one) {
				away := r.others[0]
				r.put(bytes.Repeat(twin(1), 8))
				away.Kill()
				r.put(twin(2))
				away.Start()
				r.Whole()
				if !r.stored(away, twin(2)) {
					t.Error("the node that was away has kept its old block")
				}
				if n := r.primary.Node().Engine().Stats.ResyncBlocks.Load(); level == 2 && n != 1 {
					t.Errorf("%d blocks were copied for one that changed", n)
				}
			})
		})
	}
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

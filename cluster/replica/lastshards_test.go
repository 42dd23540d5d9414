package replica_test

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// codedPair is a pair whose first object is encoded, so both copies have only pointers. b is the
// preferred primary. A third node holds shards too.
type codedPair struct {
	pair
	data         []byte
	holdersAreUp atomic.Bool // otherwise other nodes' shards cannot be read
}

func withCodedPair(t *testing.T, f func(t *testing.T, p *codedPair)) {
	p := &codedPair{data: bytes.Repeat(twin(1), 256)}
	p.holdersAreUp.Store(true)
	o := world.Options{Copies: 2, Groups: 1, Disks: 2, Intercept: func(m *world.Message) world.Fate {
		if m.Kind == wire.KindShardRead && !m.Answer && !p.holdersAreUp.Load() {
			return m.Refuse(wire.StatusBusy)
		}
		return world.Arrives
	}}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		p.World = w
		w.CreateCoded("d", objstore.ObjectSize, state.Coding{Data: 2, Parity: 1})
		v := w.Map().Working("d")
		p.id = w.Map().GroupFor(v, 0)
		p.complete()
		for _, m := range w.Machines() {
			switch slices.Index(w.Map().Group(p.id).Target, m.Node().Self().Node) {
			case 0:
				p.b = m
			case 1:
				p.a = m
			}
		}
		p.disk = w.Program("guest").Disk("d")
		p.put(0, p.data)
		if _, err := p.b.Admin().CompactVDI(p.Ctx, manage.VDIRequest{Name: "d"}); err != nil {
			t.Fatal(err)
		}
		p.put(299, fill(2)) // its flush covers the record
		if p.shardsOn(p.b) != 1 {
			t.Fatal("the object is not encoded")
		}
		p.restart(p.a)
		p.complete()
		f(t, p)
	})
}

func (p *codedPair) shardsOn(m *world.Machine) (n int) {
	for _, st := range m.Node().Stores() {
		list, _ := st.Shards().List(uint32(p.id))
		n += len(list)
	}
	return n
}

func (p *codedPair) loseTables(m *world.Machine) {
	for side := range int64(2) {
		flip(p.World, m, objects(m)[0], tableAt+side*3*objstore.BlockSize+200)
	}
}

// The object changes while a is away, and is then written off. The resync that overwrites a's
// pointers waits for holders that do not answer.
func TestR34EncodedBlocksAreSetAside(t *testing.T) {
	withCodedPair(t, func(t *testing.T, p *codedPair) {
		p.a.Stop()
		p.put(300, fill(3))
		p.restart(p.b, p.loseTables)
		p.holdersAreUp.Store(false)
		p.a.Start()
		p.Pass(15 * time.Second)
		p.holdersAreUp.Store(true)
		p.Until(10*time.Minute, "the group has its copies", p.WholeNow)
		p.lacks(0)
		p.b.RecoverAside(p.disk)
		p.holds(0, p.data)
	})
}

// The group is complete again, and the map names no older copy. Then the drive with the only
// records returns.
func TestR35ShardsOutlastAWriteOff(t *testing.T) {
	withCodedPair(t, func(t *testing.T, p *codedPair) {
		p.a.Kill()
		p.restart(p.b, p.loseTables)
		fail := fails("/" + strings.Split(objects(p.a)[0], "/")[1] + "/")
		p.a.Disturb(func(op, name string) error {
			if strings.HasSuffix(name, "/node.lock") {
				return nil
			}
			return fail(op, name)
		})
		p.a.Start()
		p.complete()
		p.restart(p.b) // a new primary knows nothing of the write-off
		p.complete()
		p.Pass(20 * time.Second)
		p.lacks(0)
		p.repairDrive()
		p.settleCopies(1)
		p.holds(0, p.data)
		p.Until(time.Hour, "the old shards are deleted", func() bool { p.Pass(10 * time.Second); return p.CheckStripes() == nil })
	})
}

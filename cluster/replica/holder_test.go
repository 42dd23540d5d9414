package replica

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// loneHolder is a secondary that also holds one shard of its group.
type loneHolder struct {
	*lone
	sg   *state.Group
	id   shard.ID
	data []byte
}

func newLoneHolder(t *testing.T) *loneHolder {
	h := &loneHolder{lone: newLone(t, 2, false), data: bytes.Repeat([]byte("shard"), 2000)}
	m, sg := *h.agreed, *h.agreed.Groups[0]
	m.Index++
	sg.Term, sg.Granted, sg.Holders, sg.HoldersAt = 7, 5, []state.NodeID{0, 1}, m.Index
	m.Groups = []*state.Group{&sg}
	h.agreed, h.sg = &m, &sg
	h.MapChanged(&m)
	h.id = shard.ID{Group: uint32(sg.ID), Key: 1 << 32, Term: 6, N: 1, Size: uint32(len(h.data))}
	if s := h.send(wire.KindShardPut, nil); s != wire.StatusOK {
		t.Fatalf("put: %v", s)
	}
	return h
}

// send gives the holder a valid order for its shard, after change has altered it.
func (h *loneHolder) send(kind wire.Kind, change func(*wire.Header, *wire.ShardOrder)) wire.Status {
	head := wire.Header{Kind: kind, Group: h.id.Group, Term: h.sg.Term, From: h.sg.Primary.Inc, To: h.self().Inc}
	m := wire.ShardOrder{Index: h.agreed.Index, HoldersAt: h.sg.HoldersAt, Hash: stripe.Hash(h.data), Shards: []wire.Shard{wireShard(h.id)}}
	if change != nil {
		change(&head, &m)
	}
	status, _ := h.obey(&head, &m, h.data)
	return status
}

func (h *loneHolder) read() error {
	return h.fetchShard(h.ctx, h.self().Node, h.id, 0, make([]byte, len(h.data)))
}

func TestE4E6AHolderRefusesOutdatedOrders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newLoneHolder(t)
		for name, change := range map[string]func(*wire.Header, *wire.ShardOrder){
			"of a deposed primary":        func(h *wire.Header, _ *wire.ShardOrder) { h.From += 100 },
			"of an earlier grant":         func(h *wire.Header, m *wire.ShardOrder) { h.Term, m.Shards[0].Term = 4, 4 },
			"for a name of a later term":  func(h *wire.Header, _ *wire.ShardOrder) { h.Term = 5 },
			"for an earlier incarnation":  func(h *wire.Header, _ *wire.ShardOrder) { h.To += 100 },
			"for other holders":           func(_ *wire.Header, m *wire.ShardOrder) { m.HoldersAt-- },
			"of a map that has not come":  func(_ *wire.Header, m *wire.ShardOrder) { m.Index++ },
			"for a group that is unknown": func(h *wire.Header, _ *wire.ShardOrder) { h.Group++ },
		} {
			if s := h.send(wire.KindShardDelete, change); s == wire.StatusOK || h.read() != nil {
				t.Fatalf("a deletion %s: %v, and then a read: %v", name, s, h.read())
			}
		}
		earlierTerm := func(h *wire.Header, _ *wire.ShardOrder) { h.Term = 6 }
		if s := h.send(wire.KindShardDelete, earlierTerm); s != wire.StatusOK || !errors.Is(h.read(), shard.ErrMissing) {
			t.Errorf("a deletion by the primary: %v, and then a read: %v", s, h.read())
		}
	})
}

func TestAHolderRefusesMalformedShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newLoneHolder(t)
		h.id.N++
		for name, change := range map[string]func(*wire.Header, *wire.ShardOrder){
			"damaged on its way": func(_ *wire.Header, m *wire.ShardOrder) { m.Hash++ },
			"of another size":    func(_ *wire.Header, m *wire.ShardOrder) { m.Shards[0].Size = 1 << 31 },
			"without a name":     func(_ *wire.Header, m *wire.ShardOrder) { m.Shards = nil },
		} {
			if s := h.send(wire.KindShardPut, change); s != wire.StatusInvalid || !errors.Is(h.read(), shard.ErrMissing) {
				t.Errorf("a shard %s: %v, and then a read: %v", name, s, h.read())
			}
		}
	})
}

// A crash during a move leaves a shard on two drives.
func TestAShardOnTwoDrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newLoneHolder(t)
		if err := errors.Join(h.second.Shards().Put(h.id, h.data), h.disks.Flip(shard.Path("/0", h.id), 0)); err != nil {
			t.Fatal(err)
		}
		meta, _ := h.listShards(h.id.Group)
		if err := h.read(); err != nil || len(meta) != len(new(wire.Shard).Append(nil)) {
			t.Errorf("with one good copy: %v, and a list of %d bytes", err, len(meta))
		}
		if err := h.MoveShards(h.ctx, h.sg.ID, h.first, h.second); err != nil || h.first.Shards().Bytes() != 0 || h.read() != nil {
			t.Errorf("the move: %v, and then a read: %v", err, h.read())
		}
	})
}

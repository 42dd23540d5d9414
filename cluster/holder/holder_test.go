package holder_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// loneHolder is a secondary of the only group of two nodes. It has two drives, and holds one shard.
type loneHolder struct {
	*holder.Holder
	rt            *replica.Runtime
	disks         *simfs.FS // /0 and /1
	first, second *objstore.Store
	sg            *state.Group
	id            shard.ID
	data          []byte
}

// twoNodes is a cluster map in which both nodes are holders of the group.
func twoNodes(t *testing.T) *state.Map {
	m := state.New()
	for _, cmd := range []*state.Command{
		{Register: &state.Register{UUID: "a", Addr: "a:1", VNodes: 64, Disk: 1 << 30, Inc: 1, Boot: "a"}},
		{Register: &state.Register{UUID: "b", Addr: "b:1", VNodes: 64, Disk: 1 << 30, Inc: 2, Boot: "b"}},
		{Format: &state.Format{Cluster: "test", Copies: 2, PGs: 1, Level: state.NewestLevel}},
		{InService: &state.InService{Members: []state.Member{{Node: 0, Inc: 1}, {Node: 1, Inc: 2}}}},
	} {
		cmd.ID = fmt.Sprint(m.Index)
		var res state.Result
		if m, res = m.Apply(m.Index+1, cmd); res.Err() != nil {
			t.Fatal(res.Err())
		}
	}
	sg := m.Groups[0]
	sg.Term, sg.Granted, sg.Holders, sg.HoldersAt = 7, 5, []state.NodeID{0, 1}, m.Index
	return m
}

func openStore(t *testing.T, disks *simfs.FS, dir string) *objstore.Store {
	cfg := objstore.Config{Dir: dir, FS: disks, JournalBytesMax: 8 << 20, SegmentBytes: 1 << 20, ReserveBytes: 1 << 20,
		Logger: slog.New(slog.DiscardHandler)}
	if err := errors.Join(disks.Mkdir(dir), objstore.Create(cfg, objstore.Identity{Cluster: "test", Disk: dir})); err != nil {
		t.Fatal(err)
	}
	s, err := objstore.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s.SetScrubRate(0)
	t.Cleanup(func() { s.Close() })
	return s
}

func newLoneHolder(t *testing.T) *loneHolder {
	m := twoNodes(t)
	h := &loneHolder{disks: simfs.New(1), sg: m.Groups[0], data: bytes.Repeat([]byte("shard"), 2000)}
	h.first, h.second = openStore(t, h.disks, "/0"), openStore(t, h.disks, "/1")
	e := replica.New(replica.Config{
		Self:   func() state.Member { return m.Current(1 - h.sg.Primary.Node) },
		Net:    memnet.New().Host("self"),
		Store:  func(state.GroupID) *objstore.Store { return h.first },
		Stores: func() []*objstore.Store { return []*objstore.Store{h.first, h.second} },
		Leased: func() bool { return true },
		Logger: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(e.Close)
	e.MapChanged(m)
	h.Holder, h.rt = e.Holder(), e.Runtime()
	h.id = shard.ID{Group: uint32(h.sg.ID), Key: 1 << 32, Term: 6, N: 1, Size: uint32(len(h.data))}
	if s := h.send(wire.KindShardPut, nil); s != wire.StatusOK {
		t.Fatalf("put: %v", s)
	}
	return h
}

// order gives the holder a valid order for its shard, after change has altered it.
func (h *loneHolder) order(kind wire.Kind, change func(*wire.Header, *wire.ShardOrder)) (wire.Status, []byte) {
	head := wire.Header{Kind: kind, Group: h.id.Group, Term: h.sg.Term, From: h.sg.Primary.Inc, To: h.rt.Self().Inc}
	m := wire.ShardOrder{Index: h.rt.Map().Index, HoldersAt: h.sg.HoldersAt, Hash: stripe.Hash(h.data), Shards: []wire.Shard{holder.ToWire(h.id)}}
	if change != nil {
		change(&head, &m)
	}
	return h.Obey(&head, &m, h.data)
}

func (h *loneHolder) send(kind wire.Kind, change func(*wire.Header, *wire.ShardOrder)) wire.Status {
	status, _ := h.order(kind, change)
	return status
}

func (h *loneHolder) read() error {
	return h.rt.ReadShard(h.rt.Ctx, h.rt.Self().Node, h.id, 0, make([]byte, len(h.data)))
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
		_, meta := h.order(wire.KindShardList, nil)
		if err := h.read(); err != nil || len(meta) != len(new(wire.Shard).Append(nil)) {
			t.Errorf("with one good copy: %v, and a list of %d bytes", err, len(meta))
		}
		if err := h.Move(t.Context(), h.sg.ID, h.first, h.second); err != nil || h.first.Shards().Bytes() != 0 || h.read() != nil {
			t.Errorf("the move: %v, and then a read: %v", err, h.read())
		}
	})
}

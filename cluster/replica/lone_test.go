package replica

import (
	"context"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// lone is one node's engine without a cluster, for what only one exact message or moment shows. It
// has two disks, and is told that it is one of so many nodes, all of which have the only group.
type lone struct {
	*Engine
	g             *group
	agreed        *state.Map
	first, second *objstore.Store
	disks         *simfs.FS // /0 and /1
}

func newLone(t *testing.T, nodes int, primary bool) *lone {
	l := &lone{agreed: state.New(), disks: simfs.New(1)}
	apply := func(cmd *state.Command) {
		cmd.ID = string(rune('a' + l.agreed.Index))
		m, res := l.agreed.Apply(l.agreed.Index+1, cmd)
		if err := res.Err(); err != nil {
			t.Fatal(err)
		}
		l.agreed = m
	}
	var all []state.Member
	for i := range nodes {
		name := string(rune('a' + i))
		all = append(all, state.Member{Node: state.NodeID(i), Inc: uint64(i) + 1})
		apply(&state.Command{Register: &state.Register{UUID: name, Addr: name + ":1", VNodes: 64, Disk: 1 << 30, Inc: uint64(i) + 1, Boot: name}})
	}
	apply(&state.Command{Format: &state.Format{Cluster: "test", Copies: nodes, PGs: 1, Level: state.NewestLevel}})
	apply(&state.Command{InService: &state.InService{Members: all}})
	var stores [2]*objstore.Store
	for i, dir := range []string{"/0", "/1"} {
		cfg := objstore.Config{Dir: dir, FS: l.disks, OpenFilesMax: 1, TableCacheBytes: 1, JournalBytesMax: 8 << 20, SegmentBytes: 1 << 20, ReserveBytes: 1 << 20, Logger: slog.New(slog.DiscardHandler)}
		err := l.disks.Mkdir(dir)
		if err == nil {
			err = objstore.Create(cfg, objstore.Identity{Cluster: "test", Disk: dir})
		}
		if err == nil {
			stores[i], err = objstore.Open(cfg)
		}
		if err != nil {
			t.Fatal(err)
		}
		stores[i].SetScrubRate(0)
	}
	l.first, l.second = stores[0], stores[1]
	self := l.agreed.Groups[0].Primary
	if !primary {
		self = all[1-self.Node]
	}
	unanswered := func(ctx context.Context, _ *state.Command) (state.Result, error) {
		<-ctx.Done()
		return state.Result{}, ctx.Err()
	}
	l.Engine = New(Config{Self: func() state.Member { return self }, Propose: unanswered, Net: memnet.New().Host("self"), Store: func(state.GroupID) *objstore.Store { return l.first }, Leased: func() bool { return true },
		Stores: func() []*objstore.Store { return []*objstore.Store{l.first, l.second} }, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() {
		l.Close()
		l.first.Close()
		l.second.Close()
	})
	l.MapChanged(l.agreed)
	l.g = l.group(l.agreed.Groups[0].ID)
	for serves := false; primary && !serves; time.Sleep(time.Millisecond) {
		l.g.mu.Lock()
		serves = l.g.leading.serves()
		l.g.mu.Unlock()
	}
	return l
}

// move moves the group to the second disk, and lets the first one go.
func (l *lone) move(t *testing.T) {
	t.Helper()
	if err := l.Move(t.Context(), l.g.id, l.second, func() {}); err != nil {
		t.Fatal(err)
	}
	l.first.Close()
}

// hears is a primary's end of a connection.
type hears chan wire.Header

func (h hears) Frame(_ *wire.Conn, f *wire.Frame, _ *wire.Batch) { h <- f.Header }
func (h hears) Closed(*wire.Conn, error)                         {}

// connect gives the engine's end of a connection from a primary, and what that hears.
func connect(t *testing.T) (*wire.Conn, hears) {
	x, y := net.Pipe()
	t.Cleanup(func() { x.Close(); y.Close() })
	heard := make(hears, 10)
	wire.NewConn(y, heard).Start()
	c := wire.NewConn(x, heard)
	c.Start()
	return c, heard
}

// from is the header of a message from the primary, so many terms later.
func (l *lone) from(kind wire.Kind, later uint64) wire.Header {
	sg := l.agreed.Groups[0]
	return wire.Header{Kind: kind, Group: uint32(sg.ID), Term: sg.Term + later, From: sg.Primary.Inc, To: l.self().Inc}
}

// Who proposed a change of a set may take it for decided only when the group goes by the new set.
// In between neither the proposal nor the set would have its commits wait for who joins.
func TestR9DecidedMeansTakenIntoUse(t *testing.T) {
	l := newLone(t, 1, true)
	l.g.mu.Lock() // it takes no map into use
	m := *l.agreed
	m.Index++
	m.Groups = slices.Clone(m.Groups)
	changed := *m.Groups[0]
	m.Groups[0] = &changed
	mapped, waited := make(chan struct{}), make(chan error, 1)
	go func() { l.MapChanged(&m); close(mapped) }()
	for l.Index() < m.Index {
		runtime.Gosched()
	}
	go func() { waited <- l.waitApplied(t.Context(), m.Index) }()
	for range 10000 {
		runtime.Gosched()
	}
	if len(waited) > 0 {
		t.Error("a map is in use, before its groups know it")
	}
	l.g.mu.Unlock()
	<-mapped
	if err := <-waited; err != nil {
		t.Error(err)
	}
}

// A replica that read an entry and a flush of a later term in one go, and hears of no map, does not
// acknowledge the entry by itself; it does when the primary sends it again.
func TestR3EntryBeforeALaterTermIsAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLone(t, 2, false)
		c, heard := connect(t)
		send := func(kind wire.Kind, later uint64, b *wire.Batch) {
			h := l.from(kind, later)
			f := &wire.Frame{Header: h}
			if kind == wire.KindAppend {
				en := objstore.Entry{Kind: objstore.KindNoop, Number: objstore.Number{Term: h.Term - later, LSN: 1}}
				f.Meta = en.AppendHead((&wire.Append{}).Append(nil))
			}
			l.Frame(c, f, b)
		}
		acks := func() (n int) {
			time.Sleep(time.Second)
			for len(heard) > 0 {
				if h := <-heard; h.Kind == wire.KindAcks {
					n++
				}
			}
			return n
		}
		var b wire.Batch
		send(wire.KindAppend, 0, &b)
		send(wire.KindSync, 1, &b)
		b.End()
		if n := acks(); n != 0 {
			t.Errorf("%d acknowledgements to a primary that may be another", n)
		}
		send(wire.KindAppend, 1, &b)
		b.End()
		if n := acks(); n != 1 {
			t.Errorf("%d acknowledgements of what was sent again", n)
		}
	})
}

// A group moves to another disk, and the one it was on is let go of, between the moment when a
// batch takes down that the group is to be durable and the moment when it asks the disk: the other
// disk is asked, at the primary and at a replica.
func TestFailure25FlushWhileItsDiskGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, b, ended := newLone(t, 1, true), wire.Batch{}, make(chan bool, 1)
		l.g.mu.Lock()
		l.g.leading.flush(&wire.Request{Kind: wire.KindFlush, Group: uint32(l.g.id), To: flushFunc(func(ok bool) { ended <- ok })}, &b)
		l.g.mu.Unlock()
		l.move(t)
		b.End()
		if ok := <-ended; !ok {
			t.Error("the flush was not done")
		}

		l = newLone(t, 2, false)
		c, heard := connect(t)
		l.Frame(c, &wire.Frame{Header: l.from(wire.KindSync, 0)}, &b)
		l.move(t)
		b.End()
		if h := <-heard; h.Status != wire.StatusOK {
			t.Errorf("the replica says %v", h.Status)
		}
	})
}

// A node that is asked what its requests wait for may have an entry of a group that its map has not
// brought yet.
func TestWaitsOfAGroupThatTheMapLacks(t *testing.T) {
	l := newLone(t, 2, false)
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	l.g.agree, l.g.log.tail = nil, []*entry{getEntry()}
	l.g.eachWaiting(func(*wire.Request, wire.Wait) {})
	l.g.log.tail = nil
}

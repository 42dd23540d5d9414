package replica_test

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// placeAt has a new program at a place use the VDI.
func (r *one) placeAt(place client.Place) {
	r.T.Helper()
	if err := r.disk.Close(); err != nil {
		r.T.Fatal(err)
	}
	r.guest = r.ProgramWith("near"+r.Now().String(), func(c *client.Config) { c.Place = &place })
	r.disk = r.guest.Disk("d")
}

// beside has a new program on m's machine use the VDI, and read from that secondary.
func (r *one) beside(m *world.Machine) {
	r.T.Helper()
	r.placeAt(client.Place{Hosts: []string{m.Host}})
	r.readsFrom(r.primary, 1)
	time.Sleep(100 * time.Millisecond)
	r.readsFrom(m, 1)
}

// readsFrom checks the first block, and which machine answered.
func (r *one) readsFrom(m *world.Machine, want byte) {
	r.T.Helper()
	reads := &m.Node().Engine().Stats.Reads
	before := reads.Load()
	if got := r.read(0); got != want || reads.Load() != before+1 {
		r.T.Fatalf("read %d, want %d; %s answered %d reads", got, want, m.Host, reads.Load()-before)
	}
}

func isOwnRead(x *world.Message) bool { return x.Kind == wire.KindRead && x.Flags&wire.FlagOwn != 0 }

func TestR26ProgramReadsFromItsMachine(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		m := r.others[1]
		r.beside(m)
		r.write(0, 2)
		r.readsFrom(m, 2)

		got := make([]byte, 100)
		if _, err := r.disk.ReadAt(got, r.off(0)+7); err != nil || !bytes.Equal(got, fill(2)[:100]) {
			t.Errorf("a part of a block: %v, %v", got, err)
		}
		if st := &m.Node().Engine().Stats; st.OwnReads.Load() != 3 || st.OwnReadBytes.Load() != 2*4096+100 {
			t.Errorf("counted %d reads of %d bytes", st.OwnReads.Load(), st.OwnReadBytes.Load())
		}

		// A primary on the machine is as near as a secondary there.
		r.placeAt(client.Place{Hosts: []string{m.Host, r.primary.Host}})
		for range 3 {
			r.readsFrom(r.primary, 2)
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func TestR26ProgramReadsFromItsZone(t *testing.T) {
	rooms := func(m *world.Machine, o *daemon.Options) { o.Node.Zone = fmt.Sprint("room", m.Host[len(m.Host)-1]%2) }
	withOne(t, world.Options{Nodes: 6, Copies: 2, Setup: rooms}, func(t *testing.T, r *one) {
		zone := func(m *world.Machine) string { return r.Map().Node(m.Node().Self().Node).Zone }
		m := r.others[0]
		all := r.Machines()
		neighbour := all[slices.IndexFunc(all, func(x *world.Machine) bool { return x != m && zone(x) == zone(m) })]
		for _, c := range []struct {
			place client.Place
			from  *world.Machine
		}{
			{client.Place{Zone: zone(m)}, m},
			{client.Place{Hosts: []string{neighbour.Host}}, m},
			{client.Place{Boot: r.Map().Node(neighbour.Node().Self().Node).Boot}, m},
			{client.Place{Zone: zone(r.primary), Hosts: []string{m.Host}}, r.primary},
			{client.Place{Zone: "cellar"}, r.primary},
			{client.Place{}, r.primary},
		} {
			r.placeAt(c.place)
			r.readsFrom(r.primary, 1)
			time.Sleep(100 * time.Millisecond)
			r.readsFrom(c.from, 1)
		}

		// A node's own NBD server does the same.
		r.moveTo(neighbour)
		time.Sleep(100 * time.Millisecond)
		r.readsFrom(m, 1)
	})
}

// The first large read of a group fetches only the mark from the primary.
func TestR26LargeReadAsksForTheMarkFirst(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		r.placeAt(client.Place{Hosts: []string{r.others[0].Host}})
		var fromPrimary atomic.Int64
		r.when(func(x *world.Message) world.Fate {
			if x.Kind == wire.KindRead && x.From == r.primary.Host {
				fromPrimary.Add(int64(len(x.Data)))
				return world.Fate(50 * time.Millisecond) // the secondary's connection is ready by then
			}
			return world.Arrives
		})
		got := make([]byte, wire.BulkBytes+1)
		if _, err := r.disk.ReadAt(got, r.off(0)+1); err != nil || got[4094] != 1 || got[4095] != 0 {
			t.Errorf("read %v: %v", got[4094:4096], err)
		}
		if n := fromPrimary.Load(); n != 0 || r.guest.Stats.OwnReads.Load() != 1 {
			t.Errorf("the primary sent %d bytes", n)
		}
	})
}

// Whatever is wrong with the secondary, the guest waits at most once and briefly, and comes back
// to it afterwards.
func TestR26SecondaryInTroubleDoesNotDisturb(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		m := r.others[0]
		ownReads := func(f func(x *world.Message) world.Fate) func() {
			return func() {
				r.when(func(x *world.Message) world.Fate {
					if isOwnRead(x) {
						return f(x)
					}
					return world.Arrives
				})
			}
		}
		for _, c := range []struct {
			name  string
			cause func()
			waits int // reads that may take longer than 100 ms
		}{
			{"cut off", func() { r.Net.Cut(m.Host, r.guest.Host) }, 1},
			{"loses reads", ownReads(func(*world.Message) world.Fate { return world.Lost }), 2},
			{"breaks connections", ownReads(func(*world.Message) world.Fate { return world.Breaks }), 0},
			{"denies", ownReads(func(x *world.Message) world.Fate { return x.Refuse(wire.StatusDenied) }), 0},
			{"hung", m.Pause, 1},
			{"dead", m.Kill, 1},
		} {
			r.beside(m)
			c.cause()
			waits := 0
			for end := r.Now() + 2500*time.Millisecond; r.Now() < end; time.Sleep(50 * time.Millisecond) {
				began := r.Now()
				r.readsFrom(r.primary, 1)
				if took := r.Now() - began; took > 400*time.Millisecond {
					t.Errorf("%s: a read took %v", c.name, took)
				} else if took > 100*time.Millisecond {
					waits++
				}
			}
			if waits > c.waits {
				t.Errorf("%s: %d reads waited", c.name, waits)
			}
			r.when(nil)
			r.Net.HealAll()
			if c.name == "hung" {
				m.Resume()
			} else if c.name == "dead" {
				r.start(m)
			}
			r.settled()
			before := r.guest.Stats.OwnReads.Load()
			r.Until(10*time.Second, c.name+": the secondary answers again", func() bool {
				return r.read(0) == 1 && r.guest.Stats.OwnReads.Load() > before
			})
		}
	})
}

func TestR26MalformedReadIsRefused(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		c, v, g := r.hello("x", 1, r.others[0]), r.Map().Working("d"), r.group()
		defer c.Close()
		last := r.last(r.primary).LSN
		mark := (&wire.Mark{Term: g.Term, Commit: last, Last: last}).Append(nil)
		good := wire.IO{Key: uint64(v.Root)<<32 | uint64(r.index), Gen: v.Gen, Vid: v.Vid, Len: 4096, CRCs: mark}
		for name, change := range map[string]func(*wire.IO, *wire.Header){
			"":             func(*wire.IO, *wire.Header) {},
			"no mark":      func(io *wire.IO, _ *wire.Header) { io.CRCs = nil },
			"no bytes":     func(io *wire.IO, _ *wire.Header) { io.Len = 0 },
			"beyond":       func(io *wire.IO, _ *wire.Header) { io.Off = objstore.ObjectSize - 1 },
			"other family": func(io *wire.IO, _ *wire.Header) { io.Key += 1 << 32 },
			"other object": func(io *wire.IO, _ *wire.Header) { io.Key++ },
			"old session":  func(io *wire.IO, _ *wire.Header) { io.SessGen = v.SessGen + 1 },
			"no group":     func(_ *wire.IO, h *wire.Header) { h.Group = 1 << 30 },
		} {
			io, h := good, wire.Header{Kind: wire.KindRead, Flags: wire.FlagOwn, Group: uint32(g.ID), Term: g.Term}
			change(&io, &h)
			a, _, data, err := c.Do(r.Ctx, h, io.Append(nil), nil)
			if ok := name == ""; err != nil || (a.Status == wire.StatusOK) != ok || (len(data) > 0) != ok {
				t.Errorf("%q: %v with %d bytes, %v", name, a.Status, len(data), err)
			}
		}
	})
}

package replica_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// cold has daemons keep hardly any file open and hardly any table in memory.
func cold(_ *world.Machine, o *daemon.Options) {
	o.Node.Store.OpenFilesMax, o.Node.Store.TableCacheBytes = 1, 1
}

// A disk that dies under a primary costs no client an error, whatever it was just doing for whom:
// every call to it fails from the k-th on, while everything is read (cold, after a restart) and
// some of it written.
func TestFailure25ADiskThatDiesCostsNoReaderAnError(t *testing.T) {
	for _, writes := range []bool{false, true} {
		for k := int64(0); k < 50; k += 1 + k/5 {
			t.Run(fmt.Sprintf("writes %v, call %d", writes, k), func(t *testing.T) {
				dyingDisk(t, writes, k, func(op string) error { return syscall.EIO })
			})
		}
	}
}

// The same where a file system turns read-only, or shuts itself down, before anything was written:
// a file cannot be opened any more, and that is no bad copy.
func TestFailure25AFileSystemThatEndsCostsNoReaderAnError(t *testing.T) {
	for name, fails := range map[string]func(op string) error{
		"read-only": func(op string) error {
			switch op {
			case "open", "create", "link", "write", "mkdir", "remove", "rename", "allocate", "setxattr":
				return syscall.EROFS
			}
			return nil
		},
		"shut down": func(op string) error { return syscall.EUCLEAN },
		"unplugged": func(op string) error { return syscall.ENXIO },
	} {
		for k := int64(0); k < 20; k += 1 + k/2 {
			t.Run(fmt.Sprintf("%s, call %d", name, k), func(t *testing.T) { dyingDisk(t, k%2 == 1, k, fails) })
		}
	}
}

func dyingDisk(t *testing.T, writes bool, k int64, fails func(op string) error) {
	world.Run(t, world.Options{Groups: 4, Setup: cold}, func(t *testing.T, w *world.World) {
		const objects = 6
		w.Create("d", objects*objstore.ObjectSize)
		d := w.Program("guest").Disk("d")
		content := func(i int64) []byte { return bytes.Repeat([]byte{byte(i + 1)}, 4*objstore.BlockSize) }
		write := func(i int64) error {
			return d.Do(&client.Op{Kind: wire.KindWrite, Off: uint64(i) * objstore.ObjectSize, Len: 4 * objstore.BlockSize, Data: content(i), FUA: true})
		}
		for i := range int64(objects) {
			if err := write(i); err != nil {
				t.Fatal(err)
			}
		}
		var n *world.Machine
		for _, m := range w.Machines() {
			if err := m.Node().Stores()[0].Checkpoint(); err != nil {
				t.Fatal(err)
			}
			if m.Node().Self() == w.Map().Groups[0].Primary {
				n = m
			}
		}
		var calls atomic.Int64
		n.Disturb(func(op, name string) error {
			if op != "statfs" && !strings.Contains(name, "/epoch") && calls.Add(1) > k {
				return fails(op)
			}
			return nil
		})
		for i := range int64(2 * objects) {
			i %= objects
			got := make([]byte, 4*objstore.BlockSize)
			if _, err := d.ReadAt(got, i*objstore.ObjectSize); err != nil || !bytes.Equal(got, content(i)) {
				t.Errorf("read of object %d: %v", i, err)
			}
			if writes {
				if err := write(i); err != nil {
					t.Errorf("write of object %d: %v", i, err)
				}
			}
		}
	})
}

// lookAt has a cold node look at another object of the group: after that it has no table of the
// first in memory.
func (r *one) lookAt(list ...*world.Machine) {
	r.T.Helper()
	key := objstore.MakeKey(objstore.Vid(r.Map().Working("d").Root), r.sibling())
	for _, m := range list {
		if u, err := m.Node().Stores()[0].Group(objstore.GroupID(r.id)).Unit(key); err != nil || u == nil {
			r.T.Fatalf("%v %v", u, err)
		}
	}
}

// sibling is another object of the disk in the same group.
func (r *one) sibling() uint32 {
	i := r.index + 1
	for r.Map().GroupFor(r.Map().Working("d"), i) != r.id {
		i++
	}
	return i
}

// withSibling is scrubbed on cold nodes, with a second object.
func withSibling(t *testing.T, f func(t *testing.T, r *one, want []byte)) {
	t.Helper()
	scrubbedWith(t, world.Options{Setup: cold}, func(t *testing.T, r *one, want []byte) {
		if _, err := r.disk.WriteAt(fill(1), int64(r.sibling())*objstore.ObjectSize); err != nil {
			t.Fatal(err)
		}
		r.checkpoint(r.Machines()...)
		f(t, r, want)
	})
}

// A block that was written anew while the replicas were asked for a good copy of what it was: they
// have what is newer, and that is no loss.
func TestRule12WrittenWhileCopiesAreAskedFor(t *testing.T) {
	scrubbed(t, func(t *testing.T, r *one, want []byte) {
		asked := make(chan struct{})
		var once atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			if m.Kind != wire.KindFetch || m.Answer {
				return world.Arrives
			}
			if !once.Swap(true) {
				close(asked)
			}
			return world.Fate(300 * time.Millisecond)
		})
		r.rot(r.primary)
		scrubbing(r.World, "1T")
		if !answered(asked, 20*time.Second) {
			t.Fatal("no good copy is asked for")
		}
		r.put(make([]byte, len(want)))
		time.Sleep(2 * time.Second)
		if n := r.primary.Node().Engine().Stats.RotLeft.Load(); n != 0 {
			t.Errorf("%d blocks are called lost, though all copies are good", n)
		}
		r.Whole()
	})
}

// full leaves disks no room.
func (r *one) full(want []byte) {
	r.T.Helper()
	for _, m := range r.Machines() {
		m.FS().SetCapacity(m.FS().Used()+1<<20, 0)
	}
	for off := r.off(int64(len(want) / objstore.BlockSize)); ; off += int64(len(want)) {
		s, _, _ := r.tell("filler", request{kind: wire.KindWrite, off: off, data: want})
		if s == wire.StatusNoSpace {
			return
		} else if s != wire.StatusOK {
			r.T.Fatal(s)
		}
	}
}

// With disks that have no room for a repair, what is rotten is read from a good copy all the same.
func TestFailure24RottenBlockOnAFullDiskIsRead(t *testing.T) {
	scrubbed(t, func(t *testing.T, r *one, want []byte) {
		r.rot(r.primary)
		r.full(want)
		for _, off := range []int{0, 512} {
			r.disk.Holds(want[off:len(want)-off], r.off(0)+int64(off), "with full disks")
		}
		if n := r.primary.Node().Engine().Stats.Repaired.Load(); n != 0 {
			t.Errorf("%d blocks were repaired: the disks were not full", n)
		}
	})
}

// A replica that cannot say whether its copy is good has not said that it is not.
func TestFailure24SilentReplicaIsNoBadCopy(t *testing.T) {
	withSibling(t, func(t *testing.T, r *one, want []byte) {
		r.lookAt(r.others...)
		var failing atomic.Bool
		failing.Store(true)
		for _, m := range r.others {
			m.Disturb(func(op, name string) error {
				if failing.Load() && op == "size" && strings.Contains(name, "/obj/") {
					return syscall.ENOMEM
				}
				return nil
			})
		}
		r.rot(r.primary)
		time.AfterFunc(time.Second, func() { failing.Store(false) })
		began := time.Now()
		r.disk.Holds(want, r.off(0), "while the others could not say")
		if time.Since(began) < time.Second {
			t.Error("nobody was silent")
		}
	})
}

// A replica that has not got a block's newest entry yet has not said that there is no good copy of
// it (R16).
func TestR16RepairWaitsForAnUncommittedWrite(t *testing.T) {
	scrubbed(t, func(t *testing.T, r *one, want []byte) {
		r.when(lose(wire.KindAppend))
		done := make(chan struct{})
		go func() { r.put(make([]byte, len(want))); close(done) }()
		time.Sleep(100 * time.Millisecond)
		r.checkpoint(r.primary)
		r.rot(r.primary)
		r.primary.Node().Stores()[0].SetScrubRate(1 << 40)
		time.Sleep(time.Second)
		if answered(done, 0) {
			t.Error("a write is answered that nobody else has")
		}
		if n := r.primary.Node().Engine().Stats.RotLeft.Load(); n != 0 {
			t.Errorf("%d blocks are called lost, though nobody has them yet", n)
		}
		r.when(nil)
		if !answered(done, 30*time.Second) {
			t.Error("the write is not answered")
		}
		scrubbing(r.World, "1T")
		r.Until(5*time.Minute, "it is repaired afterwards", func() bool { return r.primary.Node().Engine().Stats.RotRepaired.Load() > 0 })
		r.Whole()
	})
}

// What was read from others while the primary's lease ran out is not answered: another may have
// been the primary meanwhile.
func TestInvariant4ReadAroundAFullDiskWithoutALease(t *testing.T) {
	scrubbedWith(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one, want []byte) {
		r.rot(r.primary)
		r.full(want)
		r.disk.Holds(want, r.off(0), "around what is rotten")
		fetched := make(chan struct{})
		var fetches atomic.Int64
		r.when(func(m *world.Message) world.Fate {
			// the first is for a repair, which has no room
			if m.Kind != wire.KindFetch || !m.Answer || m.To != r.primary.Host || fetches.Add(1) != 2 {
				return world.Arrives
			}
			close(fetched)
			return world.Fate(2500 * time.Millisecond)
		})
		q := &wire.Request{Kind: wire.KindRead, Client: "x", Epoch: 1, Dst: make([]byte, len(want))}
		for _, m := range r.Machines() {
			if m.Node().IsLeader() {
				r.Net.Cut(m.Host, r.primary.Host)
			}
		}
		h, io := r.wire(request{off: r.off(0), n: uint32(len(want)), by: r.primary.Node().Map()})
		q.Group, q.Term, q.IO = h.Group, h.Term, io
		submit(r.primary, q)
		if q.Status == wire.StatusOK {
			t.Error("answered without a lease")
		} else if !answered(fetched, 0) {
			t.Errorf("%v, before others were asked", q.Status)
		}
	})
}

// A disk that fails between two parts of one request has failed; it is not full.
func TestFailure25DiskFailsWithinOneRequest(t *testing.T) {
	scrubbed(t, func(t *testing.T, r *one, want []byte) {
		store := r.primary.Node().Stores()[0]
		r.write(int64(len(want)/objstore.BlockSize), 1) // for a flush to have something to do
		var reads atomic.Int64
		var dead atomic.Bool
		r.primary.Disturb(func(op, name string) error {
			// the last edge's block
			if op == "read" && strings.Contains(name, "/obj/") && reads.Add(1) == 2 {
				dead.Store(true)
				store.SyncWait() // who flushes at the same time finds out
			}
			if dead.Load() && op != "read" && op != "statfs" {
				return syscall.EIO
			}
			return nil
		})
		if err := r.disk.ZeroAt(r.off(0)+512, 3*objstore.BlockSize); err != nil {
			t.Error(err)
		}
		if !dead.Load() || store.Err() == nil {
			t.Error("the disk works")
		}
		r.disk.Holds(make([]byte, 3*objstore.BlockSize), r.off(0)+512, "afterwards")
	})
}

// A primary whose disk fails gives the group also to a replica that it could not take out of the
// set and suspects of not answering: it has a copy, and we have none.
func TestFailure25SuspectTakesOverFromAFailedDisk(t *testing.T) {
	scrubbedWith(t, world.Options{Nodes: 5, Disks: 2}, func(t *testing.T, r *one, want []byte) {
		dir := r.dir(r.primary)
		old, is, heir := r.primary, r.primary.Node().Self(), r.others[0]
		r.others[1].Kill()
		r.Until(10*time.Second, "the set is two", func() bool { return len(r.group().InSync) == 2 })
		r.when(func(m *world.Message) world.Fate {
			if m.From == old.Host && m.To == heir.Host && (m.Kind == wire.KindAppend || m.Kind == wire.KindSync) {
				return world.Lost
			}
			return world.Arrives
		})
		written := r.writing(40, 1) // min-copies is 2: who does not take it stays
		r.Until(20*time.Second, "it is suspected", func() bool { return old.Node().Engine().Suspects(r.id) })
		old.Disturb(fails(dir))
		r.disk.Holds(want, r.off(0), "by who was suspected")
		if r.group().Primary != heir.Node().Self() {
			t.Errorf("it did not take over: %+v", r.group())
		}
		if r.group().Lost() {
			t.Error("the group is called lost")
		}
		if !heir.Node().Engine().NamesGone(r.id) { // R10: also if one copy were enough
			t.Error("writes do not wait, though the set names one whose disk has failed")
		}
		r.others[1].Start() // writes wait for another, and go on with it
		if !answered(written, 20*time.Second) {
			t.Error("the write is not answered")
		}
		r.put(want)
		if g := r.group(); slices.Contains(g.InSync, is) || len(g.InSync) != 2 {
			t.Errorf("in sync: %v", g.InSync)
		}
		if heir.Node().Engine().NamesGone(r.id) {
			t.Error("writes wait, though the set names nobody else any more")
		}
	})
}

// Who is brought up to date by a primary with a rotten block gets a good copy of it, from another.
func TestFailure24SourceOfAResyncIsHealedFirst(t *testing.T) {
	scrubbed(t, func(t *testing.T, r *one, want []byte) {
		back := r.others[1]
		back.Kill()
		r.put(bytes.Repeat([]byte("written!"), 8<<10))
		r.checkpoint(r.primary, r.others[0])
		r.primary.Disturb(func(op, name string) error {
			if op == "read" && strings.Contains(name, "/obj/") {
				return syscall.EIO
			}
			return nil
		})
		back.Start()
		r.Until(30*time.Second, "it is back", r.WholeNow)
		r.primary.Disturb(nil)
		if u, err := back.Node().Stores()[0].Group(objstore.GroupID(r.id)).Unit(r.key()); err != nil || u == nil || hasBad(u) {
			t.Errorf("blocks came as bad: %+v, %v", u, err)
		}
		r.Whole()
	})
}

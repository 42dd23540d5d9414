package simulation

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// filled is a cluster of three nodes that holds one disk of 28 MiB, whose bytes it returns.
func filled(t *testing.T) (w *sim, want []byte) {
	w = newSim(t, 7, beginning{})
	for range 3 {
		w.addMachine("", 64)
	}
	if !w.format(3) {
		t.FailNow()
	}
	w.create("disk", false)
	want = make([]byte, volumeBytes)
	rand.NewChaCha8([32]byte{1}).Read(want)
	d := w.Program("writer").Disk("disk")
	if _, err := d.WriteAt(want, 0); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(d.Flush(), d.Close()); err != nil {
		t.Fatal(err)
	}
	for _, m := range w.machines {
		for _, st := range m.Node().Stores() {
			if err := st.Checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
	}
	return w, want
}

// rotten flips a bit in n blocks of each object file on a machine's disk.
func (m *machine) rotten(n int) (flipped int) {
	for name, size := range m.FS().Files() {
		if !strings.Contains(name, "/obj/") || size <= 1<<20 {
			continue
		}
		for i := range n { // data begins at 1 MiB
			if err := m.FS().Flip(name, (1<<20+int64(i)*7*blockBytes+100)*8); err != nil {
				m.w.t.Fatal(err)
			}
			flipped++
		}
	}
	return flipped
}

// What the scrub of a node finds on its disk is repaired, whether the node is the group's primary
// or a secondary. Nobody reads or asks.
func TestScrubbedRotIsRepaired(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		w, want := filled(t)
		defer w.endAll()
		m := w.machines[1]
		n := m.rotten(5)
		w.scrub()
		stats := &m.Node().Engine().Stats
		w.until(time.Minute, "all that rotted is repaired", func() bool { return stats.RotRepaired.Load() == int64(n) })
		if bad := m.Node().Stores()[0].Scrub().Bad; n == 0 || bad != int64(n) {
			t.Errorf("%d blocks rotted, the scrub found %d", n, bad)
		}
		w.equal()
		got := make([]byte, len(want))
		if _, err := w.Program("reader").Disk("disk").ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read: %v", err)
		}
	})
}

// beside is what happens while some of what rotted is not repaired yet, on a cluster with two good
// copies of everything.
var beside = []func(d *driver){(*driver).kill, (*driver).power, (*driver).restart, (*driver).partition, (*driver).isolate, (*driver).pause, (*driver).resets, (*driver).slow,
	func(d *driver) { // all at once, and all come back at once
		d.w.event("all lose their power")
		d.down(world.Power, d.present()...)
		for _, u := range d.undo {
			u()
		}
		d.undo = nil
	}}

// rot has bits flip on one machine's disk, while all copies are there, and mostly something else
// happen before they are repaired. No other disk rots before everything is whole again.
func (d *driver) rot() {
	w := d.w
	if w.copies < 2 || !d.wellAgain() {
		d.skip()
		return
	}
	m := d.machine()
	w.event("%d bits flip on the disk of %s", m.flips(d.r, 1+d.r.IntN(30)), m.Host)
	if w.copies > 2 && d.r.IntN(4) > 0 {
		w.pass(500 * time.Millisecond)
		beside[d.r.IntN(len(beside))](d)
		w.pass(3 * time.Second)
	}
	w.until(healTime, "all copies are there again", d.wellAgain)
	w.until(healTime, "what rotted is repaired", func() bool { w.scrub(); return w.rotten() == 0 })
	// with tables that only memory has whole another disk may not rot
	for _, m := range w.machines {
		if n := m.Node(); n != nil {
			for _, st := range n.Stores() {
				st.Checkpoint()
			}
		}
	}
}

// holdsBlocks says that a file is an object or a shard.
func holdsBlocks(name string) bool {
	return strings.Contains(name, "/obj/") || strings.Contains(name, "/shards/")
}

// flips changes n bits of what is written in a machine's objects and shards.
func (m *machine) flips(r *rand.Rand, n int) (flipped int) {
	fs := m.FS()
	var names []string
	for name := range fs.Files() {
		if holdsBlocks(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for range n {
		if len(names) == 0 {
			break
		}
		name := names[r.IntN(len(names))]
		if at := written(fs, name); len(at) > 0 && fs.Flip(name, at[r.IntN(len(at))]*objstore.BlockSize*8+r.Int64N(objstore.BlockSize*8)) == nil {
			flipped++
		}
	}
	return flipped
}

// written are the places of a file, in blocks, where there is anything but zeros.
func written(fs *simfs.FS, name string) (list []int64) {
	f, err := fs.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	b := make([]byte, objstore.BlockSize)
	size, _ := f.Size()
	for at := range (size + objstore.BlockSize - 1) / objstore.BlockSize {
		if n, _ := f.ReadAt(b, at*objstore.BlockSize); len(bytes.Trim(b[:n], "\x00")) > 0 {
			list = append(list, at)
		}
	}
	return list
}

// rotten counts what is bad on all replicas, and groups that nobody looked at: they were changing
// hands.
func (w *sim) rotten() (bad int) {
	looked := map[uint32]bool{}
	for _, m := range w.machines {
		if n := m.Node(); n != nil {
			left := 0
			n.Engine().Check(w.Ctx, nil, func(p replica.CheckProgress) {
				left = int(p.Left)
				for _, id := range p.Checked {
					looked[id] = true
				}
			})
			bad += left
		}
	}
	return bad + len(w.Map().Groups) - len(looked)
}

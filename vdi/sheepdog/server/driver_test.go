package server_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
	sd "github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

const object = 4 << 20

// run gives f a cluster that serves the protocol to all hosts.
func run(t *testing.T, f func(t *testing.T, w *world.World)) {
	world.Run(t, world.Options{Setup: func(_ *world.Machine, o *daemon.Options) { o.Sheepdog = daemon.ReachAll }}, f)
}

// driver sends what QEMU's block driver sends. Like that one it keeps the inode in memory, has one
// connection for data and a new one for each other request, and repeats what got no answer.
type driver struct {
	w          *world.World
	host, node string
	flags      uint16 // of requests for objects
	data       net.Conn
	id         uint32

	name  string
	inode sd.Inode
	index []uint32
}

func qemu(w *world.World, host string, node int) *driver {
	return &driver{w: w, host: host, node: w.Machine(node).Host + world.Port, flags: sd.FlagCache}
}

// tgt differs by its flags and its shared lock.
func tgt(w *world.World, host string, node int) *driver {
	d := qemu(w, host, node)
	d.flags |= sd.FlagTGT
	return d
}

func is(t testing.TB, got, want error) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func (d *driver) dial() net.Conn {
	var nc net.Conn
	d.w.Until(time.Minute, "the node listens", func() bool {
		var err error
		nc, err = d.w.Net.Host(d.host).Dial(d.node, time.Second)
		return err == nil
	})
	return nc
}

func exchange(nc net.Conn, r sd.Request, payload, into []byte) (sd.Answer, error) {
	if r.Length = uint32(len(payload) + len(into)); payload != nil {
		r.Flags |= sd.FlagWrite
	}
	nc.SetDeadline(time.Now().Add(2 * time.Minute))
	return sd.Exchange(nc, r, payload, into)
}

func (d *driver) control(r sd.Request, payload, into []byte) (sd.Answer, error) {
	nc := d.dial()
	defer nc.Close()
	return exchange(nc, r, payload, into)
}

func (d *driver) must(r sd.Request, payload, into []byte) sd.Answer {
	d.w.T.Helper()
	a, err := d.control(r, payload, into)
	if err != nil {
		d.w.T.Fatalf("%+v: %v", r, err)
	}
	return a
}

func (d *driver) io(r sd.Request, payload, into []byte) (err error) {
	r.ID, r.Flags = d.id, r.Flags|d.flags
	d.id++
	for range 3 {
		_, err = exchange(d.data, r, payload, into)
		if _, refused := err.(sd.Result); refused || err == nil {
			break
		}
		d.data.Close()
		d.data = d.dial()
	}
	return err
}

func nameOnly(name string) []byte { return sd.Names(name, "")[:sd.NameBytes] }

func (d *driver) create(name string, size uint64, base uint32) (uint32, error) {
	defaults := d.must(sd.Request{Version: 1, Op: sd.OpDefaults}, nil, nil)
	a, err := d.control(sd.Request{Op: sd.OpNew, Size: size, Base: base, Shift: defaults.Shift}, nameOnly(name), nil)
	return a.Vid, err
}

func (d *driver) lockType() uint32 { return uint32(d.flags & sd.FlagTGT / sd.FlagTGT) }

func (d *driver) tryOpen(name, tag string) error {
	d.name, d.data, d.id = name, d.dial(), 0
	a, err := d.control(sd.Request{Version: 1, Op: sd.OpLock, Lock: d.lockType()}, sd.Names(name, tag), nil)
	if err != nil {
		d.data.Close()
		return err
	}
	d.load(a.Vid, sd.InodeBytes)
	return nil
}

func (d *driver) open(name, tag string) *driver {
	d.w.T.Helper()
	is(d.w.T, d.tryOpen(name, tag), nil)
	return d
}

func (d *driver) close() {
	d.must(sd.Request{Op: sd.OpRelease, Base: d.inode.Vid, Lock: d.lockType()}, []byte(d.name+"\x00"), nil)
	d.data.Close()
}

// load reads the first n bytes of an inode.
func (d *driver) load(vid uint32, n int) {
	b := make([]byte, n)
	d.must(sd.Request{Op: sd.OpRead, Flags: d.flags, Object: sd.KindInode.Of(vid, 0)}, nil, b)
	d.inode = sd.ParseInode((*[sd.HeaderBytes]byte)(b))
	if n > sd.HeaderBytes {
		d.index = make([]uint32, 16)
		binary.Decode(b[sd.HeaderBytes:], binary.LittleEndian, d.index)
	}
}

func (d *driver) reload(tag string) {
	d.load(d.must(sd.Request{Version: 1, Op: sd.OpLookup}, sd.Names(d.name, tag), nil).Vid, sd.HeaderBytes)
}

func (d *driver) inodeWrite(off int) sd.Request {
	return sd.Request{Op: sd.OpWrite, Flags: d.flags, Object: sd.KindInode.Of(d.inode.Vid, 0), Offset: uint64(off)}
}

func (d *driver) truncate(size uint64) {
	d.inode.Size = size
	d.must(d.inodeWrite(0), d.inode.Bytes()[:], nil)
}

func (d *driver) setEntry(i int, vid uint32) error {
	d.index[i] = vid
	return d.io(d.inodeWrite(sd.HeaderBytes+4*i), binary.LittleEndian.AppendUint32(nil, vid), nil)
}

func sector(b byte) []byte { return bytes.Repeat([]byte{b}, 512) }

// tryWrite fills one sector.
func (d *driver) tryWrite(off int, b byte) error {
	if d.inode.Frozen != 0 && d.id == 0 {
		if err := d.branch(d.inode.Vid); err != nil {
			return err
		}
	}
	if end := uint64(off + 512); end > d.inode.Size {
		d.truncate(end)
	}
	i := off / object
	r := sd.Request{Op: sd.OpWrite, Object: sd.KindData.Of(d.inode.Vid, uint32(i)), Offset: uint64(off % object)}
	if d.index[i] != d.inode.Vid {
		if r.Op = sd.OpCreate; d.index[i] != 0 {
			r.Flags, r.Source = sd.FlagCOW, sd.KindData.Of(d.index[i], uint32(i))
		}
	}
	err := d.io(r, sector(b), nil)
	if err == sd.ReadOnly {
		d.reload("")
		return d.tryWrite(off, b)
	}
	if err == nil && r.Op == sd.OpCreate {
		return d.setEntry(i, d.inode.Vid)
	}
	return err
}

func (d *driver) write(off int, b byte) {
	d.w.T.Helper()
	is(d.w.T, d.tryWrite(off, b), nil)
}

func (d *driver) holds(off int, b byte) {
	d.w.T.Helper()
	got := sector(0)
	if vid := d.index[off/object]; vid != 0 {
		is(d.w.T, d.io(sd.Request{Op: sd.OpRead, Object: sd.KindData.Of(vid, uint32(off/object)), Offset: uint64(off % object)}, nil, got), nil)
	}
	if !bytes.Equal(got, sector(b)) {
		d.w.T.Fatalf("%s has %d at %d, want %d", d.name, got[0], off, b)
	}
}

func (d *driver) flush() {
	is(d.w.T, d.io(sd.Request{Op: sd.OpFlush, Object: sd.KindInode.Of(d.inode.Vid, 0)}, nil, nil), nil)
}

func (d *driver) snapshot(tag string) {
	d.inode.Tag = tag
	d.must(d.inodeWrite(0), d.inode.Bytes()[:], nil)
	a := d.must(sd.Request{Op: sd.OpNew, Size: d.inode.Size, Base: d.inode.Vid, Snapshot: 1}, nameOnly(d.name), nil)
	d.load(a.Vid, sd.HeaderBytes)
}

// branch makes a working VDI of the snapshot that is loaded. The deletion names base.
func (d *driver) branch(base uint32) error {
	r := sd.Request{Op: sd.OpNew, Size: d.inode.Size, Base: d.inode.Vid}
	if _, err := d.control(sd.Request{Op: sd.OpDelete, Base: base}, nameOnly(d.name), nil); err != nil && err != sd.NoVDI {
		r.Snapshot = 1
	}
	a, err := d.control(r, nameOnly(d.name), nil)
	if err == nil {
		d.load(a.Vid, sd.InodeBytes)
	}
	return err
}

// deleteSnapshot first zeroes the index of the disk that is open, from its first object on.
func (d *driver) deleteSnapshot(number uint32) {
	first, end := 0, int((d.inode.Size+object-1)/object)
	for first < end && d.index[first] == 0 {
		first++
	}
	d.must(d.inodeWrite(sd.HeaderBytes+4*first), make([]byte, 4*(end-first)), nil)
	d.must(sd.Request{Version: 1, Op: sd.OpLock, Snapshot: number}, sd.Names(d.name, ""), nil)
	d.must(sd.Request{Op: sd.OpDelete, Snapshot: number}, sd.Names(d.name, ""), nil)
}

// lists checks the snapshots of a name: number, tag and the size of the saved memory.
func (d *driver) lists(name, want string) {
	d.w.T.Helper()
	bitmap := make([]byte, sd.BitmapBytes)
	d.must(sd.Request{Op: sd.OpReadVDIs}, nil, bitmap)
	got := ""
	for vid := state.HashName(name); bitmap[vid/8]>>(vid%8)&1 != 0; vid++ {
		var b [sd.HeaderBytes]byte
		d.must(sd.Request{Op: sd.OpRead, Object: sd.KindInode.Of(vid, 0)}, nil, b[:])
		if n := sd.ParseInode(&b); n.Name == name && n.Frozen != 0 {
			got += fmt.Sprintf("(%d %s %d)", n.Number, n.Tag, n.VMState)
		}
	}
	if got != want {
		d.w.T.Fatalf("%s has the snapshots %s, want %s", name, got, want)
	}
}

// collect deletes a snapshot, and waits until its vid is gone.
func collect(w *world.World, name, tag string) {
	r := w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: tag}})
	w.Until(10*time.Minute, "the snapshot is collected", func() bool { return w.Map().VDI(r.Vid) == nil })
}

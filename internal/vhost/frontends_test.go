package vhost

import (
	"bytes"
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/vhost/vhosttest"
)

// Cloud Hypervisor and Firecracker share a library that reads replies of a fixed length, without a
// time limit. These are the messages of Cloud Hypervisor, as its source has them.
func TestCloudHypervisorsMessages(t *testing.T) {
	r := started(t)
	ask := func(kind proto.Kind, length int, body []byte, fds ...int) []byte {
		t.Helper()
		reply, err := r.Call(kind, body, fds...)
		if err != nil || len(reply.Body) != length {
			t.Fatalf("message %d: reply %+v, %v; want %d bytes", kind, reply, err, length)
		}
		reply.CloseFDs()
		return reply.Body
	}
	for _, offset := range []uint64{0, 256} {
		request := append(proto.Words(offset|60<<32, 1), make([]byte, 56)...)
		if b := ask(proto.GetConfig, len(request), request); !bytes.Equal(b[:12], request[:12]) || le.Uint64(b[12:]) != diskBytes/512 {
			t.Errorf("the configuration at %d is %x", offset, b)
		}
	}
	ask(proto.SetConfig, 8, append(proto.Words(32|1<<32), 1, 0, 0, 0, 1))

	fd, shared, err := vhosttest.SharedMemory(32 * 4096)
	must(t, err)
	defer unix.Close(fd)
	defer unix.Munmap(shared)
	table, fds := proto.Words(32, 0, uint64(len(r.Memory)), vhosttest.HostBase, 0), []int{r.MemoryFD}
	for zone := uint64(1); zone < 32; zone++ {
		table, fds = append(table, proto.Words(zone<<32, 4096, zone<<32, zone*4096)...), append(fds, fd)
	}
	ask(proto.SetMemTable, 8, table, fds...)
	r.do(proto.TypeRead, 0, 31<<32, 512)
	ask(proto.SetLogBase, 16, proto.Words(4097, 0), fd)

	ask(proto.ResetOwner, 8, nil)
	r.add(0, proto.TypeFlush, 0, 0, 0)
	r.quiet()
	ask(proto.GetInflightFD, 24, proto.Words(0, 0, 2|vhosttest.RingSize<<16))
	must(t, r.Start())
	r.answered(0, proto.StatusOK)
}

func TestRefusedHypervisorIsDisconnected(t *testing.T) {
	r := newRig(t, Config{})
	r.disk.refuse.Store(true)
	must(t, r.Connect(r.path))
	if _, err := r.Size(); err != vhosttest.ErrRefused {
		t.Fatalf("size: %v", err)
	}
	if _, err := r.Conn.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("after the refusal: %v", err)
	}
}

// With dynamic-memslots, QEMU cuts one large file into many regions. Mapped from the file's
// beginning, they would not fit into the address space.
func TestVirtioMemSlots(t *testing.T) {
	r := started(t)
	reply, err := r.Call(proto.GetMaxMemSlots, nil)
	if err != nil || le.Uint64(reply.Body) < 509 {
		t.Fatalf("reply %+v, %v", reply, err)
	}
	const slots, slotBytes, base = 508, 4 << 30, 1 << 40
	fd, err := unix.MemfdCreate("virtio-mem", unix.MFD_CLOEXEC)
	must(t, err)
	defer unix.Close(fd)
	must(t, unix.Ftruncate(fd, slots*slotBytes))
	for i := range uint64(slots) {
		at := i * 3 % slots * slotBytes // not in order
		r.call(proto.AddMemReg, proto.Words(0, base+at, slotBytes, base+at, at), fd)
	}
	const across = 300*slotBytes - 256
	r.disk.mu.Lock()
	r.disk.data[511] = 7
	r.disk.mu.Unlock()
	r.do(proto.TypeRead, 0, base+across, 512)
	got := make([]byte, 512)
	if _, err := unix.Pread(fd, got, across); err != nil || got[511] != 7 {
		t.Errorf("read %d, %v", got[511], err)
	}
}

func TestHugePagesAreNotReserved(t *testing.T) {
	const size = 1 << 40
	fd, err := unix.MemfdCreate("virtio-mem", unix.MFD_CLOEXEC|unix.MFD_HUGETLB)
	if err != nil {
		t.Skip("no huge pages:", err)
	}
	defer unix.Close(fd)
	must(t, unix.Ftruncate(fd, size))
	r := started(t)
	r.call(proto.AddMemReg, proto.Words(0, size, size-4096, size, 4096), fd)
	r.do(proto.TypeFlush, 0, 0, 0)
}

// QEMU 7.2 misses a restart of the server while its guest is suspended, and omits the handshake.
func TestUnawareHypervisorCanStopItsRings(t *testing.T) {
	r := started(t)
	r.Disconnect()
	var err error
	r.Conn, err = net.DialUnix("unix", nil, &net.UnixAddr{Name: r.path})
	must(t, err)
	must(t, r.Start())
	if next, err := r.Stop(0); err != nil || next != r.q.UsedIndex() {
		t.Errorf("the ring stops at %d: %v", next, err)
	}
}

func TestDeviceThatNeverRanHasPartedWhenUnplugged(t *testing.T) {
	r := newRig(t, Config{})
	must(t, r.Connect(r.path))
	_, err := r.Size()
	must(t, err)
	r.Disconnect()
	r.server.turn <- struct{}{} // the disk has been closed
	if <-r.server.turn; !r.disk.peer.Load().(Peer).Parted() {
		t.Error("the hypervisor is expected back")
	}
}

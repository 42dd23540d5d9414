// Package vhosttest plays a hypervisor and its guest's virtio-blk driver, for tests and benchmarks
// of a vhost-user-blk server. It needs no KVM.
package vhosttest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
)

var le = binary.LittleEndian

const (
	// RingSize is the number of descriptors of each queue.
	RingSize = 256
	// HostBase is the hypervisor's address of the guest's address 0.
	HostBase = 0x7f00_0000_0000

	queueBytes = 16 << 10
	timeout    = time.Minute
)

// Guest is a virtual machine with one disk. Its memory and its rings outlive a connection.
type Guest struct {
	Memory   []byte // the rings are at its beginning
	MemoryFD int
	Queues   []*Queue
	Without  uint64 // features that the driver does not accept

	// These are set by Connect.
	Conn     *net.UnixConn
	Channel  *net.UnixConn // the server's messages; nil if it sends none
	Features uint64

	protocol uint64
	inflight *proto.Message
	free     uint64
}

// NewGuest makes a guest with so many bytes of memory for buffers. Close it.
func NewGuest(queues, bytes int) (*Guest, error) {
	g := &Guest{free: uint64(queues * queueBytes)}
	var err error
	if g.MemoryFD, g.Memory, err = SharedMemory(queues*queueBytes + bytes); err != nil {
		return nil, err
	}
	for i := range queues {
		q, err := newQueue(g, uint64(i*queueBytes))
		if err != nil {
			return nil, err
		}
		g.Queues = append(g.Queues, q)
	}
	return g, nil
}

// SharedMemory creates and maps a file in memory.
func SharedMemory(bytes int) (fd int, b []byte, err error) {
	if fd, err = unix.MemfdCreate("guest", unix.MFD_CLOEXEC); err == nil {
		err = unix.Ftruncate(fd, int64(bytes))
	}
	if err == nil {
		b, err = unix.Mmap(fd, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	return fd, b, err
}

// Alloc returns the address of a buffer of whole pages.
func (g *Guest) Alloc(bytes int) uint64 {
	at := g.free
	g.free += uint64(bytes+4095) &^ 4095
	return at
}

// Call sends a message, and waits until the server has handled it.
func (g *Guest) Call(kind proto.Kind, body []byte, fds ...int) (*proto.Message, error) {
	g.Conn.SetDeadline(time.Now().Add(timeout))
	m := &proto.Message{Kind: kind, Flags: proto.FlagNeedReply, Body: body, FDs: fds}
	if err := m.Write(g.Conn); err != nil {
		return nil, err
	}
	return proto.Read(g.Conn)
}

// Connect connects to a server, negotiates, and shares the memory.
func (g *Guest) Connect(path string) (err error) {
	g.Disconnect()
	if g.Conn, err = net.DialUnix("unix", nil, &net.UnixAddr{Name: path}); err != nil {
		return err
	}
	ask := func(kind proto.Kind, body []byte, fds ...int) uint64 {
		var reply *proto.Message
		if err == nil {
			reply, err = g.Call(kind, body, fds...)
		}
		if err != nil || len(reply.Body) < 8 {
			return 0
		}
		return le.Uint64(reply.Body)
	}
	g.Features = ask(proto.GetFeatures, nil) &^ (g.Without | proto.FeatureLogAll)
	g.protocol = ask(proto.GetProtocolFeatures, nil) &
		(proto.ProtocolMQ | proto.ProtocolLog | proto.ProtocolReplyAck | proto.ProtocolBackendReq | proto.ProtocolConfig | proto.ProtocolInflight)
	ask(proto.SetProtocolFeatures, proto.Words(g.protocol))
	ask(proto.SetOwner, nil)
	ask(proto.SetFeatures, proto.Words(g.Features))
	ask(proto.SetMemTable, proto.Words(1, 0, uint64(len(g.Memory)), HostBase, 0), g.MemoryFD)
	if err != nil || g.protocol&proto.ProtocolBackendReq == 0 {
		return err
	}
	var theirs int
	if g.Channel, theirs, err = socketPair(); err == nil {
		ask(proto.SetBackendReqFD, nil, theirs)
		unix.Close(theirs)
	}
	return err
}

// ErrRefused says that the server cannot open its disk.
var ErrRefused = errors.New("the server refused to describe its disk")

// Size asks for the disk's size in bytes, as a hypervisor does when it starts.
func (g *Guest) Size() (uint64, error) {
	const configBytes = 60
	reply, err := g.Call(proto.GetConfig, append(proto.Words(configBytes<<32), make([]byte, 4+configBytes)...))
	switch {
	case err != nil:
		return 0, err
	case len(reply.Body) < 20:
		return 0, ErrRefused
	}
	return le.Uint64(reply.Body[12:]) * proto.SectorBytes, nil
}

// Start starts all queues.
func (g *Guest) Start() (err error) {
	tell := func(kind proto.Kind, body []byte, fds ...int) {
		if err == nil {
			_, err = g.Call(kind, body, fds...)
		}
	}
	if g.protocol&proto.ProtocolInflight != 0 && g.inflight == nil {
		if g.inflight, err = g.Call(proto.GetInflightFD, proto.Words(0, 0, uint64(len(g.Queues))|RingSize<<16)); err != nil {
			return err
		}
	}
	if g.inflight != nil {
		tell(proto.SetInflightFD, g.inflight.Body, g.inflight.FDs...)
	}
	for i, q := range g.Queues {
		index := uint64(i)
		tell(proto.SetVringNum, proto.Words(index|RingSize<<32))
		tell(proto.SetVringBase, proto.Words(index|uint64(q.UsedIndex())<<32))
		tell(proto.SetVringAddr, proto.Words(index, HostBase+q.Desc, HostBase+q.Used, HostBase+q.Avail, q.Used))
		tell(proto.SetVringErr, proto.Words(index), q.fault)
		tell(proto.SetVringCall, proto.Words(index), q.call)
		tell(proto.SetVringKick, proto.Words(index), q.kick)
		tell(proto.SetVringEnable, proto.Words(index|1<<32))
	}
	return err
}

// Stop stops a queue, and returns the index of the next request that the server would take.
func (g *Guest) Stop(queue int) (uint16, error) {
	reply, err := g.Call(proto.GetVringBase, proto.Words(uint64(queue)))
	if err != nil {
		return 0, fmt.Errorf("stop queue %d: %w", queue, err)
	}
	return le.Uint16(reply.Body[4:]), nil
}

// Disconnect closes the connection, if there is one.
func (g *Guest) Disconnect() {
	for _, c := range []*net.UnixConn{g.Conn, g.Channel} {
		if c != nil {
			c.Close()
		}
	}
}

// DropInflight forgets the inflight memory, as QEMU does in a migration, a reset and loadvm.
func (g *Guest) DropInflight() {
	if g.inflight != nil {
		g.inflight.CloseFDs()
		g.inflight = nil
	}
}

// Close ends the guest.
func (g *Guest) Close() {
	g.Disconnect()
	g.DropInflight()
	for _, q := range g.Queues {
		unix.Close(q.kick)
		unix.Close(q.call)
		unix.Close(q.fault)
	}
	unix.Munmap(g.Memory)
	unix.Close(g.MemoryFD)
}

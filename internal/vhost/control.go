package vhost

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
)

var le = binary.LittleEndian

const (
	protocolFeatures = proto.ProtocolMQ | proto.ProtocolLog | proto.ProtocolReplyAck | proto.ProtocolBackendReq |
		proto.ProtocolConfig | proto.ProtocolInflight | proto.ProtocolMemSlots
	deviceFeatures = proto.FeatureSegMax | proto.FeatureFlush | proto.FeatureMQ | proto.FeatureLogAll |
		proto.FeatureIndirect | proto.FeatureEventIndex | proto.FeatureProtocol | proto.FeatureVersion1

	regionsMax  = 512 // QEMU's limit; it demands 509 for virtio-mem with dynamic-memslots
	regionBytes = 32  // in a message
)

// A handler carries out a message. It fills in the reply's body if the message has a reply.
type handler func(c *conn, m, reply *proto.Message) error

// handlers has each message with the least length of its body, and its number of descriptors.
var handlers = map[proto.Kind]struct {
	body, fds int
	handle    handler
}{
	proto.GetFeatures:         {0, 0, (*conn).getFeatures},
	proto.SetFeatures:         {8, 0, (*conn).setFeatures},
	proto.SetOwner:            {0, 0, (*conn).setOwner},
	proto.ResetOwner:          {0, 0, (*conn).disableRings},
	proto.GetProtocolFeatures: {0, 0, constant(protocolFeatures)},
	proto.SetProtocolFeatures: {8, 0, ignore},
	proto.GetQueueNum:         {0, 0, constant(queuesMax)},
	proto.GetMaxMemSlots:      {0, 0, constant(regionsMax)},
	proto.GetConfig:           {12, 0, (*conn).getConfig},
	proto.SetConfig:           {12, 0, ignore}, // the guest has written a field that we do not offer
	proto.SetBackendReqFD:     {0, 1, (*conn).setChannel},
	proto.SetMemTable:         {8, 0, (*conn).setMemTable},
	proto.AddMemReg:           {8 + regionBytes, 1, (*conn).addRegion},
	proto.RemMemReg:           {8 + regionBytes, 0, (*conn).removeRegion},
	proto.SetLogBase:          {16, 1, (*conn).setLog},
	proto.GetInflightFD:       {20, 0, (*conn).getInflight},
	proto.SetInflightFD:       {20, 1, (*conn).setInflight},
	proto.SetVringNum:         {8, 0, ofRing(setSize)},
	proto.SetVringAddr:        {40, 0, ofRing(setAddresses)},
	proto.SetVringBase:        {8, 0, ofRing(setBase)},
	proto.GetVringBase:        {8, 0, ofRing(getBase)},
	proto.SetVringEnable:      {8, 0, ofRing(setEnabled)},
	proto.SetVringKick:        {8, 1, ofRing(setKick)},
	proto.SetVringCall:        {8, 0, ofRing(setCall)},
	proto.SetVringErr:         {8, 0, ofRing(setFault)},
}

// handle carries out one message. An error ends the connection.
func (c *conn) handle(m *proto.Message) error {
	defer m.CloseFDs()
	h, known := handlers[m.Kind]
	switch {
	case !known:
		return fmt.Errorf("message %d is not supported", m.Kind)
	case len(m.Body) < h.body || len(m.FDs) < h.fds:
		return fmt.Errorf("message %d has only %d bytes and %d descriptors", m.Kind, len(m.Body), len(m.FDs))
	}
	reply := &proto.Message{Kind: m.Kind, Flags: proto.FlagReply}
	defer reply.CloseFDs()
	if err := h.handle(c, m, reply); err != nil {
		return fmt.Errorf("message %d: %w", m.Kind, err)
	}
	if err := c.startRings(); err != nil {
		return err
	}
	if reply.Body == nil && m.Flags&proto.FlagNeedReply != 0 {
		reply.Body = proto.Words(0)
	}
	if reply.Body == nil {
		return nil
	}
	return reply.Write(c.nc)
}

func ignore(*conn, *proto.Message, *proto.Message) error { return nil }

func constant(n uint64) handler {
	return func(_ *conn, _, reply *proto.Message) error {
		reply.Body = proto.Words(n)
		return nil
	}
}

func (c *conn) setOwner(_, _ *proto.Message) error {
	c.greeted = true
	return nil
}

func (c *conn) getFeatures(_, reply *proto.Message) error {
	reply.Body = proto.Words(deviceFeatures | proto.FeatureDiscard | proto.FeatureWriteZeroes)
	if c.srv.cfg.ReadOnly {
		reply.Body = proto.Words(deviceFeatures | proto.FeatureReadOnly)
	}
	return nil
}

// setFeatures also begins and ends the dirty log, while the rings run.
func (c *conn) setFeatures(m, _ *proto.Message) error {
	c.features = le.Uint64(m.Body)
	c.updateQueues()
	return nil
}

// disableRings is how older versions of Cloud Hypervisor reset the device.
func (c *conn) disableRings(_, _ *proto.Message) error {
	for _, r := range c.rings {
		if r == nil {
			continue
		}
		r.enabled = false
		if err := r.stop(); err != nil {
			return err
		}
	}
	return nil
}

func (c *conn) setChannel(m, _ *proto.Message) error { return c.channel.set(m.TakeFD()) }

// setMemTable replaces all regions.
//
//	| count 4 | padding 4 | region ... |
func (c *conn) setMemTable(m, _ *proto.Message) error {
	count := le.Uint32(m.Body)
	if int64(count) != int64(len(m.FDs)) || len(m.Body) < 8+len(m.FDs)*regionBytes {
		return fmt.Errorf("%d regions in %d bytes, with %d descriptors", count, len(m.Body), len(m.FDs))
	}
	var regions []*region
	for i, fd := range m.FDs {
		r, err := mapRegion(m.Body[8+i*regionBytes:], fd)
		if err != nil {
			newMemory(regions).release()
			return err
		}
		regions = append(regions, r)
	}
	c.setMemory(regions)
	return nil
}

func (c *conn) addRegion(m, _ *proto.Message) error {
	if len(c.memory.regions) >= regionsMax {
		return fmt.Errorf("more than %d regions of memory", regionsMax)
	}
	r, err := mapRegion(m.Body[8:], m.FDs[0])
	if err == nil {
		c.setMemory(append(slices.Clone(c.memory.regions), r))
	}
	return err
}

func (c *conn) removeRegion(m, _ *proto.Message) error {
	guest, size := le.Uint64(m.Body[8:]), le.Uint64(m.Body[16:])
	c.setMemory(slices.DeleteFunc(slices.Clone(c.memory.regions), func(r *region) bool {
		return r.guest == guest && uint64(len(r.bytes)) == size
	}))
	return nil
}

func (c *conn) setMemory(regions []*region) {
	old := c.memory
	c.memory = newMemory(regions)
	c.updateQueues()
	old.release()
}

// setLog replaces the dirty log. QEMU takes any reply, but Cloud Hypervisor waits for these 16
// bytes.
//
//	| size 8 | offset 8 |
func (c *conn) setLog(m, reply *proto.Message) error {
	log, err := mapWhole(m)
	if err != nil {
		return err
	}
	old := c.dirty
	c.dirty, reply.Body = log, m.Body[:16]
	c.updateQueues()
	unmap(old)
	return nil
}

// getInflight creates the memory that the hypervisor keeps for our successor.
//
//	| size 8 | offset 8 | queues 2 | ring size 2 | padding |
func (c *conn) getInflight(m, reply *proto.Message) error {
	fd, err := unix.MemfdCreate("vhost-inflight", unix.MFD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("memfd_create", err)
	}
	c.noteReset()
	size := inflightBytes(min(int(le.Uint16(m.Body[16:])), queuesMax))
	reply.FDs, reply.Body = []int{fd}, append(proto.Words(uint64(size), 0), m.Body[16:]...)
	return os.NewSyscallError("ftruncate", unix.Ftruncate(fd, int64(size)))
}

func (c *conn) setInflight(m, _ *proto.Message) error {
	if c.runs() {
		return errors.New("new inflight memory while a queue runs")
	}
	mem, err := mapWhole(m)
	if err != nil {
		return err
	}
	unmap(c.inflight)
	c.inflight = mem
	if c.predecessor, err = c.inflight.adopt(); err != nil {
		return err
	}
	if c.inflight.isStale() {
		c.refuseStale()
	} else {
		c.rewind.stale.Store(false)
	}
	c.sign()
	return nil
}

func (c *conn) runs() bool {
	return slices.ContainsFunc(c.rings[:], func(r *vring) bool { return r != nil && r.running != nil })
}

// ofRing makes the handler of a message whose body begins with a ring's index.
func ofRing(f func(r *vring, m, reply *proto.Message) error) handler {
	return func(c *conn, m, reply *proto.Message) error {
		index := le.Uint32(m.Body)
		if m.Kind == proto.SetVringCall || m.Kind == proto.SetVringErr {
			index &= 0xff // the next bit says that there is no descriptor
		}
		r, err := c.ring(index)
		if err != nil {
			return err
		}
		return f(r, m, reply)
	}
}

func setSize(r *vring, m, _ *proto.Message) error {
	n := le.Uint32(m.Body[4:])
	if n == 0 || n > ringSizeMax || n&(n-1) != 0 {
		return fmt.Errorf("a queue size of %d: use a power of two up to %d", n, ringSizeMax)
	}
	r.size = uint16(n)
	return nil
}

// setAddresses has no effect on a running ring. QEMU repeats it when a migration begins.
//
//	| index 4 | flags 4 | descriptors 8 | used 8 | available 8 | used, in the dirty log 8 |
func setAddresses(r *vring, m, _ *proto.Message) error {
	r.descAt, r.usedAt, r.availAt = le.Uint64(m.Body[8:]), le.Uint64(m.Body[16:]), le.Uint64(m.Body[24:])
	return nil
}

// setBase only notes the number. After a kill the hypervisor cannot know it, so a ring starts where
// its ledger says.
func setBase(r *vring, m, _ *proto.Message) error {
	r.base = le.Uint16(m.Body[4:])
	return nil
}

func getBase(r *vring, m, reply *proto.Message) error {
	if err := r.stop(); err != nil {
		return err
	}
	r.setKick(nil)
	reply.Body = le.AppendUint32(m.Body[:4:4], uint32(r.base))
	return nil
}

func setEnabled(r *vring, m, _ *proto.Message) error {
	if r.enabled = le.Uint32(m.Body[4:]) != 0; r.enabled {
		return nil
	}
	return r.stop()
}

func setKick(r *vring, m, _ *proto.Message) error {
	if err := r.stop(); err != nil {
		return err
	}
	r.setKick(nil) // first: the new descriptor may be for the same eventfd
	if err := unix.SetNonblock(m.FDs[0], true); err != nil {
		return os.NewSyscallError("fcntl", err)
	}
	r.setKick(os.NewFile(uintptr(m.TakeFD()), "kick"))
	return r.kick.SetReadDeadline(time.Time{}) // fails unless Go's poller can wait for it
}

// setCall signals once, since an interrupt may have gone to the old descriptor.
func setCall(r *vring, m, _ *proto.Message) error {
	err := r.call.set(m.TakeFD())
	if r.running != nil {
		r.call.signal()
	}
	return err
}

func setFault(r *vring, m, _ *proto.Message) error { return r.fault.set(m.TakeFD()) }

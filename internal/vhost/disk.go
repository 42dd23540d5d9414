package vhost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// The disk is opened when the hypervisor asks for its size, or starts a ring. A hypervisor that is
// starting asks first, and is refused if the disk cannot be opened. One that reconnects only starts
// its rings, and their requests wait. It is never disconnected for that: QEMU 7.2 stands still
// while it waits for a reply.

const (
	turnWait     = 5 * time.Second // for the last connection's requests and flush
	openPause    = 500 * time.Millisecond
	sizeInterval = time.Second
	logInterval  = 10 // seconds between two lines about failures

	segmentsMax       = 126     // what a ring of 128 takes without indirect descriptors
	discardSectorsMax = 1 << 21 // 1 GiB
	zeroSectorsMax    = 1 << 18 // 128 MiB, which may have to be written
	configBytes       = 256     // the most that may be asked for
)

// opening is a connection's way to its disk.
type opening struct {
	predecessor string // from the inflight memory
	once        sync.Once
	opener      sync.WaitGroup
	tried       chan struct{} // closed after the first attempt
	opened      chan struct{} // closed when disk is set
	disk        Disk
}

func (o *opening) isOpen() bool {
	select {
	case <-o.opened:
		return true
	default:
		return false
	}
}

func (c *conn) beginOpen() {
	predecessor := c.predecessor
	c.once.Do(func() { c.opener.Go(func() { c.openDisk(predecessor) }) })
}

// openDisk tries until the disk is open or the connection has ended.
func (c *conn) openDisk(predecessor string) {
	tried := sync.OnceFunc(func() { close(c.tried) })
	defer tried()
	for {
		err := c.openOnce(predecessor)
		if err == nil {
			close(c.opened)
			return
		}
		if c.ctx.Err() == nil && c.mayLog() {
			next := "see `sheep vdi lock list` and `sheep status`"
			if errors.Is(err, fs.ErrNotExist) {
				next = "see `sheep vdi list`; after a rollback, restart the guest's QEMU"
			}
			c.log.Warn("cannot open the disk: a new guest is refused, and a running one waits", "err", err, "next", next)
		}
		if tried(); wait.Sleep(c.ctx, openPause) != nil {
			return
		}
	}
}

func (c *conn) openOnce(predecessor string) (err error) {
	select {
	case c.srv.turn <- struct{}{}:
	case <-time.After(turnWait):
		return errors.New("another hypervisor uses this socket, or its last requests are still pending")
	case <-c.ctx.Done():
		return context.Cause(c.ctx)
	}
	if c.disk, err = c.srv.backend.Open(c.ctx, predecessor); err != nil {
		<-c.srv.turn
	}
	return err
}

func (c *conn) closeDisk() {
	if c.opener.Wait(); !c.isOpen() {
		return
	}
	if err := c.disk.Close(); err != nil {
		c.log.Warn("cannot close the disk", "err", err, "next", "see `sheep status`")
	}
	<-c.srv.turn
}

// sign leaves the disk's signature for a successor.
func (c *conn) sign() {
	if c.isOpen() && c.inflight != nil {
		c.inflight.sign(c.disk.Signature())
	}
}

func (c *conn) mayLog() bool {
	now, last := time.Now().Unix(), c.lastLog.Load()
	return (now >= last+logInterval || now < last) && c.lastLog.CompareAndSwap(last, now)
}

// errRefused ends the connection of a hypervisor that is starting. openDisk has logged the reason.
var errRefused = errors.New("the disk cannot be opened")

// getConfig replies with a part of the device's configuration. It refuses with an empty body, as
// the specification says, and then disconnects: Cloud Hypervisor and Firecracker would wait for the
// rest.
//
//	| offset 4 | length 4 | flags 4 | bytes |
func (c *conn) getConfig(m, reply *proto.Message) error {
	offset, length := uint64(le.Uint32(m.Body)), uint64(le.Uint32(m.Body[4:]))
	if offset >= configBytes { // Cloud Hypervisor before version 51 counts from there
		offset -= configBytes
	}
	if offset+length > configBytes {
		return fmt.Errorf("%d bytes at %d are beyond the configuration", length, offset)
	}
	c.beginOpen()
	select {
	case <-c.tried:
	case <-c.ctx.Done():
	}
	if !c.isOpen() {
		return errors.Join(errRefused, reply.Write(c.nc))
	}
	c.told = c.disk.Size()
	reply.Body = append(m.Body[:12:12], configuration(c.told)[offset:offset+length]...)
	return nil
}

// configuration is struct virtio_blk_config.
func configuration(size uint64) []byte {
	b := make([]byte, configBytes)
	le.PutUint64(b, size/proto.SectorBytes)
	le.PutUint32(b[12:], segmentsMax)
	le.PutUint16(b[34:], queuesMax)
	le.PutUint32(b[36:], discardSectorsMax)
	le.PutUint32(b[40:], 1) // range in a discard
	le.PutUint32(b[44:], 8) // sectors to which it should be aligned
	le.PutUint32(b[48:], zeroSectorsMax)
	le.PutUint32(b[52:], 1) // range in a write of zeroes
	b[56] = 1               // which may free space
	return b
}

// reportSize has the hypervisor ask for the size, unless it knows the current one. So it also
// learns of a resize while no server ran. QEMU ignores the message while the device is stopped.
func (c *conn) reportSize() {
	if c.isOpen() && c.runs() && c.told != c.disk.Size() {
		c.channel.write((&proto.Message{Kind: proto.ConfigChange}).Bytes())
	}
}

package nvme

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// version is that of the specification which controllers report: 1.4.
const version = 1<<16 | 4<<8

// capabilities are the queue size, contiguous queues, 7.5 s to become ready, and the NVM commands.
const capabilities = (queueEntries - 1) | 1<<16 | 15<<24 | 1<<37

var (
	errShutDown = errors.New("the host has shut the controller down")
	errReset    = errors.New("the host has reset the controller")
)

// fabrics handles a fabrics command.
func (q *queue) fabrics(cmd *proto.Command, data []byte) answer {
	switch kind := cmd.FabricsType(); {
	case (kind == proto.Connect) != (q.c == nil):
		return answer{status: proto.SequenceError}
	case kind == proto.Connect:
		return q.connect(cmd, data)
	case kind == proto.AuthSend || kind == proto.AuthReceive:
		return q.authenticate(cmd, data)
	case !q.admitted:
		return answer{status: proto.NeedsAuth}
	case q.id == 0 && kind == proto.PropertyGet:
		return q.c.property(cmd.Dword(11))
	case q.id == 0 && kind == proto.PropertySet && cmd.Dword(11) == proto.PropConfig:
		return answer{status: q.c.configure(cmd.Dword(12))}
	}
	return answer{status: proto.InvalidField}
}

// invalidParameter refuses a Connect for the field at an offset in its command or data.
func invalidParameter(offset uint64, inData bool) answer {
	if inData {
		offset |= 1 << 16
	}
	return answer{status: proto.ConnectInvalid, result: offset}
}

// connect makes a stranger a queue of a new or an existing controller.
func (q *queue) connect(cmd *proto.Command, data []byte) answer {
	if len(data) != proto.ConnectLen || uint16(cmd.Dword(10)) != 0 {
		return answer{status: proto.ConnectFormat}
	}
	id, entries := uint16(cmd.Dword(10)>>16), cmd.Dword(11)&0xffff+1
	hostID, controllerID := [16]byte(data), proto.LE.Uint16(data[16:])
	subsystem, host := proto.Text(data[256:512]), proto.Text(data[512:768])
	keepAlive, discovery := time.Duration(cmd.Dword(12))*time.Millisecond, subsystem == DiscoveryNQN
	switch {
	case CheckNQN(subsystem) != nil:
		return invalidParameter(256, true)
	case CheckNQN(host) != nil:
		return invalidParameter(512, true)
	case id > ioQueuesMax || id > 0 && discovery:
		return invalidParameter(42, false)
	case entries < 2 || entries > queueEntries:
		return invalidParameter(44, false)
	case id == 0 && controllerID != proto.AnyController:
		return invalidParameter(16, true)
	case id == 0 && (keepAlive > keepAliveMax || keepAlive == 0 && !discovery):
		q.srv.warn("NVMe host refused: set --keep-alive-tmo to between 1 and 120", "host", host, "from", q.conn.RemoteAddr())
		return invalidParameter(48, false)
	}
	info, status := q.mayConnect(subsystem, host)
	if status != proto.OK {
		return answer{status: status}
	}
	var c *controller
	if id == 0 {
		c = &controller{
			srv: q.srv, admin: q, subsystem: subsystem, host: host, hostID: hostID, discovery: discovery,
			authenticates: len(info.Secrets) > 0, keepAlive: keepAlive, born: time.Now(),
			leads: make(chan context.Context, 1), changed: make(chan struct{}),
		}
		c.ctx, c.cancel = context.WithCancelCause(context.Background())
		c.left, c.leave = context.WithCancelCause(context.Background())
		c.info.Store(&info)
		if !q.srv.register(c, info.Slot) {
			return answer{status: proto.ConnectBusy}
		}
	} else if c = q.srv.find(subsystem, controllerID); c == nil || c.host != host || c.hostID != hostID {
		return answer{status: proto.ConnectBusy} // its controller may just have ended (NV6)
	}
	q.c, q.id, q.entries, q.joined = c, id, entries, id == 0
	if len(info.Secrets) > 0 {
		return answer{result: uint64(c.id) | proto.AuthRequired}
	}
	q.welcome()
	return answer{result: uint64(c.id)}
}

// mayConnect asks the Backend about a host. An unknown subsystem and a forbidden one look alike.
func (q *queue) mayConnect(subsystem, host string) (info Subsystem, status proto.Status) {
	var err error
	if subsystem == DiscoveryNQN {
		_, err = q.srv.backend.Discover(host)
	} else if info, err = q.srv.backend.Lookup(subsystem, host); err == nil && (info.Slot < 0 || info.Slot > SlotMax) {
		err = fmt.Errorf("slot %d is out of range", info.Slot)
	}
	switch {
	case final(err):
		q.refused(subsystem, host, err)
		return info, proto.ConnectRefused
	case err != nil:
		q.srv.warn("NVMe host must try again", "subsystem", subsystem, "host", host, "err", err)
		return info, proto.ConnectBusy
	}
	return info, proto.OK
}

func (q *queue) refused(subsystem, host string, err error) {
	q.srv.warn("NVMe host refused", "subsystem", subsystem, "host", host, "from", q.conn.RemoteAddr(), "err", err)
	if report := q.srv.cfg.Refused; report != nil {
		report(q.conn.RemoteAddr(), subsystem, host, err)
	}
}

// welcome admits a queue whose host has proven what it must. Only now can an I/O queue affect its
// controller.
func (q *queue) welcome() {
	if q.id == 0 {
		q.c.secretsVersion.Store(q.auth.version)
	}
	if q.id == 0 && q.c.attachment != nil {
		q.c.attachment.Reauthenticated(q.auth.version)
	}
	if q.admitted {
		return
	}
	if admit := q.srv.cfg.Admit; admit != nil && !q.c.discovery {
		if err := admit(q.conn, q.c.subsystem, q.c.host); err != nil {
			q.close(err)
			return
		}
	}
	if q.id != 0 && !q.c.join(q) {
		q.close(errors.New("the controller has ended, or has this queue already"))
		return
	}
	q.admitted, q.joined = true, true
	if q.id == 0 {
		q.c.heard()
	} else {
		q.timer.Stop()
	}
	if !q.c.discovery {
		q.srv.mu.Lock()
		defer q.srv.mu.Unlock()
		q.srv.trustLocked(q)
	}
}

// heard restarts the keep-alive timer. Linux sends its first Keep Alive only when all its queues
// are connected, so that one may take longer.
func (c *controller) heard() {
	switch {
	case c.keepAlive == 0:
		c.admin.timer.Reset(keepAliveMax)
	case c.heardKeepAlive:
		c.admin.timer.Reset(c.keepAlive)
	default:
		c.admin.timer.Reset(max(c.keepAlive, handshakeTimeout))
	}
}

func (c *controller) property(offset uint32) answer {
	switch offset {
	case proto.PropCapabilities:
		return answer{result: capabilities}
	case proto.PropVersion:
		return answer{result: version}
	case proto.PropConfig:
		return answer{result: uint64(c.config)}
	case proto.PropStatus:
		status := uint64(c.config & proto.ConfigEnable) // as StatusReady
		if c.config&proto.ConfigShutdown != 0 {
			status |= proto.StatusShutDown
		} else if status != 0 && c.ctx.Err() != nil {
			status = proto.StatusFatal
		}
		return answer{result: status}
	}
	return answer{status: proto.InvalidField}
}

// configure enables a controller, once, or ends it.
func (c *controller) configure(config uint32) proto.Status {
	was, is := c.config&proto.ConfigEnable != 0, config&proto.ConfigEnable != 0
	c.config = config
	switch {
	case config&proto.ConfigShutdown != 0:
		c.leave(errShutDown)
		c.end(errShutDown)
	case was && !is: // the host keeps its device, and connects again (NV10)
		c.leave(errReset)
		c.end(errReset)
	case is && !was && c.ctx.Err() == nil:
		if err := c.attach(); err != nil {
			c.admin.refused(c.subsystem, c.host, err)
			c.end(err)
			return proto.ConnectRefused
		}
		c.srv.enable(c)
		c.refresh() // a Refresh since Connect has not seen this controller
	}
	return proto.OK
}

// attach announces the controller to the Backend, and starts its goroutine.
func (c *controller) attach() error {
	if c.discovery {
		return nil
	}
	a, err := c.srv.backend.Attach(c.describe())
	if err == nil {
		c.attachment = a
		c.srv.running.Go(c.takeTurns)
	}
	return err
}

package initiator

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"

	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

const (
	adminEntries = 32
	ioEntries    = 128
)

// open connects a queue, and authenticates on it if the target asks.
func (c *Controller) open(id uint16, entries int) (*queue, error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.IOTimeout)
	defer cancel()
	conn, err := c.cfg.Dial(ctx, c.addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	q, err := newQueue(c, conn, entries)
	stop()
	c.mu.Lock()
	if err = errors.Join(err, c.Err()); err == nil {
		c.queues = append(c.queues, q)
		c.readers.Go(func() { c.giveUp(q.read()) })
	}
	c.mu.Unlock()
	if err != nil {
		conn.Close()
		return nil, err
	}
	data, hostID := make([]byte, proto.ConnectLen), sha256.Sum256([]byte(c.cfg.Host+c.cfg.Machine))
	copy(data, hostID[:16])
	proto.LE.PutUint16(data[16:], c.id)
	copy(data[256:512], c.cfg.Subsystem)
	copy(data[512:768], c.cfg.Host)
	result, err := q.fabrics(proto.Connect, data, nil, uint32(id)<<16, uint32(entries-1), uint32(c.cfg.KeepAlive.Milliseconds()))
	if err != nil {
		return nil, err
	}
	if id == 0 {
		c.id = uint16(result)
	}
	if result&proto.AuthRequired != 0 {
		err = q.authenticate()
	}
	return q, err
}

func (q *queue) fabrics(kind uint32, out, in []byte, dwords ...uint32) (uint64, error) {
	return q.do(proto.NewCommand(proto.OpFabrics, kind, dwords...), out, in, q.c.cfg.IOTimeout)
}

// enable connects the admin queue and enables the controller.
func (c *Controller) enable() (err error) {
	if c.admin, err = c.open(0, adminEntries); err != nil {
		return err
	}
	const entrySizes = 4<<20 | 6<<16
	_, err = c.admin.fabrics(proto.PropertySet, nil, nil, 0, proto.PropConfig, entrySizes|proto.ConfigEnable)
	return err
}

// setUp learns the controller's limits and state, and connects the I/O queues.
func (c *Controller) setUp() error {
	info, err := c.identify(proto.IdentifyController, 0)
	if err != nil {
		return err
	}
	want := uint32(c.cfg.Queues - 1)
	granted, err := c.admin.do(proto.NewCommand(proto.OpSetFeatures, 0, proto.FeatureQueues, want<<16|want), nil, nil, c.cfg.IOTimeout)
	if err != nil {
		return err
	}
	for i := range min(uint16(want), uint16(granted)) + 1 {
		q, err := c.open(i+1, ioEntries)
		if err != nil {
			return err
		}
		q.inCapsule = int(proto.LE.Uint32(info[1792:]))*16 - len(proto.Command{})
		c.io = append(c.io, q)
	}
	if err := c.readSize(); err != nil {
		return err
	}
	return c.readANA(max(c.cfg.IOTimeout, 2*c.cfg.KeepAlive)) // it may wait for the first turn
}

func (c *Controller) readSize() error {
	info, err := c.identify(proto.IdentifyNamespace, namespaceID)
	if err == nil {
		c.size.Store(proto.LE.Uint64(info) * nvme.BlockSize)
	}
	return err
}

// authenticate runs DH-HMAC-CHAP with SHA-256 and the null group.
func (q *queue) authenticate() error {
	const n, sequence = sha256.Size, 1
	cfg := &q.c.cfg
	x := proto.Exchange{Hash: sha256.New, Transaction: 1, Host: cfg.Host, Subsystem: cfg.Subsystem}
	m := proto.AuthMessage(proto.AuthNegotiate, x.Transaction, proto.AuthDescriptorLen-8)
	m[7], m[8], m[10], m[11], m[12] = 1, proto.AuthCHAP, 1, 1, 1
	challenge, err := q.exchange(m, proto.AuthChallenge)
	if err != nil {
		return err
	}
	m = proto.AuthMessage(proto.AuthReply, x.Transaction, 2*n)
	m[6] = n
	copy(m[proto.AuthHeaderLen:], x.HostResponse(cfg.HostSecret, challenge[proto.AuthHeaderLen:][:n], proto.LE.Uint32(challenge[12:])))
	own := m[proto.AuthHeaderLen+n:]
	if cfg.TargetSecret != nil {
		m[8], m[12] = 1, sequence
		rand.Read(own)
	}
	success, err := q.exchange(m, proto.AuthSuccess1)
	if err != nil || cfg.TargetSecret == nil {
		return err
	}
	if !hmac.Equal(success[proto.AuthHeaderLen:][:n], x.ControllerResponse(cfg.TargetSecret, own, sequence)) {
		return fmt.Errorf("the target does not know its secret: %w", fs.ErrPermission)
	}
	return q.sendAuth(proto.AuthMessage(proto.AuthSuccess2, x.Transaction, 0))
}

func (q *queue) sendAuth(m []byte) error {
	_, err := q.fabrics(proto.AuthSend, m, nil, proto.AuthProtocol, uint32(len(m)))
	return err
}

// exchange sends a message, and fetches the answer, which must be of the given kind.
func (q *queue) exchange(m []byte, want uint16) ([]byte, error) {
	if err := q.sendAuth(m); err != nil {
		return nil, err
	}
	answer := make([]byte, 256)
	if _, err := q.fabrics(proto.AuthReceive, nil, answer, proto.AuthProtocol, uint32(len(answer))); err != nil {
		return nil, err
	}
	if proto.LE.Uint16(answer) != want {
		return nil, fmt.Errorf("authentication failed with reason %d: %w", answer[7], fs.ErrPermission)
	}
	return answer, nil
}

// Discover reads the discovery log at an address.
func Discover(ctx context.Context, cfg Config, addr string) ([]nvme.Path, error) {
	cfg.Subsystem = nvme.DiscoveryNQN
	c := newController(cfg, addr, nil)
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.giveUp(context.Cause(ctx)) })()
	var paths []nvme.Path
	err := c.enable()
	for stable := false; err == nil && !stable; {
		paths, stable, err = c.readPaths()
	}
	if err != nil {
		return nil, fmt.Errorf("discover at %s: %w", addr, err)
	}
	return paths, nil
}

// readPaths reads the discovery log, and reports whether it stayed the same meanwhile.
func (c *Controller) readPaths() (paths []nvme.Path, stable bool, err error) {
	before, after, entry := make([]byte, 16), make([]byte, 16), make([]byte, proto.DiscoveryEntryLen)
	if err := c.readLog(proto.LogDiscovery, before, 0, c.cfg.IOTimeout); err != nil {
		return nil, false, err
	}
	for i := range int(min(proto.LE.Uint64(before[8:]), 1<<20)) {
		if err := c.readLog(proto.LogDiscovery, entry, (i+1)*len(entry), c.cfg.IOTimeout); err != nil {
			return nil, false, err
		}
		if addr, err := netip.ParseAddrPort(net.JoinHostPort(proto.Text(entry[512:768]), proto.Text(entry[32:64]))); err == nil {
			paths = append(paths, nvme.Path{Subsystem: proto.Text(entry[256:512]), Addr: addr, Port: proto.LE.Uint16(entry[4:])})
		}
	}
	err = c.readLog(proto.LogDiscovery, after, 0, c.cfg.IOTimeout)
	return paths, string(before) == string(after), err
}

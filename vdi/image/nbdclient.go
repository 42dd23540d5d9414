package image

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// From the NBD specification: the fixed newstyle handshake, NBD_OPT_GO, and simple replies.
const (
	nbdMagic         = 0x4e42444d41474943
	nbdOptionMagic   = 0x49484156454f5054
	nbdAnswerMagic   = 0x3e889045565a9
	nbdRequestMagic  = 0x25609513
	nbdReplyMagic    = 0x67446698
	nbdFixed         = 1
	nbdOptGo         = 7
	nbdRepAck        = 1
	nbdRepInfo       = 3
	nbdRepError      = 1 << 31
	nbdRepUnknown    = nbdRepError | 1
	nbdInfoExport    = 0
	nbdInfoBlockSize = 3
	nbdBlockMinMax   = 64 << 10
	nbdPort          = "10809"

	nbdCmdRead       = 0
	nbdCmdWrite      = 1
	nbdCmdDisconnect = 2
	nbdCmdFlush      = 3
	nbdCmdZero       = 6

	nbdReadOnly = 1 << 1
	nbdCanFlush = 1 << 2
	nbdCanZero  = 1 << 6
)

const (
	// nbdDataMax keeps a wanted object from queueing behind much of the background's data.
	nbdDataMax = 512 << 10
	// nbdSilenceMax is after how long a server that owes data counts as dead.
	nbdSilenceMax = time.Minute
	// nbdGreetingMax bounds the handshake.
	nbdGreetingMax = 30 * time.Second
	nbdPartingMax  = time.Second
	nbdAnswerMax   = 64 << 10
)

// errNoAnswer is what a server that is busy with another client looks like.
var errNoAnswer = fmt.Errorf("the NBD server does not answer within %.0f s: it may still be serving another client, "+
	"even a dead one, so restart it, and give qemu-nbd the option -e 0", nbdGreetingMax.Seconds())

var errOldProtocol = errors.New("the NBD server speaks only an old form of the protocol")

// nbdClient uses an NBD export over one connection, since qemu-nbd accepts only one by default.
// When that fails, all requests do. go-nbd's client hands its connection to the kernel, so it
// cannot do this.
type nbdClient struct {
	nbdExport
	conn  net.Conn
	ended chan struct{} // closed when the connection is
	parts sync.Mutex    // held by a write that covers a part of a block

	// sending is held while a request is written. The receiver must not wait for it: a server may
	// read no request until its reply is taken.
	sending sync.Mutex

	mu      sync.Mutex // guards what follows
	pending map[uint64]*nbdRequest
	cookie  uint64
	changes bool // it has sent something other than reads
	failed  error
}

// nbdExport is what a server says of its export.
type nbdExport struct {
	size     uint64
	flags    uint16
	blockMin uint64 // requests are aligned to it
	dataMax  int    // of one read or write; a multiple of blockMin
}

type nbdRequest struct {
	command uint16
	off     uint64
	length  uint32
	data    []byte // of a read or a write
	done    chan error
}

// dialNBD connects, and starts the goroutine that receives.
func dialNBD(ctx context.Context, uri string) (*nbdClient, error) {
	u, err := url.Parse(uri)
	if err != nil {
		return nil, err
	}
	network, address := "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), nbdPort))
	if u.Scheme == "nbd+unix" {
		u.RawQuery = strings.ReplaceAll(u.RawQuery, "+", "%2B") // as in QEMU, it is no space
		network, address = "unix", u.Query().Get("socket")
	}
	conn, err := (&net.Dialer{Timeout: nbdGreetingMax}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.SetDeadline(time.Now().Add(nbdGreetingMax))
	c := &nbdClient{conn: conn, ended: make(chan struct{}), pending: map[uint64]*nbdRequest{}}
	if c.nbdExport, err = nbdHandshake(conn, strings.TrimPrefix(u.Path, "/")); errors.Is(err, os.ErrDeadlineExceeded) {
		err = errNoAnswer
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	conn.SetDeadline(time.Time{})
	go c.receive()
	return c, nil
}

// close lets the server finish the replies that it owes, and hang up. Some servers do not survive a
// client that leaves earlier.
func (c *nbdClient) close() {
	defer time.AfterFunc(nbdPartingMax, func() { c.conn.Close() }).Stop()
	c.sending.Lock()
	c.conn.Write(append(be.AppendUint32(be.AppendUint32(nil, nbdRequestMagic), nbdCmdDisconnect), make([]byte, 20)...))
	c.sending.Unlock()
	<-c.ended
}

// readAt may still write to p after an error. It leaves out what lies beyond the export's end.
func (c *nbdClient) readAt(ctx context.Context, p []byte, off uint64) error {
	p = p[:min(uint64(len(p)), c.size-min(c.size, off))]
	begin, blocks := c.aligned(p, off)
	err := c.transfer(ctx, nbdCmdRead, blocks, begin)
	if err == nil && len(blocks) != len(p) {
		copy(p, blocks[off-begin:])
	}
	return err
}

// writeAt reads the blocks that p covers only in part. Other calls may write the rest of those.
func (c *nbdClient) writeAt(ctx context.Context, p []byte, off uint64) error {
	begin, blocks := c.aligned(p, off)
	if len(blocks) != len(p) {
		c.parts.Lock()
		defer c.parts.Unlock()
		if err := c.transfer(ctx, nbdCmdRead, blocks, begin); err != nil {
			return err
		}
		copy(blocks[off-begin:], p)
	}
	return c.transfer(ctx, nbdCmdWrite, blocks, begin)
}

// aligned returns p if it consists of the server's blocks, and otherwise a buffer for those that it
// touches.
func (e *nbdExport) aligned(p []byte, off uint64) (begin uint64, blocks []byte) {
	begin = off - off%e.blockMin
	end := min((off+uint64(len(p))+e.blockMin-1)&^(e.blockMin-1), e.size)
	if len(p) == 0 || end-begin == uint64(len(p)) {
		return off, p
	}
	return begin, make([]byte, end-begin)
}

// transfer reads or writes whole blocks.
func (c *nbdClient) transfer(ctx context.Context, command uint16, p []byte, off uint64) error {
	for part := range slices.Chunk(p, c.dataMax) {
		if err := c.do(ctx, &nbdRequest{command: command, off: off, length: uint32(len(part)), data: part}); err != nil {
			return err
		}
		if err := flow.Moved(ctx, flow.Download, len(part)); err != nil {
			return err
		}
		off += uint64(len(part))
	}
	return nil
}

// do sends a request, and waits for its reply.
func (c *nbdClient) do(ctx context.Context, r *nbdRequest) error {
	r.done = make(chan error, 1)
	if err := c.send(r); err != nil {
		return err
	}
	select {
	case err := <-r.done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// register gives a request its cookie.
func (c *nbdClient) register(r *nbdRequest) (cookie uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed != nil {
		return 0, c.failed
	}
	c.cookie++
	c.pending[c.cookie], c.changes = r, c.changes || r.command != nbdCmdRead
	if len(c.pending) == 1 || c.changes {
		c.renewDeadline()
	}
	return c.cookie, nil
}

func (c *nbdClient) send(r *nbdRequest) error {
	cookie, err := c.register(r)
	if err != nil {
		return err
	}
	c.sending.Lock()
	defer c.sending.Unlock()
	head := be.AppendUint32(be.AppendUint32(nil, nbdRequestMagic), uint32(r.command)) // no flags
	request := net.Buffers{be.AppendUint32(be.AppendUint64(be.AppendUint64(head, cookie), r.off), r.length)}
	if r.command == nbdCmdWrite {
		request = append(request, r.data)
	}
	if _, err := request.WriteTo(c.conn); err != nil {
		c.conn.Close() // receive fails the requests
	}
	return nil
}

// renewDeadline gives the server time for its next reply. A flush or a range of zeros may take any
// time, so a client that writes has no deadline. mu is held.
func (c *nbdClient) renewDeadline() {
	if len(c.pending) == 0 || c.changes {
		c.conn.SetDeadline(time.Time{})
	} else {
		c.conn.SetDeadline(time.Now().Add(nbdSilenceMax))
	}
}

// nbdHandshake selects an export.
func nbdHandshake(conn io.ReadWriter, export string) (e nbdExport, err error) {
	e = nbdExport{blockMin: 1, dataMax: nbdDataMax}
	var head [20]byte
	if _, err := io.ReadFull(conn, head[:18]); err != nil {
		return e, fmt.Errorf("NBD handshake: %w", err)
	}
	if be.Uint64(head[:]) != nbdMagic {
		return e, errors.New("the server does not speak NBD")
	}
	if be.Uint64(head[8:]) != nbdOptionMagic || be.Uint16(head[16:])&nbdFixed == 0 {
		return e, errOldProtocol
	}
	option := be.AppendUint32(be.AppendUint64(be.AppendUint32(nil, nbdFixed), nbdOptionMagic), nbdOptGo)
	option = append(be.AppendUint32(be.AppendUint32(option, uint32(len(export)+8)), uint32(len(export))), export...)
	if _, err := conn.Write(append(option, 0, 1, 0, nbdInfoBlockSize)); err != nil {
		return e, err
	}
	for {
		if _, err := io.ReadFull(conn, head[:]); err != nil {
			return e, fmt.Errorf("NBD handshake: %w", err)
		}
		if be.Uint64(head[:]) != nbdAnswerMagic || be.Uint32(head[16:]) > nbdAnswerMax {
			return e, errors.New("the NBD server's handshake is malformed")
		}
		body := make([]byte, be.Uint32(head[16:]))
		_, err := io.ReadFull(conn, body)
		switch kind := be.Uint32(head[12:]); {
		case err != nil:
			return e, fmt.Errorf("NBD handshake: %w", err)
		case kind == nbdRepUnknown:
			return e, errOldProtocol
		case kind&nbdRepError != 0:
			return e, fmt.Errorf("the NBD server refuses the export %q: error %d, %.200q", export, kind&^nbdRepError, body)
		case kind == nbdRepInfo && len(body) == 12 && be.Uint16(body) == nbdInfoExport:
			e.size, e.flags = be.Uint64(body[2:]), be.Uint16(body[10:])
		case kind == nbdRepInfo && len(body) == 14 && be.Uint16(body) == nbdInfoBlockSize:
			least, most := be.Uint32(body[2:]), min(be.Uint32(body[10:]), nbdDataMax)
			if bits.OnesCount32(least) != 1 || least > min(most, nbdBlockMinMax) {
				return e, fmt.Errorf("the NBD server states the impossible block size %d", least)
			}
			e.blockMin, e.dataMax = uint64(least), int(most-most%least)
		case kind == nbdRepAck:
			return e, nil
		}
	}
}

// receive completes requests until the connection fails, and then fails the others.
func (c *nbdClient) receive() {
	defer close(c.ended)
	in := bufio.NewReader(c.conn)
	var err error
	for err == nil {
		err = c.receiveOne(in)
	}
	c.conn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed = fmt.Errorf("the NBD connection failed: %w", err)
	for _, r := range c.pending {
		r.done <- c.failed
	}
}

func (c *nbdClient) receiveOne(in io.Reader) error {
	var head [16]byte
	if _, err := io.ReadFull(in, head[:]); err != nil {
		return err
	}
	cookie := be.Uint64(head[8:])
	c.mu.Lock()
	r := c.pending[cookie]
	c.mu.Unlock()
	if be.Uint32(head[:]) != nbdReplyMagic || r == nil {
		return errors.New("the server's reply is malformed")
	}
	var failure error
	if code := be.Uint32(head[4:]); code != 0 {
		failure = fmt.Errorf("the NBD server reports: %w", syscall.Errno(code))
	} else if r.command == nbdCmdRead {
		if _, err := io.ReadFull(in, r.data); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pending, cookie)
	c.renewDeadline()
	r.done <- failure
	return nil
}

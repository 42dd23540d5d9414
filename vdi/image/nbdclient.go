package image

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// From the NBD specification: the fixed newstyle handshake, NBD_OPT_GO, and simple replies.
const (
	nbdMagic        = 0x4e42444d41474943
	nbdOptionMagic  = 0x49484156454f5054
	nbdAnswerMagic  = 0x3e889045565a9
	nbdRequestMagic = 0x25609513
	nbdReplyMagic   = 0x67446698
	nbdFixed        = 1
	nbdOptGo        = 7
	nbdRepAck       = 1
	nbdRepInfo      = 3
	nbdRepError     = 1 << 31
	nbdPort         = "10809"
)

const (
	// nbdReadMax keeps a wanted object from queueing behind much of the background's data.
	nbdReadMax = 512 << 10
	// nbdSilenceMax is after how long a server that owes something is dialed again.
	nbdSilenceMax = time.Minute
	nbdAnswerMax  = 64 << 10
)

// nbdClient reads an NBD export over one connection, since qemu-nbd accepts only one by default. A
// read fails if the connection does, and the next one dials again. go-nbd's client hands its
// connection to the kernel, so it cannot do this.
type nbdClient struct {
	network, address, export string
	size                     uint64

	mu     sync.Mutex // guards what follows; held while dialing and sending
	conn   net.Conn   // nil: there is none
	reads  map[uint64]*nbdRead
	cookie uint64
	served uint64 // the export's size, which qemu-img has rounded to sectors
	dials  uint64
}

type nbdRead struct {
	data []byte
	done chan error
}

func newNBDClient(uri string, size uint64) (*nbdClient, error) {
	u, err := url.Parse(uri)
	if err != nil {
		return nil, err
	}
	c := &nbdClient{network: "tcp", address: net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), nbdPort)), export: strings.TrimPrefix(u.Path, "/"), size: size}
	if u.Scheme == "nbd+unix" {
		c.network, c.address = "unix", u.Query().Get("socket")
	}
	return c, nil
}

func (c *nbdClient) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil {
		c.conn.Close()
	}
}

// connections counts how often it has connected. c may be nil.
func (c *nbdClient) connections() uint64 {
	if c == nil {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dials
}

// readAt may still write to p after an error.
func (c *nbdClient) readAt(ctx context.Context, p []byte, off uint64) error {
	for len(p) > 0 {
		n := min(len(p), nbdReadMax)
		r := &nbdRead{p[:n], make(chan error, 1)}
		err := c.send(ctx, r, off)
		if err == nil {
			select {
			case err = <-r.done:
			case <-ctx.Done():
				err = context.Cause(ctx)
			}
		}
		if err == nil {
			err = flow.Moved(ctx, flow.Download, n)
		}
		if err != nil {
			return err
		}
		p, off = p[n:], off+uint64(n)
	}
	return nil
}

func (c *nbdClient) send(ctx context.Context, r *nbdRead, off uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == nil {
		if err := c.dial(ctx); err != nil {
			return err
		}
	}
	if len(c.reads) == 0 {
		c.conn.SetDeadline(time.Now().Add(nbdSilenceMax))
	}
	c.cookie++
	r.data = r.data[:min(uint64(len(r.data)), c.served-off)]
	c.reads[c.cookie] = r
	request := be.AppendUint32(be.AppendUint32(nil, nbdRequestMagic), 0) // no flags, NBD_CMD_READ
	request = be.AppendUint32(be.AppendUint64(be.AppendUint64(request, c.cookie), off), uint32(len(r.data)))
	if _, err := c.conn.Write(request); err != nil {
		c.conn.Close() // receive fails the reads
	}
	return nil
}

// dial connects, and starts the goroutine that receives. mu is held.
func (c *nbdClient) dial(ctx context.Context) error {
	conn, err := (&net.Dialer{Timeout: nbdSilenceMax}).DialContext(ctx, c.network, c.address)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.SetDeadline(time.Now().Add(nbdSilenceMax))
	size, err := nbdHandshake(conn, c.export)
	if err == nil && max(size, c.size)-min(size, c.size) >= state.SectorSize {
		err = fmt.Errorf("%w: the export has %d bytes instead of %d", fill.ErrChanged, size, c.size)
	}
	if err != nil {
		conn.Close()
		return err
	}
	c.conn, c.reads, c.served = conn, map[uint64]*nbdRead{}, size
	c.dials++
	go c.receive(conn)
	return nil
}

// nbdHandshake selects an export, and returns its size.
func nbdHandshake(conn io.ReadWriter, export string) (size uint64, err error) {
	var head [20]byte
	if _, err := io.ReadFull(conn, head[:18]); err != nil {
		return 0, fmt.Errorf("NBD handshake: %w", err)
	}
	if be.Uint64(head[:]) != nbdMagic || be.Uint64(head[8:]) != nbdOptionMagic || be.Uint16(head[16:])&nbdFixed == 0 {
		return 0, errors.New("the server does not speak fixed newstyle NBD")
	}
	option := be.AppendUint32(be.AppendUint64(be.AppendUint32(nil, nbdFixed), nbdOptionMagic), nbdOptGo)
	option = append(be.AppendUint32(be.AppendUint32(option, uint32(len(export)+6)), uint32(len(export))), export...)
	if _, err := conn.Write(append(option, 0, 0)); err != nil {
		return 0, err
	}
	for {
		if _, err := io.ReadFull(conn, head[:]); err != nil {
			return 0, fmt.Errorf("NBD handshake: %w", err)
		}
		if be.Uint64(head[:]) != nbdAnswerMagic || be.Uint32(head[16:]) > nbdAnswerMax {
			return 0, errors.New("the NBD server's handshake is malformed")
		}
		body := make([]byte, be.Uint32(head[16:]))
		_, err := io.ReadFull(conn, body)
		switch kind := be.Uint32(head[12:]); {
		case err != nil:
			return 0, fmt.Errorf("NBD handshake: %w", err)
		case kind&nbdRepError != 0:
			return 0, fmt.Errorf("the NBD server refuses the export %q: error %d, %.200q", export, kind&^nbdRepError, body)
		case kind == nbdRepInfo && len(body) == 12 && be.Uint16(body) == 0: // NBD_INFO_EXPORT
			size = be.Uint64(body[2:])
		case kind == nbdRepAck:
			return size, nil
		}
	}
}

// receive completes reads until the connection fails, and then fails the others.
func (c *nbdClient) receive(conn net.Conn) {
	in := bufio.NewReader(conn)
	var err error
	for err == nil {
		err = c.receiveOne(conn, in)
	}
	conn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.reads {
		r.done <- fmt.Errorf("the NBD connection failed: %w", err)
	}
	c.conn, c.reads = nil, nil
}

func (c *nbdClient) receiveOne(conn net.Conn, in io.Reader) error {
	var head [16]byte
	if _, err := io.ReadFull(in, head[:]); err != nil {
		return err
	}
	cookie := be.Uint64(head[8:])
	c.mu.Lock()
	r := c.reads[cookie]
	c.mu.Unlock()
	if be.Uint32(head[:]) != nbdReplyMagic || r == nil {
		return errors.New("the server's reply is malformed")
	}
	var failure error
	if code := be.Uint32(head[4:]); code != 0 {
		failure = fmt.Errorf("the NBD server reports: %v", syscall.Errno(code))
	} else if _, err := io.ReadFull(in, r.data); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.reads, cookie)
	if conn.SetDeadline(time.Now().Add(nbdSilenceMax)); len(c.reads) == 0 {
		conn.SetDeadline(time.Time{})
	}
	r.done <- failure
	return nil
}

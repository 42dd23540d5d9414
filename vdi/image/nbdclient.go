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
	"os"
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
	nbdCmdDisconnect = 2
	nbdPort          = "10809"
)

const (
	// nbdReadMax keeps a wanted object from queueing behind much of the background's data.
	nbdReadMax = 512 << 10
	// nbdSilenceMax is after how long a server that owes something counts as dead.
	nbdSilenceMax = time.Minute
	// nbdGreetingMax bounds the handshake.
	nbdGreetingMax = 30 * time.Second
	nbdPartingMax  = time.Second
	nbdAnswerMax   = 64 << 10
)

// errNoAnswer is what a server that is busy with another client looks like.
var errNoAnswer = fmt.Errorf("the NBD server does not answer within %.0f s: it may still be serving another client, "+
	"even a dead one, so restart it, and give qemu-nbd the option -e 0", nbdGreetingMax.Seconds())

// nbdClient reads an NBD export over one connection, since qemu-nbd accepts only one by default.
// When that fails, all reads do. go-nbd's client hands its connection to the kernel, so it cannot
// do this.
type nbdClient struct {
	conn  net.Conn
	size  uint64
	ended chan struct{} // closed when the connection is

	mu     sync.Mutex // guards what follows; held while sending
	reads  map[uint64]*nbdRead
	cookie uint64
	failed error
}

type nbdRead struct {
	data []byte
	done chan error
}

// dialNBD connects, and starts the goroutine that receives.
func dialNBD(ctx context.Context, uri string) (*nbdClient, error) {
	u, err := url.Parse(uri)
	if err != nil {
		return nil, err
	}
	network, address := "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), nbdPort))
	if u.Scheme == "nbd+unix" {
		network, address = "unix", u.Query().Get("socket")
	}
	conn, err := (&net.Dialer{Timeout: nbdGreetingMax}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.SetDeadline(time.Now().Add(nbdGreetingMax))
	c := &nbdClient{conn: conn, ended: make(chan struct{}), reads: map[uint64]*nbdRead{}}
	if c.size, err = nbdHandshake(conn, strings.TrimPrefix(u.Path, "/")); errors.Is(err, os.ErrDeadlineExceeded) {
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
	c.mu.Lock()
	c.conn.Write(append(be.AppendUint32(be.AppendUint32(nil, nbdRequestMagic), nbdCmdDisconnect), make([]byte, 20)...))
	c.mu.Unlock()
	<-c.ended
}

// readAt may still write to p after an error.
func (c *nbdClient) readAt(ctx context.Context, p []byte, off uint64) error {
	for len(p) > 0 {
		n := min(len(p), nbdReadMax)
		r := &nbdRead{p[:n], make(chan error, 1)}
		err := c.send(r, off)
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

func (c *nbdClient) send(r *nbdRead, off uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed != nil {
		return c.failed
	}
	if len(c.reads) == 0 {
		c.conn.SetDeadline(time.Now().Add(nbdSilenceMax))
	}
	c.cookie++
	r.data = r.data[:min(uint64(len(r.data)), c.size-off)]
	c.reads[c.cookie] = r
	request := be.AppendUint32(be.AppendUint32(nil, nbdRequestMagic), 0) // no flags, NBD_CMD_READ
	request = be.AppendUint32(be.AppendUint64(be.AppendUint64(request, c.cookie), off), uint32(len(r.data)))
	if _, err := c.conn.Write(request); err != nil {
		c.conn.Close() // receive fails the reads
	}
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
	for _, r := range c.reads {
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
	r := c.reads[cookie]
	c.mu.Unlock()
	if be.Uint32(head[:]) != nbdReplyMagic || r == nil {
		return errors.New("the server's reply is malformed")
	}
	var failure error
	if code := be.Uint32(head[4:]); code != 0 {
		failure = fmt.Errorf("the NBD server reports: %w", syscall.Errno(code))
	} else if _, err := io.ReadFull(in, r.data); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.reads, cookie)
	if c.conn.SetDeadline(time.Now().Add(nbdSilenceMax)); len(c.reads) == 0 {
		c.conn.SetDeadline(time.Time{})
	}
	r.done <- failure
	return nil
}

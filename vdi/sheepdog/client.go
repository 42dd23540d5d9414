package sheepdog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// A node that has answered once gets patience to come back, and answerTimeout for each try.
	// The first request gets firstTimeout and one try: the address may be wrong.
	patience      = 10 * time.Minute
	answerTimeout = 2 * time.Minute
	firstTimeout  = 30 * time.Second
	retryPause    = time.Second

	idleMax = 16 // connections that are kept for later requests
)

var errProtocol = errors.New("the answer is not in Sheepdog's protocol")

// Client reads from a cluster. It takes no lock and changes nothing. Several goroutines may use it
// at once; each request has a connection to itself.
type Client struct {
	dial    func(context.Context) (net.Conn, error)
	idle    chan net.Conn
	ids     atomic.Uint32
	reached atomic.Bool
}

// NewClient makes a client of the node that dial connects to. Close it.
func NewClient(dial func(context.Context) (net.Conn, error)) *Client {
	return &Client{dial: dial, idle: make(chan net.Conn, idleMax)}
}

// Close ends the connections. No request may be under way.
func (c *Client) Close() {
	for len(c.idle) > 0 {
		(<-c.idle).Close()
	}
}

// Lookup returns the vid of a working VDI, or of its snapshot with this tag or number.
func (c *Client) Lookup(ctx context.Context, name, snapshot string) (uint32, error) {
	if n, err := strconv.ParseUint(snapshot, 10, 32); err == nil && n > 0 {
		a, err := c.do(ctx, Request{Op: OpLookup, Snapshot: uint32(n)}, Names(name, ""), nil)
		if err != NoTag && err != NoVDI { // else the digits may be a tag
			return a.Vid, err
		}
	}
	a, err := c.do(ctx, Request{Op: OpLookup}, Names(name, snapshot), nil)
	return a.Vid, err
}

// Vids lists the vids that are in use. Those of deleted VDIs are among them.
func (c *Client) Vids(ctx context.Context) ([]uint32, error) {
	bitmap := make([]byte, BitmapBytes)
	if _, err := c.do(ctx, Request{Op: OpReadVDIs}, nil, bitmap); err != nil {
		return nil, fmt.Errorf("list the VDIs: %w", err)
	}
	var vids []uint32
	for i, bits := range bitmap {
		for vid := uint32(i * 8); bits != 0; vid, bits = vid+1, bits>>1 {
			if bits&1 != 0 {
				vids = append(vids, vid)
			}
		}
	}
	return vids, nil
}

// Inode reads the header of a vid's inode.
func (c *Client) Inode(ctx context.Context, vid uint32) (Inode, error) {
	var b [HeaderBytes]byte
	err := c.Read(ctx, KindInode.Of(vid, 0), 0, b[:])
	return ParseInode(&b), err
}

// Read fills p from an object.
func (c *Client) Read(ctx context.Context, o Object, off uint64, p []byte) error {
	if _, err := c.do(ctx, Request{Op: OpRead, Object: o, Offset: off}, nil, p); err != nil {
		return fmt.Errorf("read object %s: %w", o, err)
	}
	return nil
}

// do sends a request until it has an outcome that waiting cannot change.
func (c *Client) do(ctx context.Context, r Request, payload, into []byte) (Answer, error) {
	r.Version, r.ID, r.Length = Version, c.ids.Add(1), uint32(len(into))
	if payload != nil {
		r.Flags, r.Length = FlagWrite, uint32(len(payload))
	}
	for end := time.Now().Add(patience); ctx.Err() == nil; {
		a, err := c.try(ctx, r, payload, into)
		if err == nil {
			c.reached.Store(true)
			return a, nil
		}
		if ctx.Err() == nil && (!passing(err) || !c.reached.Load() || time.Now().After(end)) {
			return a, err
		}
		wait.Sleep(ctx, retryPause)
	}
	return Answer{}, ctx.Err()
}

func passing(err error) bool {
	if r, ok := err.(Result); ok {
		return r == Starting || r == ShuttingDown || r == WaitForJoin || r == Halted
	}
	return err != errProtocol
}

func (c *Client) try(ctx context.Context, r Request, payload, into []byte) (a Answer, err error) {
	var nc net.Conn
	select {
	case nc = <-c.idle:
	default:
		if nc, err = c.dial(ctx); err != nil {
			return a, err
		}
	}
	timeout := firstTimeout
	if c.reached.Load() {
		timeout = answerTimeout
	}
	nc.SetDeadline(time.Now().Add(timeout))
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	a, err = Exchange(nc, r, payload, into)
	if stop() && err == nil {
		select {
		case c.idle <- nc:
			return a, nil
		default:
		}
	}
	nc.Close()
	return a, err
}

// Exchange sends one request and reads its answer, whose data must fill into. A refusal is an error
// of type Result.
func Exchange(conn io.ReadWriter, r Request, payload, into []byte) (Answer, error) {
	if _, err := conn.Write(append(r.Frame()[:], payload...)); err != nil {
		return Answer{}, err
	}
	var f Frame
	if _, err := io.ReadFull(conn, f[:]); err != nil {
		return Answer{}, fmt.Errorf("no answer: %w", err)
	}
	a := f.Answer(r.Op)
	switch {
	case a.ID != r.ID:
		return a, errProtocol
	case a.Result != Success:
		return a, a.Result
	case int(a.Length) != len(into):
		return a, errProtocol
	}
	_, err := io.ReadFull(conn, into)
	return a, err
}

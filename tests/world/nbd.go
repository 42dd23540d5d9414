package world

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// ErrDisconnected says that an NBD connection ended before the answer came.
var ErrDisconnected = errors.New("the NBD connection broke")

// NBD is a guest's connection to the NBD server of a machine's daemon.
type NBD struct {
	Host string // the guest's name in World.Net

	w    *World
	conn net.Conn
	// held for what follows, and while a request is written: unlike a mutex it lets time pass
	lock   chan struct{}
	calls  map[uint64]*nbdCall
	last   uint64 // cookie
	broken bool
	gone   chan struct{} // closed when the reader has ended
	left   atomic.Bool
}

type nbdCall struct {
	data []byte // to be read
	done chan error
}

// The protocol's numbers (doc/proto.md of the nbd project).
const (
	nbdNewstyle   = 0x49484156454f5054
	nbdOptionAck  = 0x3e889045565a9
	nbdStartTLS   = 5
	nbdGo         = 7
	nbdAck        = 1
	nbdRequest    = 0x25609513
	nbdReply      = 0x67446698
	nbdFUA        = 1
	nbdDisconnect = 2
)

// nbdCommands are NBD's for what client.Op calls a kind.
var nbdCommands = map[wire.Kind]uint16{wire.KindRead: 0, wire.KindWrite: 1, wire.KindFlush: 3, wire.KindTrim: 4, wire.KindZero: 6}

// Attach connects a guest, on a host of its own, to an export of the machine's daemon.
func (m *Machine) Attach(host, export string) (*NBD, error) {
	return m.w.Attach(host, m.Host, export)
}

// Attach connects a guest to an export of whatever listens at a server's NBDPort.
func (w *World) Attach(host, server, export string) (*NBD, error) {
	conn, err := w.network(host).Dial(server+NBDPort, 5*time.Second)
	if err != nil {
		return nil, err
	}
	conn.SetDeadline(time.Now().Add(time.Minute))
	err = greet(conn)
	if user := w.asUser(nil); user != nil && err == nil {
		err = ask(conn, nbdStartTLS, nil)
		conn = wire.TLSClient(conn, user.TLSConfig())
	}
	if err == nil {
		name := append(binary.BigEndian.AppendUint32(nil, uint32(len(export))), export...)
		err = ask(conn, nbdGo, append(name, 0, 0))
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("attach %s at %s: %w", export, server, err)
	}
	conn.SetDeadline(time.Time{})
	g := &NBD{Host: host, w: w, conn: conn, lock: make(chan struct{}, 1), calls: map[uint64]*nbdCall{}, gone: make(chan struct{})}
	w.wg.Go(g.read)
	w.mu.Lock()
	w.guests = append(slices.DeleteFunc(w.guests, func(g *NBD) bool { return isClosed(g.gone) }), g)
	w.mu.Unlock()
	return g, nil
}

// greet reads the server's greeting and sends the client's flags.
func greet(conn net.Conn) error {
	var greeting struct {
		Magic, Newstyle uint64
		Flags           uint16
	}
	if err := binary.Read(conn, binary.BigEndian, &greeting); err != nil {
		return err
	}
	if greeting.Newstyle != nbdNewstyle {
		return fmt.Errorf("the server begins with %x", greeting.Newstyle)
	}
	return binary.Write(conn, binary.BigEndian, uint32(3)) // fixed newstyle, no zeroes
}

// ask sends an option and reads the replies up to the acknowledgement.
func ask(conn net.Conn, option uint32, data []byte) error {
	b := binary.BigEndian.AppendUint64(nil, nbdNewstyle)
	b = binary.BigEndian.AppendUint32(b, option)
	b = binary.BigEndian.AppendUint32(b, uint32(len(data)))
	if _, err := conn.Write(append(b, data...)); err != nil {
		return err
	}
	for {
		var reply struct {
			Magic                uint64
			Option, Kind, Length uint32
		}
		if err := binary.Read(conn, binary.BigEndian, &reply); err != nil {
			return err
		}
		text := make([]byte, reply.Length)
		if _, err := io.ReadFull(conn, text); err != nil {
			return err
		}
		switch {
		case reply.Magic != nbdOptionAck:
			return fmt.Errorf("an option's reply begins with %x", reply.Magic)
		case reply.Kind == nbdAck:
			return nil
		case reply.Kind&(1<<31) != 0:
			return fmt.Errorf("refused with %x: %s", reply.Kind, text)
		}
	}
}

// read takes replies until the connection ends.
func (g *NBD) read() {
	defer close(g.gone)
	for g.reply() == nil {
	}
	g.conn.Close()
	g.lock <- struct{}{}
	defer func() { <-g.lock }()
	g.broken = true
	for _, c := range g.calls {
		c.done <- ErrDisconnected
	}
}

func (g *NBD) reply() error {
	var head struct {
		Magic, Code uint32
		Cookie      uint64
	}
	if err := binary.Read(g.conn, binary.BigEndian, &head); err != nil {
		return err
	}
	g.lock <- struct{}{}
	c := g.calls[head.Cookie]
	<-g.lock
	if c == nil || head.Magic != nbdReply {
		g.w.T.Errorf("%s gets a reply that nobody waits for: %+v", g.Host, head)
		return io.ErrUnexpectedEOF
	}
	var err error
	if head.Code != 0 {
		err = syscall.Errno(head.Code)
	} else if _, broken := io.ReadFull(g.conn, c.data); broken != nil {
		return broken
	}
	g.lock <- struct{}{}
	delete(g.calls, head.Cookie)
	<-g.lock
	c.done <- err
	return nil
}

// Do has one operation done. Its error is a syscall.Errno from the server, or ErrDisconnected.
func (g *NBD) Do(op *client.Op) error {
	c := &nbdCall{done: make(chan error, 1)}
	if op.Kind == wire.KindRead {
		c.data = op.Data
	}
	flags := uint16(0)
	if op.FUA {
		flags = nbdFUA
	}
	g.lock <- struct{}{}
	if g.broken {
		<-g.lock
		return ErrDisconnected
	}
	g.last++
	g.calls[g.last] = c
	b := appendRequest(nil, flags, nbdCommands[op.Kind], g.last, op.Off, uint32(op.Len))
	if op.Kind == wire.KindWrite {
		b = append(b, op.Data...)
	}
	g.conn.Write(b) // if that fails, the reader hears of it
	<-g.lock
	return <-c.done
}

func appendRequest(b []byte, flags, command uint16, cookie, off uint64, length uint32) []byte {
	b = binary.BigEndian.AppendUint32(b, nbdRequest)
	b = binary.BigEndian.AppendUint16(b, flags)
	b = binary.BigEndian.AppendUint16(b, command)
	b = binary.BigEndian.AppendUint64(b, cookie)
	b = binary.BigEndian.AppendUint64(b, off)
	return binary.BigEndian.AppendUint32(b, length)
}

// Close says goodbye and waits until the server has closed the connection, or does not in time.
func (g *NBD) Close() error {
	if !g.left.Swap(true) {
		g.lock <- struct{}{}
		g.conn.Write(appendRequest(nil, 0, nbdDisconnect, 0, 0, 0))
		g.conn.SetReadDeadline(time.Now().Add(time.Minute))
		<-g.lock
	}
	<-g.gone
	return nil
}

// Kill ends the guest: its connection breaks.
func (g *NBD) Kill() {
	g.left.Store(true)
	g.w.Net.Kill(g.Host)
	<-g.gone
}

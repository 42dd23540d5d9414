package nvme_test

import (
	"net"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// raw is a connection on which a test sends each PDU itself.
type raw struct {
	*rig
	conn   net.Conn
	terms  proto.Terms
	pdus   chan pdu // closed with the connection
	nextID uint16
}

type pdu struct {
	kind         byte
	header, data []byte
}

// dial connects to portal 0 and exchanges ICReq and ICResp.
func (r *rig) dial(terms proto.Terms) *raw {
	conn, err := r.net.Host("h").Dial(portals[0], time.Second)
	r.must(err)
	r.Cleanup(func() { conn.Close() })
	conn.Write(terms.Append(nil, proto.ICReq))
	terms.Align = 0
	q := &raw{rig: r, conn: conn, terms: terms, pdus: make(chan pdu, 1024)}
	go q.listen()
	if p := q.next(); p.kind != proto.ICResp {
		r.Fatalf("the first PDU has type %d", p.kind)
	}
	return q
}

func (q *raw) listen() {
	defer close(q.pdus)
	for in := proto.NewReader(q.conn); ; in.Terms = q.terms {
		p, err := in.Next()
		got := pdu{p.Type, append([]byte(nil), p.Header...), make([]byte, p.DataLen)}
		if err == proto.ErrTerminated {
			q.pdus <- got
		}
		if err != nil || in.Data(got.data) != nil {
			return
		}
		q.pdus <- got
	}
}

func (q *raw) next() pdu {
	q.Helper()
	select {
	case p, open := <-q.pdus:
		if !open {
			q.Fatal("the target has closed the connection")
		}
		return p
	case <-time.After(3 * time.Second):
		q.Fatal("no PDU")
		return pdu{}
	}
}

// closed discards what has arrived, and reports whether the target has closed the connection.
func (q *raw) closed() bool {
	for settle(); ; {
		select {
		case _, open := <-q.pdus:
			if !open {
				return true
			}
		default:
			return false
		}
	}
}

func (q *raw) withData(header, data []byte) []byte {
	b := append(header, data...)
	if q.terms.DataDigest && len(data) > 0 {
		b = proto.LE.AppendUint32(b, proto.Digest(data))
	}
	return b
}

// capsule encodes a command. If it has no data, it transfers n bytes otherwise.
func (q *raw) capsule(cmd proto.Command, data []byte, n int) []byte {
	q.nextID++
	cmd.SetID(q.nextID)
	cmd.SetData(len(data)+n, len(data) > 0)
	return q.withData(q.terms.AppendCapsule(nil, &cmd, len(data)), data)
}

func (q *raw) send(cmd proto.Command, data []byte, n int) { q.conn.Write(q.capsule(cmd, data, n)) }

func (q *raw) sendData(x proto.Transfer, data []byte) {
	x.Length = uint32(len(data))
	q.conn.Write(q.withData(q.terms.AppendTransfer(nil, proto.H2CData, 0, x), data))
}

// answer returns the next completion, and the data before it.
func (q *raw) answer() (proto.Completion, []byte) {
	q.Helper()
	p, data := q.next(), []byte(nil)
	if p.kind == proto.C2HData {
		data, p = p.data, q.next()
	}
	if p.kind != proto.Response {
		q.Fatalf("a PDU of type %d instead of a response", p.kind)
	}
	return proto.ParseCompletion(p.header), data
}

func (q *raw) expectStatus(want proto.Status) (uint64, []byte) {
	q.Helper()
	c, data := q.answer()
	if c.Status != want {
		q.Fatalf("%v, want %v", c.Status, want)
	}
	return c.Result, data
}

func (q *raw) do(cmd proto.Command, data []byte, n int, want proto.Status) (uint64, []byte) {
	q.Helper()
	q.send(cmd, data, n)
	return q.expectStatus(want)
}

func connectCommand(queue, keepAliveMillis uint32) proto.Command {
	return proto.NewCommand(proto.OpFabrics, proto.Connect, queue<<16, nvme.QueueEntries-1, keepAliveMillis)
}

func connectData(subsystem, host string, controller uint64) []byte {
	data := make([]byte, proto.ConnectLen)
	proto.LE.PutUint16(data[16:], uint16(controller))
	copy(data[256:], subsystem)
	copy(data[512:], host)
	return data
}

var (
	enable    = proto.NewCommand(proto.OpFabrics, proto.PropertySet, 0, proto.PropConfig, proto.ConfigEnable)
	event     = proto.NewCommand(proto.OpEvent, 0)
	keepAlive = proto.NewCommand(proto.OpKeepAlive, 0)
)

func ioCommand(opcode byte, off, n int) proto.Command {
	return proto.NewCommand(opcode, 1, uint32(off/nvme.BlockSize), 0, uint32(n/nvme.BlockSize-1))
}

// rawController connects two queues of hostA with a keep-alive time of a minute.
func (r *rig) rawController(terms proto.Terms) (admin, io *raw) {
	admin, io = r.dial(terms), r.dial(terms)
	id, _ := admin.do(connectCommand(0, 60000), connectData(r.disk.NQN, hostA, proto.AnyController), 0, proto.OK)
	admin.do(enable, nil, 0, proto.OK)
	io.do(connectCommand(1, 0), connectData(r.disk.NQN, hostA, id), 0, proto.OK)
	return admin, io
}

// serving is rawController after its proof of life.
func (r *rig) serving(terms proto.Terms) (admin, io *raw) {
	admin, io = r.rawController(terms)
	admin.do(event, nil, 0, proto.OK)
	admin.send(event, nil, 0)
	settle()
	return admin, io
}

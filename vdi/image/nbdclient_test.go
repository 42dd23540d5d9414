package image

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"
)

func FuzzNBDHandshake(f *testing.F) {
	greeting := be.AppendUint16(be.AppendUint64(be.AppendUint64(nil, nbdMagic), nbdOptionMagic), nbdFixed)
	answer := func(b []byte, kind uint32, body []byte) []byte {
		b = be.AppendUint32(be.AppendUint32(be.AppendUint64(bytes.Clone(b), nbdAnswerMagic), nbdOptGo), kind)
		return append(be.AppendUint32(b, uint32(len(body))), body...)
	}
	good := answer(answer(greeting, nbdRepInfo, append(be.AppendUint64([]byte{0, 0}, 4096), 0, 1)), nbdRepAck, nil)
	f.Add(good)
	f.Add(good[:30])
	f.Add(answer(answer(greeting, nbdRepInfo, []byte{0, nbdInfoBlockSize, 0, 0, 16, 0, 0, 0, 16, 0, 0, 1, 0, 0}), nbdRepAck, nil))
	f.Add(answer(greeting, nbdRepError|6, []byte("no such export")))
	f.Fuzz(func(t *testing.T, server []byte) {
		e, err := nbdHandshake(struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(server), io.Discard}, "disk")
		if bytes.Equal(server, good) && (err != nil || e.size != 4096) || err == nil && len(server) < len(greeting)+20 {
			t.Errorf("%+v, %v", e, err)
		}
		if err == nil && (e.dataMax == 0 || uint64(e.dataMax)%e.blockMin != 0) {
			t.Errorf("no request fits %+v", e)
		}
	})
}

// A server that handles one request at a time reads no write until its reply to a read is taken.
func TestNBDReplyIsTakenWhileAWriteIsSent(t *testing.T) {
	conn, server := net.Pipe()
	defer server.Close()
	server.SetDeadline(time.Now().Add(time.Minute))
	c := &nbdClient{conn: conn, ended: make(chan struct{}), pending: map[uint64]*nbdRequest{}}
	c.blockMin, c.dataMax, c.size = 1, nbdDataMax, 1<<20
	go c.receive()
	read, header := make(chan error, 1), make([]byte, 28)
	go func() { read <- c.readAt(t.Context(), make([]byte, 64<<10), 0) }()
	io.ReadFull(server, header)
	reply := append(be.AppendUint32(be.AppendUint32(nil, nbdReplyMagic), 0), header[8:16]...)
	go c.writeAt(t.Context(), make([]byte, 4096), 0)
	io.ReadFull(server, header)
	if _, err := server.Write(append(reply, make([]byte, 64<<10)...)); err != nil {
		t.Fatal("the client takes no reply:", err)
	}
	if err := <-read; err != nil {
		t.Error(err)
	}
}

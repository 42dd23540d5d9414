package wire

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// A client that sends and never reads holds no more than its share, others are served meanwhile,
// and nothing stays charged.
func TestAClientThatDoesNotReadHoldsOnlyItsShare(t *testing.T) {
	const budget, frameBytes = 8 << 20, 1 << 20
	table := connlimit.New(connlimit.Limits{Clients: 100, Handshakes: 10, RequestBytes: budget}, slog.New(slog.DiscardHandler))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := NewMux(table.Listen(l))
	defer m.Close()
	frames := m.Listen(PrefaceFrames)
	go m.Serve()
	go func() {
		for nc, err := frames.Accept(); err == nil; nc, err = frames.Accept() {
			entry, c := table.Find(nc), NewConn(nc, &echo{})
			entry.Admit(connlimit.Frames, connlimit.User{Name: nc.RemoteAddr().String()})
			c.ChargeTo(entry.Account())
			c.Start()
		}
	}()

	deaf, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer deaf.Close()
	frame := append(appendHead(nil, &Header{Kind: KindPropose}, nil, frameBytes), make([]byte, frameBytes)...)
	_, err = deaf.Write([]byte(PrefaceFrames))
	for sent := 0; err == nil; sent++ {
		if held := table.Stats().BytesHeld; held > budget/2+frameBytes || sent == 200 {
			t.Fatalf("after %d frames the server holds %d bytes, and still reads", sent, held)
		}
		deaf.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		_, err = deaf.Write(frame)
	}

	other, err := DialCaller(TCP{}, l.Addr().String(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 10 {
		if _, _, data, err := other.Do(ctx, Header{Kind: KindPropose}, nil, make([]byte, frameBytes)); err != nil || len(data) != frameBytes {
			t.Fatalf("another client got %d bytes: %v", len(data), err)
		}
	}
	for deaf.Close(); table.Stats().BytesHeld != 0; time.Sleep(time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("%d bytes stay charged", table.Stats().BytesHeld)
		}
	}
}

func TestLoneRequestFitsAFullAccount(t *testing.T) {
	const budget = 1 << 20
	table := connlimit.New(connlimit.Limits{Clients: 100, Handshakes: 10, RequestBytes: budget}, slog.New(slog.DiscardHandler))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	table.Arrive(nc)
	entry, c := table.Find(nc), NewConn(nc, &echo{})
	entry.Admit(connlimit.Frames, connlimit.User{Name: "host"})
	c.ChargeTo(entry.Account())
	entry.Account().Add(budget)
	if c.Charge(7, loneBytes+1) == nil {
		t.Error("a large request fits")
	}
	if err := c.Charge(7, loneBytes); err != nil {
		t.Error("the only request:", err)
	}
	if c.Charge(7, 1) == nil {
		t.Error("a second request fits")
	}
	if err := c.Charge(8, loneBytes); err != nil {
		t.Error("the only request of another VDI:", err)
	}
}

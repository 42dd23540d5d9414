package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// trio is three Consensus on a network in memory, without anything above: for what raft itself is
// asked. Whole clusters: tests/world.
type trio struct {
	t    *testing.T
	net  *memnet.Net
	cons []*Consensus
	mem  []*memlog.Memory

	pulse beat.Pulse // of all three
}

// newBlankTrio has no members yet, so its nodes start no elections.
func newBlankTrio(t *testing.T) *trio {
	x := &trio{t: t, net: memnet.New()}
	for i := range 3 {
		host := x.net.Host(fmt.Sprint("n", i))
		addr := fmt.Sprintf("n%d:7000", i)
		l, err := host.Listen(addr)
		if err != nil {
			t.Fatal(err)
		}
		mux := wire.NewMux(l)
		frames, rl := mux.Listen(wire.PrefaceFrames), mux.Listen(wire.PrefaceRaft)
		mem := memlog.New()
		peers := wire.NewCallers(host)
		c, err := Open(Config{UUID: fmt.Sprint("u", i), Addr: addr, Cluster: func() string { return "c" }, Memory: mem, Listen: rl, Net: host, Peers: peers,
			Level:   func() int { return 1 },
			Lookup:  func(uuid string) string { return "n" + uuid[1:] + ":7000" },
			Prepare: func(uint64, *state.Command) error { return nil }, Begin: func(*Consensus, uint64) {},
			Lead:  func(ctx context.Context, _ *Consensus, _ uint64) { <-ctx.Done() },
			Fatal: func(err error) { t.Error(err) }, Logger: slog.New(slog.DiscardHandler), Pulse: &x.pulse})
		if err != nil {
			t.Fatal(err)
		}
		go mux.Serve()
		go x.serve(frames, c)
		x.cons, x.mem = append(x.cons, c), append(x.mem, mem)
		t.Cleanup(func() { mux.Close(); peers.Close() })
	}
	return x
}

func newTrio(t *testing.T) *trio {
	x := newBlankTrio(t)
	if err := x.cons[0].Bootstrap(); err != nil {
		t.Fatal(err)
	}
	x.until(3*time.Second, "a leader", func() bool { return x.cons[0].Leading() != 0 })
	for i := 1; i < 3; i++ {
		if err := x.cons[0].AddVoter(fmt.Sprint("u", i), fmt.Sprintf("n%d:7000", i)); err != nil {
			t.Fatal(err)
		}
	}
	return x
}

// serve answers proposals only.
func (x *trio) serve(l net.Listener, c *Consensus) {
	for {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		wire.NewConn(nc, proposals{c}).Start()
	}
}

type proposals struct{ c *Consensus }

func (p proposals) Frame(c *wire.Conn, f *wire.Frame, _ *wire.Batch) {
	if f.Kind != wire.KindPropose {
		return
	}
	h, cmd := f.Header, must(state.DecodeCommand(f.Meta))
	go func() {
		ans := wire.Header{Kind: h.Kind | wire.KindAnswer, ID: h.ID}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		res, err := p.c.ProposeHere(ctx, cmd)
		if err != nil {
			ans.Status = wire.StatusNotPrimary
		}
		c.Send(&ans, fmt.Appendf(nil, `{"index":%d}`, res.Index), nil, nil)
		c.Flush()
	}()
}
func (proposals) Closed(*wire.Conn, error) {}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (x *trio) until(within time.Duration, what string, ok func() bool) {
	x.t.Helper()
	for start := time.Now(); !ok(); time.Sleep(time.Millisecond) {
		if time.Since(start) > within {
			x.t.Fatalf("not within %s: %s", within, what)
		}
	}
}

func (x *trio) close() {
	for _, c := range x.cons {
		c.Close()
	}
	time.Sleep(helloDeadline) // the network tells the other ends
}

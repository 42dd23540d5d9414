package trust

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// rig is a secure cluster with true Members, ports and state. A mutex stands in for raft.
type rig struct {
	t    *testing.T
	net  func(host string) wire.Network
	open bool // nodes start without --secure

	mu     sync.Mutex // guards what follows, and each node's saved, gossip and cutOff
	m      *state.Map
	leader string
	nodes  []*Member
	log    strings.Builder
}

type testNode struct {
	*Member
	r             *rig
	name          string
	saved, gossip []byte
	cutOff        bool // raft does not reach it
	frames        net.Listener
	stop          func()
	ended         chan error
}

// simulated runs f on a network in memory, with a clock of its own. a has founded the cluster.
func simulated(t *testing.T, f func(t *testing.T, r *rig, a *testNode)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // handshakes under way end
		network := memnet.New()
		r := &rig{t: t, net: func(host string) wire.Network { return network.Host(host) }}
		f(t, r, r.found("a:7000"))
	})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (r *rig) found(addr string) *testNode {
	r.m, r.leader = state.New(), "a"
	a := (&testNode{r: r, name: "a"}).start(addr)
	r.agree(&state.Command{Register: &state.Register{UUID: "a", Addr: a.cfg.Addr, Inc: 1, VNodes: 1}})
	r.agree(&state.Command{Format: &state.Format{Cluster: "c", Copies: 3, PGs: 1, Level: state.OldestLevel, Secure: must(a.Found(nil))}})
	must(0, a.Member.Save())
	return a
}

func (r *rig) blank(name string) *testNode {
	return (&testNode{r: r, name: name, cutOff: true}).start(name + ":7000")
}

func (r *rig) join(name string, via *testNode) *testNode {
	n := r.blank(name)
	must(n.Join(r.t.Context(), via.token()))
	r.locked(func() { n.cutOff = false })
	r.agree(&state.Command{Register: &state.Register{UUID: name, Addr: n.cfg.Addr, Inc: 1}})
	return n
}

func (r *rig) remove(n *testNode) {
	r.agree(&state.Command{NodeOut: &state.NodeOut{Node: n.Map().NodeByUUID(n.name).ID, Remove: true}})
}

func (r *rig) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) agree(c *state.Command) {
	c.Time = time.Now()
	res := r.apply(c)
	must(0, res.Err())
}

// apply passes the command and the map through their encodings, as raft's log and snapshots do.
func (r *rig) apply(c *state.Command) (res state.Result) {
	var nodes []*Member
	r.locked(func() {
		r.m, res = r.m.Apply(r.m.Index+1, must(state.DecodeCommand(must(r.m.EncodeCommand(c)))))
		r.m, nodes = must(state.DecodeMap(must(state.EncodeMap(r.m)))), r.nodes
	})
	for _, n := range nodes {
		n.Changed()
	}
	return res
}

func (r *rig) Write(b []byte) (n int, err error) {
	r.locked(func() { n, err = r.log.Write(b) })
	return n, err
}

func (r *rig) logged(text string) (times int) {
	r.locked(func() { times = strings.Count(r.log.String(), text) })
	return times
}

// start serves the node's port. Raft and HTTP answer with the identity that they see.
func (n *testNode) start(addr string) *testNode {
	l := must(n.r.net(n.name).Listen(addr))
	m := must(NewMember(Config{UUID: n.name, Addr: l.Addr().String(), Hosts: []string{n.name}, Locked: !n.r.open, Saved: n.saved,
		Node: n, Net: n.r.net(n.name), Logger: slog.New(slog.NewTextHandler(n.r, nil))}))
	n.Member, n.ended = m, make(chan error, 1)
	n.r.locked(func() { n.r.nodes = append(n.r.nodes, m) })
	mux := wire.NewMux(l)
	mux.Gate, n.frames = m, mux.Listen(wire.PrefaceFrames)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for _, l := range []net.Listener{mux.Listen(wire.PrefaceRaft), mux.Listen(wire.PrefaceThrough), mux.Listen("")} {
		wg.Go(func() {
			for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
				id := m.Identify(nc)
				fmt.Fprint(nc, id, ": ", id.Fault)
				nc.Close()
			}
		})
	}
	wg.Go(func() { mux.Serve() })
	wg.Go(func() { n.ended <- m.Run(ctx) })
	n.stop = func() { cancel(); mux.Close(); wg.Wait() }
	n.r.t.Cleanup(n.stop)
	return n
}

// sees is the identity that the node's server of a protocol sees; "": the connection is refused.
func (n *testNode) sees(from wire.Network, preface string) string {
	nc, err := from.Dial(n.cfg.Addr, time.Minute)
	if err != nil {
		return "dial: " + err.Error()
	}
	defer nc.Close()
	io.WriteString(nc, preface)
	b, _ := io.ReadAll(nc)
	return strings.TrimSuffix(string(b), ": <nil>")
}

func (n *testNode) token() Token {
	return must(n.CreateToken(n.r.t.Context(), time.Now().Add(time.Minute), 1))
}

func (n *testNode) gossipKey() (key string) {
	n.r.locked(func() { key = string(n.gossip) })
	return key
}

func (n *testNode) Cluster() string { return "c" }

func (n *testNode) Map() (m *state.Map) {
	n.r.locked(func() { m = n.r.m })
	return m
}

func (n *testNode) raft() (t *state.Trust, leader string) {
	n.r.locked(func() {
		if !n.cutOff {
			t, leader = n.r.m.Trust, n.r.leader
		}
	})
	return t, leader
}

func (n *testNode) Agreed() *state.Trust           { t, _ := n.raft(); return t }
func (n *testNode) HasServed(context.Context) bool { return false }

func (n *testNode) Leader() string { _, leader := n.raft(); return leader }

func (n *testNode) Propose(_ context.Context, c *state.Command) (state.Result, error) {
	return n.r.apply(c), nil
}

func (n *testNode) Save(b []byte) error {
	n.r.locked(func() { n.saved = b })
	return nil
}

func (n *testNode) UseGossipKey(key []byte, _ []string) { n.r.locked(func() { n.gossip = key }) }

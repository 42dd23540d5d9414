package trust

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// openCluster has a node for each name. The first one stores, and leads.
func (r *rig) openCluster(addr func(name string) string, names ...string) (nodes []*testNode) {
	r.m, r.leader, r.open = state.New(), names[0], true
	for i, name := range names {
		nodes = append(nodes, (&testNode{r: r, name: name}).start(addr(name)))
		r.agree(&state.Command{Register: &state.Register{UUID: name, Addr: nodes[i].cfg.Addr, Inc: 1, VNodes: max(1-i, 0)}})
	}
	r.agree(&state.Command{Format: &state.Format{Cluster: "c", Copies: 1, PGs: 1, Level: state.OldestLevel}})
	return nodes
}

func TestTheSwitchOverWaitsForAllNodesAndOutlivesItsFounder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		network := memnet.New()
		r := &rig{t: t, net: func(host string) wire.Network { return network.Host(host) }}
		nodes := r.openCluster(func(name string) string { return name + ":7000" }, "a", "b", "c")
		a, b, c := nodes[0], nodes[1], nodes[2]
		step := func(to state.Security, force bool) error { return a.Step(t.Context(), to, nil, force) }
		says(t, step(state.PreferTLS, false), "accept` is the first step")

		c.stop() // nobody gets its authority's key
		must(0, c.Step(t.Context(), state.AcceptTLS, nil, false))
		r.remove(c)
		says(t, step(state.PreferTLS, true), "is not ready")
		b.stop()
		must(0, step(state.AcceptTLS, true))
		says(t, step(state.RequireTLS, true), "prefer` comes first")
		says(t, step(state.PreferTLS, false), "b:7000 is not ready")
		b.start("b:7000")
		says(t, a.sees(b, wire.PrefaceRaft), "nobody")

		must(0, step(state.PreferTLS, false))
		says(t, a.sees(b, wire.PrefaceRaft), "node b")
		must(0, step(state.RequireTLS, false))
		says(t, a.sees(r.net("x"), wire.PrefaceRaft), "")
		says(t, r.apply(&state.Command{Register: &state.Register{UUID: "x", Inc: 1}}).Error, "never admitted")
		must(0, step(state.PreferTLS, false))
		says(t, step(state.AcceptTLS, true), "never go back")
	})
}

func TestPlainConnectionsEndAtTheirStep(t *testing.T) {
	r := &rig{t: t, net: func(string) wire.Network { return wire.TCP{} }}
	a := r.openCluster(func(string) string { return "127.0.0.1:0" }, "a")[0]
	connect := func(from wire.Network) io.Reader {
		nc := must(from.Dial(a.cfg.Addr, time.Minute))
		nc.SetDeadline(time.Now().Add(time.Minute))
		io.WriteString(nc, wire.PrefaceFrames)
		must(a.frames.Accept())
		return nc
	}
	ending := func(nc io.Reader) error { _, err := nc.Read(make([]byte, 1)); return err }
	root := NewDialer(DialerConfig{})
	ofNode, ofRoot, ofStranger := connect(a), connect(root), connect(wire.TCP{})
	must(0, a.Step(t.Context(), state.AcceptTLS, nil, false))
	must(0, a.Step(t.Context(), state.PreferTLS, nil, false))
	root.Follow(a.Map())
	says(t, ending(ofNode), "closed")
	says(t, ending(ofRoot), "closed")
	must(0, a.Step(t.Context(), state.RequireTLS, nil, true))
	says(t, ending(ofStranger), "EOF")
}

func TestRootOnASecureNodeReachesAnOpenCluster(t *testing.T) {
	r := &rig{t: t, net: func(string) wire.Network { return wire.TCP{} }}
	home, other := onLoopback(t), r.openCluster(func(string) string { return "127.0.0.1:0" }, "other")[0]
	d := NewDialer(DialerConfig{Home: []string{home.cfg.Addr}})
	says(t, other.sees(d, http), "other")
	d.Follow(home.Map()) // a client of the secure cluster never falls back
	says(t, other.sees(d, http), "does not answer TLS")
}

package node

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/balance"
	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	// Drives are surveyed every surveyQuick while groups move or should, and else every surveySlow.
	surveyQuick = 2 * time.Second
	surveySlow  = 10 * time.Second
	// A survey of very many groups and VDIs is followed by a pause of so many times its duration.
	surveyRest = 20
	surveysMax = 32 // nodes that are asked at once
	// moveRest is how long the balancer leaves a group alone that it has moved.
	moveRest = time.Hour
)

// balancer carries out the plans of package balance while this node leads the cluster.
type balancer struct {
	n      *Node
	before map[state.NodeID]*balance.Report // of the last survey
	moved  map[state.GroupID]time.Time
	took   time.Duration // the last survey and plan, without waiting for silent nodes
	last   time.Time
	eager  bool // the last survey found something to do
}

func (n *Node) balance() {
	b := &balancer{n: n, moved: map[state.GroupID]time.Time{}}
	for {
		select {
		case <-beat.After(surveyQuick):
		case <-n.life.ctx.Done():
			return
		}
		m := n.Map()
		running := m.Served() && !m.ShutDown
		if n.cons.Leading() == 0 || !running || !hasChoice(m) {
			b.before = nil
		} else if b.due(m) {
			b.round()
		}
	}
}

// hasChoice reports whether any group could be on other nodes than it is.
func hasChoice(m *state.Map) bool {
	return slices.ContainsFunc(m.Pools, func(p *state.Pool) bool { return p.PGs > 0 && len(m.Weights(p.Class)) > p.Copies })
}

func (b *balancer) due(m *state.Map) bool {
	since := time.Since(b.last)
	return since >= surveyRest*b.took && (b.eager || since >= surveySlow || !balance.Complete(m))
}

// round surveys the drives and proposes the moves that follow. Copies that wait for room go first.
func (b *balancer) round() {
	m := b.n.Map()
	reports, took := b.survey(m)
	began := time.Now()
	maps.DeleteFunc(b.moved, func(_ state.GroupID, at time.Time) bool { return time.Since(at) >= moveRest })
	what, moves := "giving copies that found no room to other nodes", balance.Redirect(m, reports)
	if b.eager = len(moves) > 0; !b.eager {
		what, moves = "moving placement groups to even out the drives", b.even(m, reports)
	}
	b.last, b.took = time.Now(), took+time.Since(began)
	if len(moves) == 0 {
		return
	}
	b.before = nil
	ctx, cancel := context.WithTimeout(b.n.life.ctx, controlTimeout)
	defer cancel()
	res, err := b.n.cons.ProposeHere(ctx, &state.Command{ID: consensus.NewID(), Time: time.Now(), Rebalance: &state.Rebalance{Moves: moves}})
	if err != nil || res.Code != state.OK {
		return // the next round plans again
	}
	for _, mv := range moves {
		b.moved[mv.Group] = time.Now()
	}
	b.n.log.Info(what, "groups", len(moves))
}

// even plans the moves that two surveys in a row justify.
func (b *balancer) even(m *state.Map, reports []*balance.Report) []state.Move {
	stays := func(id state.GroupID) bool { return !b.moved[id].IsZero() }
	before := b.before
	if b.before, b.eager = nil, len(balance.Even(m, reports, stays)) > 0; !b.eager {
		return nil
	}
	b.before = map[state.NodeID]*balance.Report{}
	var steady []*balance.Report
	for _, r := range reports {
		b.before[r.Member.Node] = r
		if r := r.Steady(before[r.Member.Node]); r != nil {
			steady = append(steady, r)
		}
	}
	return balance.Even(m, steady, stays)
}

// survey asks all nodes in service that store data. took is the median time of their answers.
func (b *balancer) survey(m *state.Map) (reports []*balance.Report, took time.Duration) {
	ctx, cancel := context.WithTimeout(b.n.life.ctx, controlTimeout)
	defer cancel()
	reports, times := make([]*balance.Report, len(m.Nodes)), make([]time.Duration, len(m.Nodes))
	var g errgroup.Group
	g.SetLimit(surveysMax)
	for i, node := range m.Nodes {
		if node.Up && node.VNodes > 0 {
			g.Go(func() error {
				began := time.Now()
				if reports[i] = b.ask(ctx, node); reports[i] != nil {
					times[i] = time.Since(began)
				}
				return nil
			})
		}
	}
	g.Wait()
	slices.Sort(times)
	return slices.DeleteFunc(reports, func(r *balance.Report) bool { return r == nil }), times[len(times)/2]
}

// ask returns nil if the node gives no usable answer. The round then leaves it out.
func (b *balancer) ask(ctx context.Context, node *state.Node) *balance.Report {
	h, body, err := b.n.port.peers.Do(ctx, node.Addr, wire.Header{Kind: wire.KindDrives}, nil)
	if err != nil || h.Status != wire.StatusOK {
		return nil
	}
	r, err := balance.ParseReport(body)
	if err != nil || r.Member.Node != node.ID {
		b.n.log.Debug("a node's report of its drives is not usable", "node", node.ID, "err", err)
		return nil
	}
	return r
}

// answerDrives answers wire.KindDrives.
func (k *control) answerDrives(_ context.Context, _ wire.Header, query []byte) (wire.Status, []byte) {
	if len(query) > 0 {
		return k.answerQuery(query)
	}
	r, _ := k.n.disks.report()
	r.Shortages = k.n.Shortages()
	for _, s := range k.n.erasure.FullHolders() {
		r.FullHolders = append(r.FullHolders, balance.Shortage(s))
	}
	for i := range r.Drives {
		r.Drives[i].Copies = slices.DeleteFunc(r.Drives[i].Copies, func(c balance.Copy) bool { return c.Bytes == 0 })
	}
	body, err := json.Marshal(r)
	if err != nil || len(body) > wire.MetaBytesMax {
		return wire.StatusFailed, []byte("this node has too many groups for one report")
	}
	return wire.StatusOK, body
}

package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/lead"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	// controlTimeout is how long a node tries to do what another program asked for.
	controlTimeout = 5 * time.Second
	// controlKinds is where the control plane's kinds begin; below are the engine's.
	controlKinds wire.Kind = 60
)

// control takes what arrives on connections that others opened to this node. It hands data to the
// engine, and answers the rest.
type control struct {
	n        *Node
	gate     *access.Gate
	requests *tokens    // one for each request that a goroutine answers
	watchers *tokens    // one for each program that follows the map
	encoded  encodedMap // for watchers
	views    userViews
	disks    diskWatchers
}

// Each user of a secure cluster has these limits for itself.
const (
	controlsMax = 256 // requests that goroutines answer
	watchersMax = 1024
)

func newControl(n *Node) *control {
	return &control{n: n, gate: newGate(n), requests: newTokens(controlsMax), watchers: newTokens(watchersMax),
		disks: diskWatchers{n: n, all: map[*wire.Conn]*diskWatcher{}}}
}

// Closed forgets a connection.
func (k *control) Closed(c *wire.Conn, err error) {
	k.n.port.forget(c)
	k.n.engine.Closed(c, err)
}

// Frame hands data to the engine and answers the rest.
//
//	kind     from                       needs the leader   answered
//	propose  anybody                    yes                by a goroutine
//	renew    a node                     this node leads    at once
//	watch    anybody                    no                 KindMap, KindCommand or KindView, by a goroutine
//	exited   a guardian, a node         yes                by a goroutine
//	closed   a primary                  this node leads    at once; it may be lost, and is repeated
//	keep     a client program           yes                by a goroutine
//	join     a node                     yes                by a goroutine
//	report   a node                     no                 by a goroutine
//	drives   a node                     no                 by a goroutine
//	wanted   a filler                   no                 by a goroutine, which waits for news
//	rescue   a node                     no                 by a goroutine
//	who      anybody                    no                 at once
func (k *control) Frame(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	if f.Kind == wire.KindPing && f.Flags&wire.FlagPath != 0 {
		c.Send(&wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID}, nil, wire.LifeFor(f), nil)
		b.Flush(c)
		return
	}
	if f.Kind&^wire.KindAnswer < controlKinds {
		k.n.engine.Receive(c, f, b)
		return
	}
	switch f.Kind {
	case wire.KindRenew:
		k.answerRenew(c, f, b)
	case wire.KindWho:
		if f.Flags&wire.FlagNames != 0 {
			reply(c, f.Header, wire.StatusOK, k.n.namesFor(c), b)
			return
		}
		w := k.who()
		reply(c, f.Header, wire.StatusOK, w.Append(nil), b)
	case wire.KindClosed:
		k.takeClosed(f.Meta)
		reply(c, f.Header, wire.StatusOK, nil, b)
	case wire.KindWatch:
		k.startWatch(c, f, b, k.watch)
	case wire.KindPropose:
		k.later(c, f, b, k.answerPropose)
	case wire.KindExited:
		k.later(c, f, b, k.answerExited)
	case wire.KindKeep:
		k.later(c, f, b, k.answerKeep)
	case wire.KindReport:
		k.later(c, f, b, k.answerReport)
	case wire.KindDrives:
		k.later(c, f, b, k.answerDrives)
	case wire.KindWanted:
		k.later(c, f, b, k.answerWanted)
	case wire.KindRescue:
		k.later(c, f, b, k.n.rescuer.answer)
	case wire.KindJoin:
		k.later(c, f, b, k.answerJoin)
	default:
		if f.Kind&wire.KindAnswer == 0 {
			reply(c, f.Header, wire.StatusInvalid, fmt.Appendf(nil, "%s is not a request", f.Kind), b)
		}
	}
}

// answerWanted lists the objects of a client's fills that requests wait for.
func (k *control) answerWanted(ctx context.Context, _ wire.Header, client []byte) (_ wire.Status, list []byte) {
	for _, object := range k.n.engine.Wanted(ctx, string(client)) {
		list = object.Append(list)
	}
	return wire.StatusOK, list
}

// reply queues an answer.
func reply(c *wire.Conn, h wire.Header, s wire.Status, meta []byte, b *wire.Batch) {
	ans := wire.Header{Kind: h.Kind | wire.KindAnswer, Status: s, ID: h.ID, Group: h.Group, Term: h.Term}
	c.Send(&ans, meta, nil, nil)
	if b != nil {
		b.Flush(c)
	} else {
		c.Flush()
	}
}

// later answers from a goroutine. While controlsMax are at work, others are told to try again.
func (k *control) later(c *wire.Conn, f *wire.Frame, b *wire.Batch, answer func(context.Context, wire.Header, []byte) (wire.Status, []byte)) {
	account, size := c.Account(), len(f.Meta)
	if !account.Fits(size) || !k.requests.take(account) {
		reply(c, f.Header, wire.StatusBusy, nil, b)
		return
	}
	account.Add(size)
	done := func() {
		account.Add(-size)
		k.requests.give(account)
	}
	h, meta := f.Header, append([]byte(nil), f.Meta...)
	started := k.n.life.spawn(func() {
		defer done()
		ctx, cancel := context.WithTimeout(k.n.life.ctx, k.n.cons.Allow(controlTimeout))
		defer cancel()
		s, m := answer(ctx, h, meta)
		reply(c, h, s, m, nil)
	})
	if !started {
		done()
	}
}

func (k *control) who() wire.Who {
	self, m := k.n.Self(), k.n.Map()
	return wire.Who{UUID: k.n.UUID(), Addr: k.n.addr, Cluster: k.n.Cluster(), Leader: k.n.LeaderAddr(), Node: uint32(self.Node), Inc: self.Inc,
		Index: m.Index, Lead: k.n.IsLeader(), Level: state.NewestLevel, Blank: k.n.joiner.blank(), Preparing: k.n.joiner.preparing.Load()}
}

func (k *control) answerRenew(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var r wire.Renew
	if err := r.Parse(f.Meta); err != nil {
		reply(c, f.Header, wire.StatusInvalid, []byte(err.Error()), b)
		return
	}
	g, s := k.n.leader.Keeper().Renew(&r)
	ans := wire.Header{Kind: f.Kind | wire.KindAnswer, Status: s, ID: f.ID}
	c.Send(&ans, g.Append(nil), wire.LifeFor(f), nil)
	b.Flush(c)
}

// answerPropose decides, if this node leads, or passes the command on.
func (k *control) answerPropose(ctx context.Context, h wire.Header, meta []byte) (wire.Status, []byte) {
	cmd, err := state.DecodeCommand(meta)
	if err != nil {
		return wire.StatusInvalid, []byte(err.Error())
	}
	return k.decide(ctx, h, cmd)
}

func (k *control) decide(ctx context.Context, h wire.Header, cmd *state.Command) (wire.Status, []byte) {
	cmd.Proposer = h.Level()
	var res state.Result
	var err error
	if h.Flags&wire.FlagPassedOn != 0 {
		res, err = k.n.cons.ProposeHere(ctx, cmd)
	} else {
		res, err = k.n.cons.Propose(ctx, cmd)
	}
	if err != nil {
		return wire.StatusNotPrimary, []byte(err.Error())
	}
	b, err := json.Marshal(&res)
	if err != nil {
		return wire.StatusFailed, []byte(err.Error())
	}
	return wire.StatusOK, b
}

// passOn passes a request on to the leader, unless another node has passed it on already.
func (k *control) passOn(ctx context.Context, h wire.Header, meta []byte) (wire.Status, []byte) {
	if h.Flags&wire.FlagPassedOn != 0 {
		return wire.StatusNotPrimary, []byte(consensus.ErrNoLeader.Error())
	}
	uuid, _ := k.n.cons.Leader()
	addr := k.n.cons.Addr(uuid)
	if addr == "" || uuid == k.n.UUID() {
		return wire.StatusBehind, []byte(consensus.ErrNoLeader.Error())
	}
	ans, m, err := k.n.port.peers.Do(ctx, addr, wire.Header{Kind: h.Kind, Flags: h.Flags | wire.FlagPassedOn}.WithLevel(h.Level()), meta)
	if err != nil {
		return wire.StatusBehind, []byte(err.Error())
	}
	return ans.Status, m
}

func (k *control) answerKeep(ctx context.Context, h wire.Header, meta []byte) (wire.Status, []byte) {
	if k.n.cons.Leading() == 0 {
		return k.passOn(ctx, h, meta)
	}
	k.n.leader.Keep(string(meta), h.Level())
	return wire.StatusOK, nil
}

// answerJoin accepts an invitation, or has the leader admit the node that asks.
func (k *control) answerJoin(ctx context.Context, h wire.Header, meta []byte) (wire.Status, []byte) {
	var w wire.Who
	if err := w.Parse(meta); err != nil || w.UUID == "" || w.Addr == "" {
		return wire.StatusInvalid, []byte("the join request has no identity or no address")
	}
	if h.Flags&wire.FlagInvite != 0 {
		if k.n.trust.Mode() != state.SecurityOff {
			return wire.StatusInvalid, []byte("this node is secure: it needs a join token")
		}
		if err := k.n.joiner.adopt(w.Cluster); err != nil {
			return wire.StatusInvalid, []byte(err.Error())
		}
		return wire.StatusOK, nil
	}
	own := k.n.Cluster()
	switch {
	case own == "":
		return wire.StatusGone, []byte("this node does not belong to a cluster yet")
	case w.Cluster != own:
		return wire.StatusInvalid, fmt.Appendf(nil, "this is cluster %s, the node belongs to %q", own, w.Cluster)
	case k.n.cons.Leading() == 0:
		return k.passOn(ctx, h, meta)
	}
	if err := k.n.leader.Admit(ctx, k.n.cons, &w); err != nil {
		if errors.Is(err, lead.ErrRefused) {
			return wire.StatusInvalid, []byte(err.Error())
		}
		return wire.StatusBehind, []byte(err.Error())
	}
	return wire.StatusOK, nil
}

// answerExited has the leader end an incarnation that is surely gone (R8). If it was the leader
// that is gone, the voters elect another at once.
func (k *control) answerExited(ctx context.Context, h wire.Header, meta []byte) (wire.Status, []byte) {
	var e wire.Exited
	if err := e.Parse(meta); err != nil {
		return wire.StatusInvalid, []byte(err.Error())
	}
	member := state.Member{Node: state.NodeID(e.Node), Inc: e.Inc}
	if err := k.n.sayExited(ctx, member, h.Flags&wire.FlagPassedOn != 0); err != nil {
		return wire.StatusBehind, []byte(err.Error())
	}
	return wire.StatusOK, nil
}

// takeClosed takes a primary's report if this node leads. Otherwise it drops the report, which the
// primary repeats.
func (k *control) takeClosed(meta []byte) {
	var r wire.ClosedReport
	if r.Parse(meta) == nil && k.n.cons.Leading() != 0 {
		k.n.leader.Closed(&r)
	}
}

// reportClosed sends the engine's report to the leader (R22). If it is lost, the engine repeats it.
func (k *control) reportClosed(r replica.ClosedReport) {
	w := wire.ClosedReport{Vid: r.Vid, Closing: r.Closing}
	for _, g := range r.Groups {
		w.Groups = append(w.Groups, wire.ClosedGroup{Group: uint32(g.Group), Term: g.Term})
	}
	if k.n.cons.Leading() != 0 {
		k.n.leader.Closed(&w)
		return
	}
	uuid, _ := k.n.cons.Leader()
	addr := k.n.cons.Addr(uuid)
	if addr == "" || uuid == k.n.UUID() {
		return
	}
	if !k.requests.take(nil) {
		return
	}
	if !k.n.life.spawn(func() {
		defer k.requests.give(nil)
		ctx, cancel := context.WithTimeout(k.n.life.ctx, joinTimeout)
		defer cancel()
		k.n.port.peers.Do(ctx, addr, wire.Header{Kind: wire.KindClosed}, w.Append(nil))
	}) {
		k.requests.give(nil)
	}
}

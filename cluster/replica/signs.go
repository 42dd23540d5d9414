package replica

import (
	"context"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/load"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The pings by which nodes measure each other for load.Judge: signs of life, trials, and questions
// for the rate of a link.

const signBytes = 64 << 10 // of a sign of life

var sign = make([]byte, signBytes)

// Flags of KindPing, beside wire.FlagPath.
const (
	flagYouAreSlow = 1
	// flagRate asks for the rate of the node's link. An answer with this flag has it in From, in
	// bytes a second. 0 says that the node has yet to measure it.
	flagRate = 8
	// flagResting, in an answer, asks to leave the node out of sets that have copies enough.
	flagResting = 4
	// flagHeld, beside flagRate in an answer, says that busy drives keep the node from reading.
	flagHeld = 16
)

// tellSlow tells a node that it is slow.
func (n *peerNode) tellSlow(b *wire.Batch) {
	for _, p := range n.lanes {
		if p.current() != nil {
			h := wire.Header{Kind: wire.KindPing, Flags: flagYouAreSlow}
			p.call(&h, nil, nil, nil, callLimit, func(*wire.Frame, *wire.Batch) {}, b)
		}
	}
}

// askForSign asks a node for a sign of life, unless one is under way.
func (p *peer) askForSign(now time.Time, b *wire.Batch) {
	if !p.e.slow.BeginSign(&p.signs, now) {
		return
	}
	done := func(a *wire.Frame, _ *wire.Batch) {
		if p.e.slow.EndSign(&p.signs, time.Now(), a != nil, a != nil && a.Flags&flagResting != 0) {
			p.e.resyncer.poke() // which may have waited for it
		}
	}
	if !p.busiest().call(&wire.Header{Kind: wire.KindPing}, nil, sign, nil, callLimit, done, b) {
		done(nil, b)
	}
}

// runTrial measures how quickly the node takes data. It uses a connection of its own: on a full
// link, requests would wait for seconds behind it.
func (p *peer) runTrial() {
	own := &peer{peerNode: p.peerNode, e: p.e, calls: new(wire.Calls)}
	defer own.closeLane()
	ctx, cancel := context.WithTimeout(p.e.ctx, syncSilenceMax)
	defer cancel()
	own.dial()

	var b wire.Batch
	began, answer := time.Now(), make(chan bool, 1)
	ok := own.call(&wire.Header{Kind: wire.KindPing}, nil, make([]byte, load.TrialBytes), nil, syncSilenceMax,
		func(a *wire.Frame, _ *wire.Batch) { answer <- a != nil }, &b)
	b.End()
	if ok {
		select {
		case ok = <-answer:
		case <-ctx.Done():
			ok = false
		}
	}
	p.e.slow.EndTrial(began, time.Now(), ok)
}

// askForRate asks what the node's link carries. It asks on a lane of each kind, since one of them
// is likely to have a long queue.
func (p *peer) askForRate(b *wire.Batch) {
	done := func(a *wire.Frame, _ *wire.Batch) {
		if a == nil || a.Flags&flagRate != 0 && a.From == 0 {
			return
		}
		p.e.slow.GotRate(&p.signs, time.Now(), a.From, a.Flags&flagHeld != 0 && p.e.hasBusyDrive())
	}
	for _, bulk := range []bool{false, true} {
		p.lane(0, bulk).call(&wire.Header{Kind: wire.KindPing, Flags: flagRate}, nil, nil, nil, callLimit, done, b)
	}
}

// hasBusyDrive reports that the syncs of some drive have been slow lately.
func (e *Engine) hasBusyDrive() bool {
	return slices.ContainsFunc(e.workingStores(), (*objstore.Store).Busy)
}

// pinged answers a ping, and what its flags ask.
func (e *Engine) pinged(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	if f.Flags&flagYouAreSlow != 0 {
		e.slow.Told(time.Now())
	}
	if f.Flags&flagRate != 0 && e.cfg.LinkBytes != nil {
		rate, held := e.slow.link.Rate(time.Now(), e.cfg.LinkBytes)
		if h.Flags, h.From = flagRate, rate; held && e.hasBusyDrive() {
			h.Flags |= flagHeld
		}
	}
	if e.cfg.Resting != nil && e.cfg.Resting() {
		h.Flags |= flagResting
	}
	c.Send(&h, nil, wire.LifeFor(f), nil)
	b.Flush(c)
}

// Receive is Frame, and measures how long large entries hold up the connection's reader. Signs of
// life wait behind them, which is not the fault of the link (R36).
func (e *Engine) Receive(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	if f.Kind == wire.KindAppend && len(f.Data) >= wire.BulkBytes {
		e.slow.link.Hold(time.Now(), 1)
		defer func() { e.slow.link.Hold(time.Now(), -1) }()
	}
	e.Frame(c, f, b)
}

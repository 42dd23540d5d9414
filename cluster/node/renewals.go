package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/lease"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	renewTimeout = 5 * lease.Period
	// proveEvery is how often a node proves that data gets through to the leader.
	proveEvery = time.Second
	// proofTrips is how many round trips a proof may be late. That leaves TCP the time to send a
	// lost packet again several times.
	proofTrips = 16
)

// renewals carries a node's renewals to the leader, on a connection that no other message holds up.
//
// A node must lose its lease if only small packets get through. So it also sends proofs, which are
// as large as data (wire.Life). A full link drops large packets first, and whatever follows them on
// their connection waits. The proofs therefore have a connection of their own. Only while they are
// overdue does each renewal carry one.
type renewals struct {
	asking, proofs *wire.Callers
	paths          *wire.Paths
	pulse          *beat.Pulse

	proving atomic.Bool               // a proof is under way on its own connection
	proved  atomic.Pointer[time.Time] // when the last proof was answered
	trip    time.Duration             // the longest recent round trip; only send uses it
}

func newRenewals(paths *wire.Paths, pulse *beat.Pulse) *renewals {
	rs := &renewals{asking: wire.NewCallers(paths), proofs: wire.NewCallers(paths), paths: paths, pulse: pulse}
	rs.proved.Store(&time.Time{})
	return rs
}

// send asks the leader at addr, and gives up when the leader has changed. One goroutine calls it.
func (rs *renewals) send(ctx context.Context, addr string, r *wire.Renew, changed <-chan struct{}) (g wire.Grant, status wire.Status, err error) {
	began := time.Now()
	var proof []byte
	switch since := began.Sub(*rs.proved.Load()); {
	case since >= proveEvery+rs.pulse.Stretch(lease.Period)+proofTrips*rs.trip:
		proof = wire.Life()
	case since >= proveEvery && rs.proving.CompareAndSwap(false, true):
		go rs.prove(ctx, addr, changed)
	}
	ctx, cancel := untilChanged(ctx, min(rs.pulse.Stretch(renewTimeout)+2*rs.trip, lease.Length), changed)
	defer cancel()
	answered := rs.paths.Expect(addr)
	h, meta, err := rs.exchange(ctx, rs.asking, addr, wire.Header{Kind: wire.KindRenew}, r.Append(nil), proof)
	answered()
	if err != nil {
		return g, status, err
	}
	rs.trip = max(time.Since(began), rs.trip-rs.trip/8)
	if h.Status == wire.StatusOK || h.Status == wire.StatusWrongInc {
		err = g.Parse(meta)
	}
	return g, h.Status, err
}

// prove sends a proof beside the renewals. If it fails, the next renewal starts another.
func (rs *renewals) prove(ctx context.Context, addr string, changed <-chan struct{}) {
	defer rs.proving.Store(false)
	ctx, cancel := untilChanged(ctx, lease.Length, changed)
	defer cancel()
	rs.exchange(ctx, rs.proofs, addr, wire.Header{Kind: wire.KindPing, Flags: wire.FlagPath}, nil, wire.Life())
}

// exchange sends a request, and notes an answered proof.
func (rs *renewals) exchange(ctx context.Context, via *wire.Callers, addr string, h wire.Header, meta, proof []byte) (wire.Header, []byte, error) {
	h, meta, err := via.DoWith(ctx, addr, h, meta, proof)
	switch {
	case err == nil && proof != nil:
		rs.proved.Store(new(time.Now()))
	case err != nil && ctx.Err() != nil:
		via.Drop(addr) // a connection that hangs: the next request takes a new one
	}
	return h, meta, err
}

// untilChanged returns a context that ends after limit, or when changed is closed.
func untilChanged(ctx context.Context, limit time.Duration, changed <-chan struct{}) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	go func() {
		select {
		case <-changed:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

func (rs *renewals) close() {
	rs.asking.Close()
	rs.proofs.Close()
}

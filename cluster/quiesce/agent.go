// Package quiesce is a client's part in quiesced snapshots: it follows the cluster map, and runs a
// hook that freezes a guest whenever one of the client's sessions is asked to. The rules are in
// docs/design/quiesce.md, and the requests in package state.
//
// The thaw never waits for the cluster (Q1). [Agent.Run] starts one goroutine for the hook and one
// for each proposal that the thaw must not wait for.
package quiesce

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// FrozenMax is how long a guest stays frozen for a snapshot. Windows thaws by itself then.
	FrozenMax = 10 * time.Second
	// freezeMax is how long a hook may take to freeze. The leader waits as long.
	freezeMax = time.Minute
	// thawMax is how long a hook may take to thaw before the guest is reported as stuck.
	thawMax = 30 * time.Second
	// lastMax bounds the wait for the hook, and for the report, when the agent ends.
	lastMax = 3 * time.Second
)

// A Hook freezes a guest, calls frozen once, and keeps the guest frozen until hold ends. It returns
// when the guest runs again. A nil error promises that the guest was frozen from the call until
// hold ended. vdi is the VDI that this client writes.
type Hook func(hold context.Context, guest, vdi string, frozen func()) error

// ErrMayBeFrozen marks the error of a hook that cannot confirm that its guest runs.
var ErrMayBeFrozen = errors.New("the thaw is not confirmed")

// Agent serves the requests for one client's sessions, one at a time.
type Agent struct {
	Maps client.Maps
	// Propose has a command agreed on. It keeps trying until ctx ends.
	Propose func(ctx context.Context, cmd *state.Command) (state.Result, error)
	Client  string // the client's ID
	Hook    Hook
	Log     *slog.Logger
}

// Run works until ctx ends, which thaws the guest.
func (a *Agent) Run(ctx context.Context) {
	changed, cancel := a.Maps.Subscribe()
	defer cancel()
	var stuck <-chan error // the outcome of a hook that is late
	var last state.Thawed
	for ctx.Err() == nil {
		m := a.Maps.Map()
		s, v := a.next(m)
		switch {
		case s == nil:
			select {
			case <-changed:
			case <-ctx.Done():
			case err := <-stuck:
				stuck, last.Stuck = nil, errors.Is(err, ErrMayBeFrozen)
				a.report(ctx, last)
			}
		case !s.Hook:
			a.propose(ctx, &state.Command{OfferHook: &state.OfferHook{Sess: s.ID}})
		case stuck != nil:
			a.report(ctx, state.Thawed{Sess: s.ID, Request: v.Quiesce.ID, Why: "the last freeze hook has not ended", Stuck: true})
			last.Request = v.Quiesce.ID
		default:
			last, stuck = a.serve(ctx, changed, s, v)
			a.report(ctx, last)
		}
	}
}

// next returns a session that has not offered the hook yet, or one whose VDI has a request for it.
func (a *Agent) next(m *state.Map) (*state.Session, *state.VDI) {
	for _, s := range m.Sessions {
		if s.Client != a.Client || s.Read && !s.Heir {
			continue
		}
		if v := m.VDI(s.Vid); !s.Hook || v.Quiesce != nil && v.Quiesce.Sess == s.ID {
			return s, v
		}
	}
	return nil, nil
}

// serve runs the hook for a request. If the hook does not end in time, serve returns the channel on
// which it will.
func (a *Agent) serve(ctx context.Context, changed <-chan struct{}, s *state.Session, v *state.VDI) (state.Thawed, <-chan error) {
	q := v.Quiesce
	report := state.Thawed{Sess: s.ID, Request: q.ID}
	if q.Step != state.QuiesceAsked {
		report.Why = "the request reached sheep-nbd too late"
		return report, nil
	}
	hold, thaw := context.WithCancel(ctx)
	frozen, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- a.Hook(hold, q.Guest, v.Name, func() { close(frozen) }) }()
	report.Closing, report.Why = a.await(hold, changed, &report, frozen, ended)
	thaw()

	late := time.After(thawMax)
	for done := ctx.Done(); ; {
		select {
		case err := <-ended:
			if err != nil {
				report.Why, report.Stuck = err.Error(), errors.Is(err, ErrMayBeFrozen)
			}
			return report, nil
		case <-late:
			report.Why, report.Stuck = "the freeze hook has not ended since it was told to thaw", true
			return report, ended
		case <-done:
			done, late = nil, time.After(lastMax)
		}
	}
}

// await returns when the guest is to thaw: with the closing id of the snapshot if that is over, and
// otherwise with the reason. It leaves the hook's outcome in ended.
func (a *Agent) await(hold context.Context, changed <-chan struct{}, r *state.Thawed, frozen <-chan struct{}, ended chan error) (uint64, string) {
	limit, late := time.After(freezeMax), fmt.Sprintf("the freeze hook did not answer within %v", freezeMax)
	for {
		switch q := requestOf(a.Maps.Map(), r); {
		case q == nil:
			return 0, "the request has ended"
		case q.Step == state.QuiesceOver && frozen == nil && len(ended) == 0:
			return q.Closing, ""
		case q.Why != "":
			return 0, q.Why
		}
		select {
		case <-changed:
		case <-frozen:
			frozen, limit, late = nil, time.After(FrozenMax), fmt.Sprintf("the snapshot took longer than %v, so the guest was thawed", FrozenMax)
			go a.propose(hold, &state.Command{Quiesced: &state.Quiesced{Sess: r.Sess, Request: r.Request}})
		case err := <-ended:
			ended <- err
			return 0, "the freeze hook ended too early"
		case <-limit:
			return 0, late
		case <-hold.Done():
			return 0, "sheep-nbd was stopped"
		}
	}
}

// requestOf returns the request that a report is for, or nil if it no longer waits for the report.
func requestOf(m *state.Map, r *state.Thawed) *state.Quiesce {
	if s := m.Session(r.Sess); s != nil {
		if q := m.VDI(s.Vid).Quiesce; q != nil && q.ID == r.Request && q.Sess == r.Sess {
			return q
		}
	}
	return nil
}

// report tells the cluster what became of a request, also for a moment after ctx has ended.
func (a *Agent) report(ctx context.Context, r state.Thawed) {
	if r.Why = state.OneLine(r.Why); r.Stuck {
		a.Log.Warn("the guest may still be frozen", "why", r.Why, "next", "check the guest, and thaw it by hand")
	} else if r.Why != "" {
		a.Log.Warn("a snapshot was not quiesced", "why", r.Why, "next", "see `sheep status --all`")
	}
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() {
		wait.Sleep(longer, lastMax)
		cancel()
	})
	defer stop()
	a.propose(longer, &state.Command{Thawed: &r})
}

// propose pauses after a failure, because Run will try again unless the map changes.
func (a *Agent) propose(ctx context.Context, cmd *state.Command) {
	res, err := a.Propose(ctx, cmd)
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		kind, _ := cmd.Kind()
		a.Log.Debug("propose "+kind.Name, "error", err)
		wait.Sleep(ctx, time.Second)
	}
}

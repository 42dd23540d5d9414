package access

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Each node limits the rates of a tenant's commands and requests by itself.
const (
	commandsPerSecond = 20
	commandBurst      = 10 * time.Second // so 200 pass at once
	commandWaitMax    = 2 * time.Second  // below the time that a node has for a proposal

	// A client that keeps to a ceiling must not meet it here, although it cuts requests at the ends
	// of objects, and the network bunches them. So a node allows a little more, and a longer burst.
	ceilingSlack = 1.25
	burstSlack   = time.Second
)

// rateKey names something that a tenant uses up.
type rateKey struct {
	tenant, what string
	vdi          uint64 // its identity
}

// rates has, for each key, the moment until which it is used up. The zero value is ready for use.
type rates struct {
	mu    sync.Mutex
	until map[rateKey]time.Time
	swept time.Time
}

// charge is a use of a key, as the time that it takes at the allowed rate.
type charge struct {
	key  rateKey
	cost time.Duration
}

// take books all charges, or none if one of their keys is used up for longer than most. It returns
// for how long they were used up before.
func (r *rates) take(most time.Duration, charges ...charge) (ahead time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.until == nil {
		r.until = map[rateKey]time.Time{}
	}
	if now.Sub(r.swept) > time.Minute {
		r.swept = now
		maps.DeleteFunc(r.until, func(_ rateKey, until time.Time) bool { return until.Before(now) })
	}
	for _, c := range charges {
		ahead = max(ahead, r.until[c.key].Sub(now))
	}
	if ahead > most {
		return ahead, false
	}
	for _, c := range charges {
		r.until[c.key] = now.Add(max(r.until[c.key].Sub(now), 0) + c.cost)
	}
	return ahead, true
}

// Pace delays a command that Gate.Command has admitted, if its tenant sends too many. It refuses
// one that would have to wait for long. Sessions have a rate of their own, so that a tenant's
// scripts cannot hold up its guests.
func (g *Gate) Pace(ctx context.Context, cmd *state.Command) error {
	if cmd.Tenant == "" {
		return nil
	}
	key := rateKey{tenant: cmd.Tenant, what: "sessions"}
	if kind, _ := cmd.Kind(); kind.HTTP && cmd.ConfirmSess == nil {
		key.what = "commands"
	}
	ahead, ok := g.rates.take(commandBurst+commandWaitMax, charge{key, time.Second / commandsPerSecond})
	if !ok {
		return &state.Error{Code: state.Busy, Text: fmt.Sprintf("tenant %s sends more than %d commands a second: try again later, and send fewer at once", cmd.Tenant, commandsPerSecond)}
	}
	if ahead <= commandBurst {
		return nil
	}
	return wait.Sleep(ctx, ahead-commandBurst)
}

// withinCeiling reports whether a request of a tenant's user may pass now (T7).
func (g *Gate) withinCeiling(m *state.Map, u *state.User, q *request, f *wire.Frame) bool {
	bytes := len(f.Data)
	switch q.kind {
	case wire.KindRead:
		if f.Flags&(wire.FlagProbe|wire.FlagOwn) != wire.FlagProbe {
			bytes = int(min(q.io.Len, objstore.ObjectSize))
		}
	case wire.KindZero, wire.KindTrim:
		if q.io.Len >= objstore.ObjectSize { // one request of a guest can cover any number of objects
			return true
		}
	case wire.KindWrite:
	default:
		return true
	}
	v := m.VDI(q.io.Vid)
	top := m.Tenant(u.Tenant).CeilingOf(v)
	if top == (state.DiskLimits{}) {
		return true
	}
	use := func(what string, n int, limit int64) charge {
		c := charge{key: rateKey{u.Tenant, what, v.Identity()}}
		if limit > 0 {
			c.cost = time.Duration(float64(n) / (ceilingSlack * float64(limit)) * float64(time.Second))
		}
		return c
	}
	_, ok := g.rates.take(top.Burst+burstSlack, use("iops", 1, top.IOPS), use("bandwidth", bytes, top.Bandwidth))
	return ok
}

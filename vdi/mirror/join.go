package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A VDI that joins a set is copied beside the set's rounds (M9):
//
//	rounds       1 ── 2 ── 3 ── … ── 70 ── 71 ── 72
//	the new VDI  1 ───────────────▶  70 ──────▶  72: in the set from here on
//
// The primary site takes no snapshot of it while a transfer lasts. Each transfer holds the writes
// during the one before, so they get shorter.

const (
	// joinGrace is how long a round waits for such a transfer. A small VDI joins at once.
	joinGrace = 10 * time.Second
	// joinRecent is the age of a copy, beyond two intervals, up to which a round waits for it.
	joinRecent = 10 * time.Minute
)

// join is a transfer that may outlast its round. Its result is in the staging VDI, where a later
// round of any service finds it.
type join struct {
	set, origin string
	cancel      context.CancelFunc
	done        chan struct{} // closed when the fields below are set

	staged state.MirrorVDI
	err    error
	bytes  int64
	pause  time.Duration // after a wasted transfer, as for a set (rest.go)
	until  time.Time
}

func (j *join) ended() bool {
	select {
	case <-j.done:
		return true
	default:
		return false
	}
}

// joins are the transfers of a service, by the names of their staging VDIs.
type joins struct {
	running sync.WaitGroup
	mu      sync.Mutex
	byName  map[string]*join
}

// keepOnly ends the transfers of a set that the standby's record does not list. set may be nil.
func (js *joins) keepOnly(name string, set *state.MirrorSet) {
	js.mu.Lock()
	defer js.mu.Unlock()
	for staging, j := range js.byName {
		listed := func(x state.MirrorJoiner) bool { return state.MirrorStagingName(name, x.ID) == staging }
		if j.set == name && (set == nil || set.Role != state.MirrorStandby || !slices.ContainsFunc(set.Joining, listed)) {
			j.cancel()
			delete(js.byName, staging)
		}
	}
}

// joinError is the failure of a VDI that has joined. The set's round has succeeded.
type joinError struct{ error }

func (e joinError) Unwrap() error { return e.error }

// apart reports for each VDI of the offer whether the round may end without it. A set's first
// round leaves out only those that wait for a fill (F9).
func (r *round) apart(heads []*backup.Head) []bool {
	apart, follows := make([]bool, len(heads)), false
	may := r.set.Role == state.MirrorStandby && r.offer.Set.Heir == ""
	for i, h := range heads {
		may := may && (r.set.Round != "" || r.offer.VDIs[i].Unfilled)
		v := r.m.Member(r.name, r.offer.VDIs[i].ID)
		if apart[i] = may && v == nil; may && v != nil && r.set.HasLeft(v) {
			base := snapshotWith(r.m, r.set, v, h.Base)
			apart[i] = base == nil || h.Taken.Sub(base.Frozen) > joinRecent+2*r.every
		}
		follows = follows || !apart[i] && h.Tag == r.offer.Set.Round
	}
	for i, h := range heads {
		apart[i] = apart[i] && follows || h.Tag != r.offer.Set.Round
	}
	return apart
}

// stageApart is stage for a VDI that the round does not wait for. ok says that its data is here.
// A single run has no further rounds to do, and so waits. For a fill it does that in a second
// round, when the other VDIs are up to date.
func (r *round) stageApart(ctx context.Context, o manage.OfferedVDI, h *backup.Head) (x state.MirrorVDI, ok bool, err error) {
	j, begun := r.startJoin(ctx, o, h)
	var limit <-chan time.Time
	if r.every > 0 || begun && o.Unfilled {
		limit = time.After(joinGrace)
	}
	waits := begun || r.every == 0
	if waits {
		select {
		case <-j.done:
		case <-limit:
		}
	}
	if !j.ended() {
		if r.every == 0 {
			r.more.Store(true)
		}
		return x, false, nil
	}
	if waits {
		r.bytes.Add(j.bytes)
	}
	if j.err != nil && r.every > 0 && (errors.Is(j.err, errBusy) || errors.Is(j.err, state.ErrStale)) {
		return x, false, nil // another service has it, or the next round repeats it
	}
	if j.err != nil {
		return x, false, joinError{fmt.Errorf("the first copy of %s: %w", h.Disk, j.err)}
	}
	return j.staged, true, nil
}

// startJoin begins a transfer, unless it is running, or rests after a failure. One that has
// succeeded is begun again, and only finds its result.
func (r *round) startJoin(ctx context.Context, o manage.OfferedVDI, h *backup.Head) (j *join, begun bool) {
	js, name := &r.joins, state.MirrorStagingName(r.name, o.ID)
	js.mu.Lock()
	defer js.mu.Unlock()
	last := js.byName[name]
	if last != nil && last.origin == h.Origin && (!last.ended() || time.Now().Before(last.until)) {
		return last, false
	}
	j = &join{set: r.name, origin: h.Origin, done: make(chan struct{})}
	ctx, j.cancel = context.WithCancel(ctx)
	js.byName[name] = j
	own := &round{Service: r.Service, name: r.name, m: r.m, set: r.set, outlasts: true}
	every := r.every
	js.running.Go(func() {
		defer close(j.done)
		defer j.cancel()
		if last != nil {
			last.cancel()
			<-last.done
			j.pause = last.pause
		}
		j.staged, j.err = own.stage(ctx, o, h)
		if j.bytes = own.bytes.Load(); every > 0 && wasted(j.err, j.bytes) {
			j.pause = nextPause(j.pause, every)
			j.until = time.Now().Add(j.pause)
		}
	})
	return j, true
}

// endJoin stops a transfer, because the round itself needs its staging VDI.
func (r *round) endJoin(id string) {
	r.joins.mu.Lock()
	j := r.joins.byName[state.MirrorStagingName(r.name, id)]
	r.joins.mu.Unlock()
	if j != nil {
		j.cancel()
		<-j.done
	}
}

// joiner describes a VDI that the round leaves out.
func (r *round) joiner(o manage.OfferedVDI, h *backup.Head) state.MirrorJoiner {
	j := state.MirrorJoiner{ID: o.ID, Name: h.Disk}
	if v := r.m.Member(r.name, o.ID); v != nil {
		if snaps := snapshotsOf(r.m, r.set, v); len(snaps) > 0 {
			j.Round = snaps[0].Tag
		}
	}
	return j
}

// seed makes a copy of a complete transfer, so that the next round can build on it.
func (r *round) seed(ctx context.Context, x state.MirrorVDI, h *backup.Head) error {
	if v := r.m.Member(r.name, x.ID); v == nil || snapshotWith(r.m, r.set, v, h.Origin) == nil {
		if err := r.do(ctx, state.Command{MirrorSeed: &state.MirrorSeed{Set: r.name, Version: r.set.Version, Round: h.Tag, Taken: h.Taken, VDI: x}}); err != nil {
			return joinError{fmt.Errorf("the first copy of %s: %w", h.Disk, err)}
		}
	}
	r.more.Store(true)
	return nil
}

// continueJoins works on the joining VDIs of a set that is otherwise idle.
func (r *round) continueJoins(ctx context.Context) (first error) {
	for _, o := range r.offer.VDIs {
		if o.Head == nil {
			continue
		}
		h, err := backup.ParseHead(o.Head)
		if err != nil {
			return permanent{err}
		}
		x, ok, err := r.stageApart(ctx, o, h)
		if ok {
			err = r.seed(ctx, x, h)
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// copying returns the snapshot of a joining VDI that the standby is still receiving, or nil. The
// primary site takes no other one meanwhile.
func copying(m *state.Map, set *state.MirrorSet, r manage.OfferRequest, v *state.VDI) *state.VDI {
	snaps := snapshotsOf(m, set, v)
	if r.Standby.Joiner(v.MirrorID) == nil || len(snaps) == 0 || set.Role != state.MirrorPrimary ||
		slices.Contains(copyOf(r, v).Origins, m.OriginOf(snaps[0])) || abandoned(r, snaps[0].Tag, snaps[0].Frozen, len(snaps)-1) {
		return nil
	}
	return snaps[0]
}

// stillCopying lists the VDIs that the next round leaves out. A round needs at least one VDI.
func stillCopying(m *state.Map, set *state.MirrorSet, r manage.OfferRequest) *[]string {
	var ids []string
	members := m.Members(set.Name)
	for _, v := range members {
		if copying(m, set, r, v) != nil {
			ids = append(ids, v.MirrorID)
		}
	}
	if len(ids) == 0 || len(ids) == len(members) {
		return nil
	}
	return &ids
}

package fill

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	reportEvery = 10 * time.Second
	// stallAfter is how long a fill may have work and finish no object before it reports why.
	stallAfter = 30 * time.Second
	// lastReportWait bounds the report of a command that is interrupted.
	lastReportWait = 5 * time.Second
	retryPause     = time.Second
	problemMax     = 300 // bytes
)

// errReopen ends a round whose session has ended.
var errReopen = errors.New("the session has ended")

// job is one fill. It works in rounds, each under one session. Filler.mu guards what follows src.
type job struct {
	f     *Filler
	layer *state.VDI // as it was when the job began
	src   *Source

	round   *round       // nil: another process has the fill
	pending state.Ranges // as the map has it
	done    state.Ranges // durable, and read back
	lost    state.Ranges
	total   uint64 // as the map has it
	busy    map[uint32]*task
	strikes map[uint32]int // how often an object that is not lost yet was found damaged
	named   bool           // the map has had this source's name and options

	finished time.Time // when an object was last finished, or there was nothing to do
	moved    time.Time // when the source last delivered something
	failure  error     // the last one since finished
	damage   error     // of the first lost object
}

// round is the time in which a job has a session.
type round struct {
	disk   *client.Disk
	ctx    context.Context
	end    context.CancelCauseFunc
	tasks  sync.WaitGroup
	report chan struct{} // asks for a report now
}

func (r *round) reportSoon() {
	select {
	case r.report <- struct{}{}:
	default:
	}
}

// current returns the layer in a map. It is nil if the fill has ended, or if no VDI needs it.
func (j *job) current(m *state.Map) *state.VDI {
	if v := m.VDI(j.layer.Vid); v != nil && v.Gen == j.layer.Gen && v.Fill != nil && needed(m, v) {
		return v
	}
	return nil
}

// needed reports whether a VDI reads through a fill. That may be a deleted one that has readers.
func needed(m *state.Map, fill *state.VDI) bool {
	return len(m.Dependents(fill)) > 0 ||
		slices.ContainsFunc(m.VDIs, func(v *state.VDI) bool { return v.Held && slices.Contains(m.FillsUnder(v), fill) })
}

// open begins a round.
func (j *job) open() error {
	c := j.f.cluster.Client
	v := j.current(c.Map())
	if v == nil {
		return nil // run finds out why
	}
	cmd := state.OpenFill{Name: v.Name, Identity: j.src.Identity, Source: j.src.Name, Options: j.src.Options, Replaces: j.src.replaces}
	if j.named { // those in the map are newer
		cmd.Source, cmd.Options = v.Fill.Source, v.Fill.Options
	}
	d, err := c.OpenFill(j.f.ctx, v, cmd, j.src.Open)
	if err != nil {
		return err
	}
	j.named = true
	r := &round{disk: d, report: make(chan struct{}, 1)}
	r.ctx, r.end = context.WithCancelCause(j.f.background)
	j.f.mu.Lock()
	defer j.f.mu.Unlock()
	j.round, j.pending, j.total, j.finished = r, v.Fill.Pending, v.Fill.Total, time.Now()
	j.done, j.lost = nil, nil // a forced recovery makes objects pending again
	return nil
}

// run returns when the fill has ended, or cannot go on. If another process takes the fill over, the
// job stands by until that one's session ends.
func (j *job) run() error {
	c := j.f.cluster.Client
	for m := c.Map(); ; {
		if j.round != nil {
			if err := j.work(); err != errReopen {
				return err
			}
			m = c.Map()
		}
		v := j.current(m)
		switch {
		case v == nil:
			return j.outcome(m)
		case m.Session(v.Fill.Filler) == nil:
			if err := j.open(); err != nil && !errors.Is(err, syscall.EBUSY) && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		if j.round == nil {
			j.follow(v)
			var err error
			if m, err = c.WaitMap(j.f.ctx, m.Index+1); err != nil {
				return err
			}
		}
	}
}

// follow takes the progress from the map.
func (j *job) follow(v *state.VDI) {
	j.f.mu.Lock()
	defer j.f.mu.Unlock()
	if j.pending = nil; v != nil && v.Fill != nil {
		j.pending, j.total = v.Fill.Pending, v.Fill.Total
	}
}

// outcome says why a fill is over that this job did not complete itself.
func (j *job) outcome(m *state.Map) error {
	j.follow(nil)
	v := m.VDI(j.layer.Vid)
	if v != nil && v.Gen == j.layer.Gen && v.Fill == nil && len(m.Dependents(v)) > 0 || m.Disk(j.layer.Name, j.layer.Disk) != nil {
		return nil
	}
	return ErrDeleted
}

// work is one round. It returns nil if it has completed the fill.
func (j *job) work() error {
	r, c := j.round, j.f.cluster.Client
	r.tasks.Go(func() { j.proceed(r) })
	r.tasks.Go(func() {
		for m, err := c.Map(), error(nil); err == nil; m, err = c.WaitMap(r.ctx, m.Index+1) {
			if m.Session(r.disk.Session()) == nil || j.current(m) == nil {
				r.end(errReopen)
				return
			}
		}
	})
	var complete bool
	for tick := time.Tick(reportEvery); r.ctx.Err() == nil; {
		select {
		case <-tick:
		case <-r.report:
		case <-r.ctx.Done():
			continue
		}
		var err error
		if complete, err = j.report(j.f.ctx, r); err != nil || complete {
			r.end(err)
		}
	}
	j.f.mu.Lock()
	j.round = nil
	j.f.mu.Unlock()
	r.tasks.Wait()
	err := context.Cause(r.ctx)
	if j.f.ctx.Err() != nil && !complete {
		last, cancel := context.WithTimeout(context.WithoutCancel(j.f.ctx), lastReportWait)
		defer cancel()
		complete, _ = j.report(last, r) // if it fails, the next filler fetches these objects again
	}
	staging.Close(j.f.ctx, r.disk) // all is durable, and a session that stays expires
	if complete {
		return nil
	}
	return err
}

// report has the cluster record the progress (F3). It fails if only lost objects are left.
func (j *job) report(ctx context.Context, r *round) (complete bool, err error) {
	before := j.current(j.f.cluster.Client.Map())
	if before == nil {
		return false, errReopen
	}
	cmd, exhausted := j.reportFor(before.Fill)
	if len(cmd.Done) > 0 || cmd.Problem != before.Fill.Problem || !slices.Equal(cmd.Lost, before.Fill.Lost) {
		cmd.Sess = r.disk.Session()
		if _, err := j.f.cluster.Do(ctx, state.Command{AdvanceFill: cmd}); errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrInvalid) {
			return false, err
		} else if errors.Is(err, state.ErrStale) {
			return false, errReopen
		} else if err != nil {
			r.reportSoon()
			return false, wait.Sleep(ctx, retryPause)
		}
	}
	if cmd.Problem != "" && cmd.Problem != before.Fill.Problem && j.f.o.Warn != nil {
		j.f.o.Warn(fmt.Sprintf("%s makes no progress: %s", before.Name, cmd.Problem))
	}
	j.f.mu.Lock()
	defer j.f.mu.Unlock()
	if j.pending = before.Fill.Pending.Without(cmd.Done); len(j.pending) > 0 && exhausted {
		return false, fmt.Errorf("%s cannot be read completely, so requests for the missing blocks fail: %w", units.Count(int(j.lost.Count()), "object", "objects"), j.damage)
	}
	return len(j.pending) == 0, nil
}

// reportFor makes the report. exhausted says that every object is done or lost.
func (j *job) reportFor(fill *state.Fill) (cmd *state.AdvanceFill, exhausted bool) {
	j.f.mu.Lock()
	defer j.f.mu.Unlock()
	rest := fill.Pending.Without(j.done)
	done := fill.Pending.Without(rest)
	if len(rest) > state.RangesMax { // those that split a range have to wait
		done = slices.DeleteFunc(done, func(x [2]uint64) bool { return x[0] > 0 && fill.Pending.Has(uint32(x[0]-1)) })
	}
	lost := rest.Without(rest.Without(j.lost))
	cmd = &state.AdvanceFill{Done: done[:min(len(done), state.RangesMax)], Lost: lost[:min(len(lost), state.RangesMax)], Rate: j.f.rate()}
	if len(fill.Pending.Without(cmd.Done)) > state.RangesMax {
		cmd.Done = nil
	}
	switch {
	case time.Since(j.finished) < stallAfter:
	case j.failure != nil:
		cmd.Problem = printable(j.failure.Error())
	case len(j.busy) > 0 && time.Since(j.moved) >= stallAfter:
		cmd.Problem = "the source or the cluster does not answer"
	}
	return cmd, len(rest.Without(j.lost)) == 0
}

// printable makes a text fit for the cluster map.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text[:min(len(text), problemMax)], ""))
}

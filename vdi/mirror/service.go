package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// patience is how long a round is repeated while other commands get in its way. The sessions of
	// a killed service end within this time.
	patience = 45 * time.Second
	// The transfers of all sets share slots, because each takes up to 50 MiB of memory. Full
	// transfers take long, and so have their own. So do those that wait for the source of a fill.
	fullSlots     = 4
	changeSlots   = 8
	unfilledSlots = 2
)

var (
	// errDiverged says that both sites have writes of their own.
	errDiverged = errors.New("the sites have diverged")
	// errBusy says that another service is pulling the set.
	errBusy = errors.New("another `sheep mirror run` is pulling it, or was killed a moment ago")
)

// Config says what a Service pulls, from where and to where.
type Config struct {
	Client *client.Client // of this site
	// Propose has a command agreed on. A refusal is no error: the Result's Code says so.
	Propose     func(ctx context.Context, cmd *state.Command) (state.Result, error)
	Here, There *Site

	Sets      []string // patterns as for path.Match; none: all sets
	Bandwidth int64    // bytes a second for all streams together; 0: no limit
	// Progress, if not nil, is told how much of a VDI is transferred. It is called concurrently.
	Progress func(vdi string, done, size uint64)
}

// Service pulls the mirror sets for which its cluster is the standby.
type Service struct {
	Config
	pacer                   pacer
	full, changes, unfilled chan struct{} // slots
	unreadable              sync.Map      // by set, the round in which the other site found a bad block
	joins                   joins
}

// New returns a service that does nothing yet.
func New(cfg Config) *Service {
	return &Service{Config: cfg, full: make(chan struct{}, fullSlots), changes: make(chan struct{}, changeSlots),
		unfilled: make(chan struct{}, unfilledSlots), joins: joins{byName: map[string]*join{}}}
}

// Outcome is what a service did about a set.
type Outcome string

const (
	Updated Outcome = "updated" // it received a round
	Idle    Outcome = "idle"    // the copies were up to date
	Waiting Outcome = "waiting" // this site is not the standby, or has nothing to pull yet
	Failed  Outcome = "failed"
)

// Result is the outcome for one set.
type Result struct {
	Set      string // "": the failure concerns all sets
	Outcome  Outcome
	Round    string // the one that was received last
	Bytes    int64  // of the streams
	Warnings []string
	Err      error

	emptied bool // the other site has offered no VDIs
}

// Once brings each set up to date with what was written before the call. The error says why no set
// could be tried.
func (s *Service) Once(ctx context.Context) ([]Result, error) {
	both, err := s.compare(ctx, 0)
	if err != nil {
		return nil, err
	}
	names := s.selected(both)
	results := make([]Result, len(names))
	var running sync.WaitGroup
	for i, name := range names {
		running.Go(func() { results[i] = s.update(ctx, both, name, 0) })
	}
	running.Wait()
	return append(results, s.strangers(both)...), nil
}

// Run begins a round of each set at every interval, until ctx ends. A set whose last round is still
// running skips its turn, and so does one that rests after wasted rounds. It keeps reporting their
// error to both sites. The calls of done do not overlap.
func (s *Service) Run(ctx context.Context, every time.Duration, done func(Result)) {
	var running sync.WaitGroup
	defer s.joins.running.Wait()
	defer running.Wait()
	var mu sync.Mutex // guards busy, rests and done
	busy, rests := map[string]bool{}, map[string]rest{}
	finish := func(r Result) {
		mu.Lock()
		defer mu.Unlock()
		if delete(busy, r.Set); ctx.Err() == nil {
			done(r)
		}
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for ctx.Err() == nil {
		both, err := s.compare(ctx, every)
		if err != nil {
			finish(Result{Outcome: Failed, Err: err})
		} else {
			for _, res := range s.strangers(both) {
				finish(res)
			}
		}
		mu.Lock()
		for _, name := range s.selected(both) {
			if err != nil || busy[name] {
				continue
			}
			busy[name] = true
			last := rests[name]
			running.Go(func() {
				res, next := s.turn(ctx, both, name, every, last)
				mu.Lock()
				if rests[name] = next; next.pause == 0 {
					delete(rests, name)
				}
				mu.Unlock()
				finish(res)
			})
		}
		mu.Unlock()
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// turn updates a set, unless it rests. Then the result has the error of its last round.
func (s *Service) turn(ctx context.Context, both sites, name string, every time.Duration, last rest) (Result, rest) {
	if !last.lasts(both) {
		res := s.update(ctx, both, name, every)
		return res, last.after(res, both, every)
	}
	s.report(ctx, s.Here, both.here, last.failure, false, every)
	s.report(ctx, s.There, both.there, last.failure, false, every)
	return last.failure, last
}

// sites are the sets and the clocks of both sites. This one was read first.
type sites struct{ here, there manage.Mirrors }

// compare reads both sites. It tells this one if the other cannot be read.
func (s *Service) compare(ctx context.Context, every time.Duration) (both sites, err error) {
	m := s.Client.Map()
	if !m.Formatted() {
		return both, state.ErrUnformatted
	}
	var addrs []string
	for _, n := range m.Nodes {
		if n.Up {
			addrs = append(addrs, n.Addr)
		}
	}
	s.Here.learn(addrs)
	if both.here, err = s.Here.mirrors(ctx); err != nil {
		return both, fmt.Errorf("this site: %w", err)
	}
	if both.there, err = s.There.mirrors(ctx); err == nil && both.there.Cluster == both.here.Cluster {
		return both, errors.New("the other site is this cluster: name a node of the second cluster")
	}
	if err != nil {
		if errors.Is(err, trust.ErrForeign) {
			err = fmt.Errorf("%w; the peer token must be one that was created at the other site", err)
		}
		err = fmt.Errorf("the other site is unavailable: %w", err)
		for _, name := range s.selected(both) {
			s.report(ctx, s.Here, both.here, Result{Set: name, Err: err}, false, every)
		}
	}
	return both, err
}

// selected lists the sets of both sites, except those that are paired with a third cluster.
func (s *Service) selected(both sites) (names []string) {
	for _, set := range slices.Concat(both.here.Sets, both.there.Sets) {
		here, there := find(both.here, set.Name), find(both.there, set.Name)
		wanted := slices.ContainsFunc(s.patterns(), matching(set.Name))
		if wanted && !pairedElsewhere(here, both.there.Cluster) && (here != nil || !pairedElsewhere(there, both.here.Cluster)) {
			names = append(names, set.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *Service) patterns() []string {
	if len(s.Sets) == 0 {
		return []string{"*"}
	}
	return s.Sets
}

func matching(name string) func(pattern string) bool {
	return func(pattern string) bool {
		ok, _ := path.Match(pattern, name)
		return ok
	}
}

// strangers explains why the sets that the other site sends to a third cluster are not pulled. One
// of the two sites may have been rebuilt. With three sites it is normal, so it is only a warning if
// the same pattern selects other sets.
func (s *Service) strangers(both sites) (results []Result) {
	selected := s.selected(both)
	for _, there := range both.there.Sets {
		name := there.Name
		if !there.Sends() || slices.Contains(selected, name) || !slices.ContainsFunc(s.patterns(), matching(name)) {
			continue
		}
		res := Result{Set: name, Outcome: Failed, Err: pairingError(find(both.here, name), &there.MirrorSet)}
		if !slices.ContainsFunc(s.patterns(), func(pattern string) bool {
			return matching(name)(pattern) && !slices.ContainsFunc(selected, func(other string) bool { return matching(other)(pattern) })
		}) {
			res = Result{Set: name, Outcome: Waiting, Warnings: []string{res.Err.Error() + "; to pull only other sets, name them"}}
		}
		results = append(results, res)
	}
	return results
}

// pairingError is for a set that one of the sites has paired with a third cluster. here may be nil.
func pairingError(here, there *state.MirrorSet) error {
	if here != nil {
		return fmt.Errorf("this site has a set of this name, which is paired with cluster %s, not with the other site; "+
			"if that cluster was lost, this site may have the only data: promote the set here, and then run %s", here.Peer,
			backup.Suggest("mirror unpair", []string{here.Name}))
	}
	return fmt.Errorf("the other site has paired this set with cluster %s; if this cluster replaces that one, run %s at the other site, "+
		"and the next round copies everything", there.Peer, backup.Suggest("mirror unpair", []string{there.Name}))
}

func pairedElsewhere(set *state.MirrorSet, site string) bool {
	return set != nil && set.Peer != "" && site != "" && set.Peer != site
}

// update repeats rounds until the standby is as new as the other site was at the comparison. That
// takes two if an earlier round was unfinished.
func (s *Service) update(ctx context.Context, both sites, name string, every time.Duration) Result {
	res := Result{Set: name, Outcome: Waiting}
	var giveUp time.Time
	for pause := 100 * time.Millisecond; ; {
		r := &round{Service: s, sites: both, name: name, every: every, warn: func(text string) { res.Warnings = append(res.Warnings, text) }}
		pulled, err := r.step(ctx, &res)
		if err == nil || !pulled { // a round that has failed has not recorded its joining VDIs
			s.joins.keepOnly(name, s.Client.Map().MirrorSet(name))
		}
		if err == nil {
			giveUp = time.Time{}
		} else if giveUp.IsZero() {
			giveUp = time.Now().Add(patience)
		}
		if again := err == nil && pulled && (!r.current || r.more.Load()) || transient(err) && time.Now().Before(giveUp); !again {
			if res.Err = err; err != nil {
				res.Outcome = Failed
			}
			r.tell(ctx, res, pulled, every)
			return res
		}
		if err != nil {
			wait.Sleep(ctx, pause)
			pause = min(2*pause, 3*time.Second)
		}
		if both, res.Err = s.compare(ctx, every); res.Err != nil {
			res.Outcome = Failed
			return res
		}
	}
}

// step does what the roles of the two sites call for, and reports whether that was to pull.
func (r *round) step(ctx context.Context, res *Result) (pulled bool, err error) {
	here, there := find(r.here, r.name), find(r.there, r.name)
	switch step := state.NextMirrorStep(here, there); {
	case step == state.MirrorConflict:
		return false, r.conflict(ctx, here, there)
	case step == state.MirrorWait && here != nil && here.Role == state.MirrorStandby && !there.Sends():
		return false, r.unmoved(ctx, here, noPrimary(r.name, there))
	case step == state.MirrorWait, here == nil && emptied(r.there, r.name):
		return false, nil
	}
	value, _ := r.unreadable.Load(r.name)
	abandon, _ := value.(string)
	updated, err := r.pull(ctx, abandon)
	if res.Bytes += r.bytes.Load(); updated {
		res.Outcome = Updated
	} else if res.Outcome == Waiting {
		res.Outcome = Idle
	}
	if r.set != nil {
		res.Round = r.set.Round
	}
	return true, err
}

// noPrimary explains why a standby has no site to pull a set from. there may be nil.
func noPrimary(name string, there *state.MirrorSet) error {
	if there != nil {
		return fmt.Errorf("neither site is the primary site of this set: run %s at the site that yielded last; "+
			"the other site lacks its latest writes", backup.Suggest("mirror promote", []string{name}, "--force"))
	}
	return fmt.Errorf("the other site does not have this set, or its user has no grant for it; the mirror continues when the set's VDIs are back there; "+
		"otherwise %s makes ordinary VDIs of the copies, without the writes since the last round", backup.Suggest("mirror end", []string{name}))
}

// unmoved returns err if this site has kept its role while the other one was read. Otherwise the
// two roles may never have held at the same time.
func (r *round) unmoved(ctx context.Context, here *state.MirrorSet, err error) error {
	now, failed := r.Here.mirrors(ctx)
	if failed != nil {
		return failed
	}
	if set := find(now, r.name); set == nil || set.Since != here.Since {
		return fmt.Errorf("the set has changed its role: %w", state.ErrStale)
	}
	return err
}

// conflict marks a set as diverged at both sites. It moves no data (M5).
func (r *round) conflict(ctx context.Context, here, there *state.MirrorSet) error {
	err := r.unmoved(ctx, here, nil)
	if err == nil && !here.Diverged {
		_, err = r.cluster().Do(ctx, state.Command{MirrorDiverged: &state.MirrorDiverged{Set: r.name, Since: here.Since}})
	}
	if err == nil && !there.Diverged {
		err = r.There.confirm(ctx, manage.ConfirmRequest{Set: r.name, Peer: r.here.Cluster, Diverged: there.Since})
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%w: nothing is copied until one of them gives way with %s, which keeps its writes as snapshots", errDiverged, backup.Suggest("mirror yield", []string{r.name}))
}

// tell reports a result to this site, and to the other one if it is the sender.
func (r *round) tell(ctx context.Context, res Result, pulled bool, every time.Duration) {
	if ctx.Err() != nil || errors.Is(res.Err, errBusy) { // the other service reports
		return
	}
	if errors.Is(res.Err, errDiverged) { // the maps say so
		res.Err = nil
	}
	res.emptied = r.current && len(r.offer.VDIs) == 0
	here := r.here
	if pulled && r.set != nil && r.set.Role == state.MirrorStandby { // the round may have made it one
		here.Sets = []manage.MirrorStatus{{MirrorSet: *r.set}}
	}
	r.report(ctx, r.Here, here, res, r.current, every)
	if pulled {
		r.report(ctx, r.There, r.there, res, r.current, every)
	}
}

// report sends a result to a site that was read as before. current says that the standby has all
// writes up to that time.
func (s *Service) report(ctx context.Context, to *Site, before manage.Mirrors, res Result, current bool, every time.Duration) {
	set := find(before, res.Set)
	if set == nil {
		return
	}
	report := manage.MirrorReport{Set: res.Set, Site: s.Client.Map().Site(), Since: set.Since, Every: int(every.Seconds())}
	if to == s.Here {
		report.OtherSite = strings.Join(s.There.given, ",")
	}
	report.Emptied = res.emptied
	if current && !res.emptied {
		report.Equal = before.Now
	}
	if res.Err != nil {
		report.Error = res.Err.Error()
	}
	to.report(ctx, report)
}

// permanent marks an error that a prompt repetition cannot cure.
type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

// freeing marks a lack of space while that of deleted snapshots may still be on its way.
type freeing struct{ error }

func (f freeing) Unwrap() error { return f.error }

// transient reports whether a round failed because of another command: of a person, of a snapshot
// rule, or of a second service.
func transient(err error) bool {
	if _, ok := errors.AsType[permanent](err); ok || manage.ReasonOf(err) == manage.SnapshotAborted {
		return false
	}
	if _, ok := errors.AsType[freeing](err); ok {
		return true
	}
	return slices.ContainsFunc([]error{errBusy, syscall.EBUSY, state.ErrStale, staging.ErrReplaced, fs.ErrExist, fs.ErrNotExist},
		func(kind error) bool { return errors.Is(err, kind) })
}

// slot waits for a transfer's turn.
func (s *Service) slot(ctx context.Context, o manage.OfferedVDI, full bool) (release func(), err error) {
	slots := s.changes
	if o.Unfilled {
		slots = s.unfilled
	} else if full {
		slots = s.full
	}
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

package archive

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

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// DefaultJobs is how many VDIs are restored at a time. Each takes up to 60 MiB of memory.
	DefaultJobs = 4

	// The sessions of a killed restore expire within busyWait.
	busyWait  = time.Minute
	busyPause = time.Second
)

// RestoreOptions configure Plan.Restore. Their functions are called one at a time, and may be nil.
type RestoreOptions struct {
	Jobs int // 0: DefaultJobs
	// Progress reports how many of the backups' bytes have been restored and verified.
	Progress func(done, total int64)
	// Finished reports an item's outcome. present means that the cluster had the VDI already.
	Finished func(it *Item, present bool, err error)
	// Now, if not nil, has Restore only create the VDIs, or continue those that are incomplete.
	Now *Now
}

// restoreAll is one call of Plan.Restore. Each item and each parent has a goroutine, which waits
// for its parent and then for a turn.
//
// A parent is restored as the only snapshot of a temporary VDI, and the items become its clones.
// The VDI that it was taken of adopts the snapshot. At the end the temporary VDIs are deleted, and
// the cluster keeps the blocks that the clones share.
type restoreAll struct {
	*Plan
	RestoreOptions
	to      backup.Target
	turns   chan struct{}
	shared  map[string]*restoredParent // by origin
	running sync.WaitGroup

	mu          sync.Mutex // also held while the options' functions and to's run
	done, total int64
}

type restoredParent struct {
	Link
	adopted bool          // an item will adopt it
	started bool          // it has a goroutine
	needed  bool          // by an item that failed; guarded by restoreAll.mu
	ready   chan struct{} // closed when snap or err is set
	snap    *state.VDI
	err     error
}

// Restore restores the plan's items. It skips those that the cluster has and continues those that
// were interrupted, so it can be repeated. It never changes another VDI. One item's failure does
// not affect the others: it is passed to Finished, and counts in failed.
func (p *Plan) Restore(ctx context.Context, to *backup.Target, o RestoreOptions) (failed int, err error) {
	m, err := staging.On(to.Client, to.Propose).Latest(ctx)
	if err != nil {
		return 0, err
	}
	r := &restoreAll{Plan: p, RestoreOptions: o, to: *to, shared: map[string]*restoredParent{}}
	if r.Jobs <= 0 {
		r.Jobs = DefaultJobs
	}
	defer r.hold(ctx, m)()
	var resumed map[*Item]error
	if o.Now != nil {
		r.Jobs, resumed = beginsMax, o.Now.resumeAll(ctx, to, p)
		m = to.Client.Map()
	}
	r.turns = make(chan struct{}, r.Jobs)
	r.to.Resumable = true
	r.to.Warn = r.inTurn(to.Warn)
	if to.Omitted != nil {
		r.to.Omitted = r.inTurn(to.Omitted)
	}
	r.mu.Lock() // until the total is known
	for _, it := range p.Items {
		outcome, continued := resumed[it]
		work := func() (bool, error) { return false, outcome }
		if !continued {
			work = r.prepare(ctx, m, it)
		} else if it.Point != nil {
			r.parentsOf(it) // cleanUp deletes their temporary VDIs
		}
		r.running.Go(func() {
			present, err := work()
			if err == nil && !present {
				r.warnOfLayout(it.Name)
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			if err != nil {
				failed++
			}
			if o.Finished != nil && (err == nil || ctx.Err() == nil) {
				o.Finished(it, present, err)
			}
		})
	}
	r.mu.Unlock()
	r.running.Wait()
	if ctx.Err() != nil {
		return failed, context.Cause(ctx)
	}
	r.record(ctx)
	return failed, r.cleanUp(ctx)
}

// hold holds all backups from the start, since an item may wait for hours for its turn.
func (r *restoreAll) hold(ctx context.Context, m *state.Map) (release func()) {
	var origins []string
	for _, it := range r.Items {
		if present, err := r.Present(m, it); !present && err == nil {
			origins = append(origins, it.Point.Head.Origin)
		}
	}
	if r.Now != nil { // it has a warning of its own
		return holdFor(ctx, r.from, nil, origins...)
	}
	return holdFor(ctx, r.from, r.to.Warn, origins...)
}

// warnOfLayout warns if a VDI lacks the redundancy that was asked for. A clone has its parent's.
func (r *restoreAll) warnOfLayout(name string) {
	m := r.to.Client.Map()
	if v := m.Working(name); v != nil {
		if has, other := otherLayout(m, v, &r.to); other {
			r.to.Warn(fmt.Sprintf("%s shares blocks with a VDI that existed, and so has its redundancy (%s) and class; `sheep vdi alter-copy` changes that", name, has.Redundancy()))
		}
	}
}

// record reports the backups of the restored VDIs to the cluster.
func (r *restoreAll) record(ctx context.Context) {
	m := r.to.Client.Map()
	good := &recorder{cluster: staging.On(r.to.Client, r.to.Propose), warn: r.to.Warn, last: time.Now()}
	defer good.flush(ctx)
	for _, it := range r.Items {
		if v := newSubject(m, it.Name); it.Err == nil && v.Err == nil && v.work.LastBackup.IsZero() && v.snapshotOf(it.head) != nil {
			good.add(ctx, v.snapshotOf(it.head))
		}
	}
}

// prepare starts the parents that an item needs, and returns the function that restores it.
func (r *restoreAll) prepare(ctx context.Context, m *state.Map, it *Item) func() (present bool, err error) {
	if it.Err != nil {
		return func() (bool, error) { return false, it.Err }
	}
	parents, links := r.parentsOf(it)
	if present, err := r.Present(m, it); present || err != nil {
		return func() (bool, error) { return present, err }
	}
	var own []*restoredParent
	for _, p := range parents {
		if h := p.Point.Head; !p.adopted && (h.VDI == it.head.VDI || h.Disk == it.head.Disk) {
			p.adopted, own = true, append(own, p)
		}
	}
	r.start(ctx, m, parents)
	r.total += r.weight(links)
	return func() (bool, error) {
		err := r.restore(ctx, it.Name, links, parents, own)
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, p := range parents {
			p.needed = p.needed || err != nil
		}
		return false, err
	}
}

// parentsOf returns the parents that an item shares, and the backups that it restores itself.
func (r *restoreAll) parentsOf(it *Item) (parents []*restoredParent, own []Link) {
	links, err := lineage(r.parents, it.Link) // the plan has checked those that it restores
	if err != nil {
		return nil, links
	}
	for _, l := range links[:len(links)-1] {
		if r.shared[l.Point.Head.Origin] == nil {
			r.shared[l.Point.Head.Origin] = &restoredParent{Link: l, ready: make(chan struct{})}
		}
		parents = append(parents, r.shared[l.Point.Head.Origin])
	}
	return parents, links[len(links)-1:]
}

// Present reports whether a cluster has an item's VDI already. The error says why the item cannot
// be restored there.
func (p *Plan) Present(m *state.Map, it *Item) (bool, error) {
	if work := m.Working(it.Name); it.Err != nil || work == nil || backup.Unfinished(work) {
		return false, it.Err
	}
	// A later run may have replaced the backup's snapshot, and has then continued the item's
	// folder.
	v, last := newSubject(m, it.Name), it.Folder.latest()
	if v.snapshotOf(it.head) != nil || backup.ClusterOf(last.Origin) != p.Cluster && slices.Contains(v.identities(), last.VDI) && p.mayContinue(it, v) {
		return true, nil
	}
	return false, refusef("the cluster has a different VDI of this name; %s", ToReplace(it.Name))
}

// mayContinue reports whether a VDI that was restored from an item's folder may have been restored
// from that very backup. Its own first backup tells, for as long as that exists.
func (p *Plan) mayContinue(it *Item, v *Subject) bool {
	for _, q := range it.Folder.heads {
		if slices.Contains(v.identities(), q.Head.VDI) && backup.ClusterOf(q.Head.Base) == p.Cluster && q.Head.Base != q.Head.Parent {
			return q.Head.Base == it.head.Origin || p.at.Equal(Latest)
		}
	}
	return p.at.Equal(Latest) || it.Folder.ofCluster(p.Cluster).latest() == it.head
}

// start restores the last of a line of parents, unless the cluster has it.
func (r *restoreAll) start(ctx context.Context, m *state.Map, line []*restoredParent) {
	if len(line) == 0 || line[len(line)-1].started {
		return
	}
	p, earlier := line[len(line)-1], line[:len(line)-1]
	p.started = true
	if p.snap = snapshotHolding(m, p.Point.Head); p.snap != nil {
		close(p.ready)
		return
	}
	r.start(ctx, m, earlier)
	r.total += r.weight([]Link{p.Link})
	r.running.Go(func() {
		defer close(p.ready)
		if p.err = r.restore(ctx, temporaryName(p.Point.Head), []Link{p.Link}, earlier, nil); p.err == nil {
			p.snap, p.err = r.to.Client.Map().Lookup(temporaryName(p.Point.Head), "1")
		}
		if p.err != nil {
			p.err = fmt.Errorf("its parent snapshot %s: %w", p.Point.Head.Name(), p.err)
		}
	})
}

func temporaryName(parent *backup.Head) string {
	return state.RestoredParentPrefix + digest(parent.Origin)
}

func snapshotHolding(m *state.Map, h *backup.Head) *state.VDI {
	for _, v := range m.VDIs {
		if v.State == state.Frozen && v.Frozen.Equal(h.Taken) && holds(h, m, v) {
			return v
		}
	}
	return nil
}

// weight is the number of bytes that the progress counts for a restore: those of the files in a
// Dir. Other targets do not know them, and count the VDI's size.
func (r *restoreAll) weight(links []Link) (n int64) {
	if _, ok := r.from.(*Dir); !ok {
		return int64(links[len(links)-1].Point.Head.Size)
	}
	for _, l := range links {
		n += total(chain(l.Folder.Points, l.Point))
	}
	return n
}

// restore restores one VDI as a clone of the last of its parents.
func (r *restoreAll) restore(ctx context.Context, name string, links []Link, parents, own []*restoredParent) error {
	to := r.to
	if len(parents) > 0 {
		p := parents[len(parents)-1]
		if <-p.ready; p.err != nil {
			return p.err
		}
		to.Parent = p.snap
	}
	select {
	case r.turns <- struct{}{}:
		defer func() { <-r.turns }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	m, h := to.Client.Map(), links[len(links)-1].Point.Head
	for _, p := range own {
		if v, err := m.Lookup(temporaryName(p.Point.Head), "1"); err == nil {
			to.Adopt = append(to.Adopt, state.VidGen{Vid: v.Vid, Gen: v.Gen})
		}
	}
	if to.Copies == 0 && (to.Code == nil || !to.Code.Encodes()) && to.Parent == nil {
		if l := r.layout(m, h); l.Copies > 0 {
			l = l.With(0, to.Code, "") // the caller may have chosen the compression
			to.Copies, to.Code = l.Copies, l.Request()
		}
	}
	var finish func()
	to.Report, finish = r.meter(r.weight(links))
	defer finish()
	return r.retry(ctx, &to, name, links)
}

// retry waits for the sessions of a killed restore, and follows files that a run merges.
func (r *restoreAll) retry(ctx context.Context, to *backup.Target, name string, links []Link) error {
	for begin := time.Now(); ; {
		var err error
		if r.Now != nil {
			err = r.Now.begin(ctx, to, links[len(links)-1], name, !r.at.Equal(Latest))
		} else {
			err = following(ctx, r.from, links, func(links []Link) error {
				_, err := restoreLinks(ctx, r.from, to, links, name)
				return err
			})
		}
		if errors.Is(err, backup.ErrThere) { // another restore was quicker
			return nil
		}
		if !errors.Is(err, syscall.EBUSY) || time.Since(begin) > busyWait {
			return err
		}
		if err := wait.Sleep(ctx, busyPause); err != nil {
			return err
		}
	}
}

// layout has the copies and the code of the original, as far as the cluster can hold them. It has
// no copies if the VDI is to get the default.
func (r *restoreAll) layout(m *state.Map, h *backup.Head) state.Layout {
	l := m.Pool(m.DefaultPool).Layout().With(0, nil, r.to.Class)
	if l.Copies, l.Code = r.copies(m, h), h.Code; l.Copies == 0 {
		return state.Layout{}
	}
	if err := m.CheckLayout(l); err != nil {
		r.to.Warn(fmt.Sprintf("%s gets plain copies: %v", h.Disk, err))
		l.Code = state.Coding{}
	}
	return l
}

// copies is the number of copies that the original had, if the cluster has enough nodes for it.
func (r *restoreAll) copies(m *state.Map, h *backup.Head) int {
	nodes := 0
	for _, n := range m.Nodes {
		if n.VNodes > 0 && !n.Removed {
			nodes++
		}
	}
	if h.Copies > nodes {
		r.to.Warn(fmt.Sprintf("%s gets the default number of copies: it had %d, and the cluster has %d nodes", h.Disk, h.Copies, nodes))
		return 0
	}
	return h.Copies
}

// meter adds one restore to the progress. Writing counts three times as much as verifying.
func (r *restoreAll) meter(bytes int64) (report func(string, uint64, uint64), finish func()) {
	counted := int64(0)
	reach := func(share float64) {
		r.mu.Lock()
		defer r.mu.Unlock()
		now := max(counted, int64(share*float64(bytes)))
		if r.done, counted = r.done+now-counted, now; r.Progress != nil {
			r.Progress(r.done, r.total)
		}
	}
	return func(what string, done, size uint64) {
		if share := float64(done) / float64(size); what == "verifying" {
			reach(0.75 + share/4)
		} else {
			reach(share * 0.75)
		}
	}, func() { reach(1) }
}

// cleanUp deletes the parents' temporary VDIs, except those that another try needs.
func (r *restoreAll) cleanUp(ctx context.Context) error {
	m := staging.Newest(ctx, r.to.Client)
	var kept []string
	for _, p := range r.shared {
		switch name := temporaryName(p.Point.Head); {
		case m.Working(name) == nil:
		case p.needed && len(m.Snapshots(name)) > 0:
			kept = append(kept, name)
		default:
			if err := purge(ctx, &r.to, m, name); err != nil {
				return err
			}
		}
	}
	if slices.Sort(kept); len(kept) > 0 {
		r.to.Warn(fmt.Sprintf("these VDIs hold the parents of clones that failed, and stay for the next try: %s", strings.Join(kept, ", ")))
	}
	return nil
}

// purge deletes a VDI that backups made for their own use, with its snapshots.
func purge(ctx context.Context, in *backup.Target, m *state.Map, name string) error {
	cmd := state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: m.Index, Purge: true}}
	if _, err := staging.On(in.Client, in.Propose).Do(ctx, cmd); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	return nil
}

// inTurn returns a function that all jobs may call at once. tell may be nil.
func (r *restoreAll) inTurn(tell func(string)) func(string) {
	return func(text string) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if tell != nil {
			tell(text)
		}
	}
}

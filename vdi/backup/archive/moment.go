package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// togetherMax is how many VDIs get their snapshots at one moment. While they do, each lists all
	// the others in the cluster map.
	togetherMax = 500
	// guestsMax is how many guests are frozen at a time.
	guestsMax = 4
	// snapshotTimeout bounds the wait for a snapshot, so that VDIs in a pool that is unavailable do
	// not hold up the others for ever.
	snapshotTimeout = 5 * time.Minute
)

// Stamp is the form of a time, in UTC, that names files and snapshots.
const Stamp = "2006-01-02T150405Z"

func stamp(t time.Time) string { return t.UTC().Format(Stamp) }

// ownTag matches the tags of all archives' snapshots. Those of older releases lack the place.
var ownTag = regexp.MustCompile(`^backup-[^-]+-(?:([0-9a-f]{8})-)?\d{4}-\d\d-\d\dT\d{6}Z$`)

// prefix begins the tags of the archive's snapshots.
func (r *Run) prefix() string { return "backup-" + r.id + "-" }

func (r *Run) owns(v *state.VDI) bool {
	return v.State == state.Frozen && strings.HasPrefix(v.Tag, r.prefix())
}

// snapshot gives each job its snapshot, or an error.
func (r *Run) snapshot(ctx context.Context, jobs []*job) {
	byGuest := map[string][]*job{}
	for _, j := range jobs {
		byGuest[j.guest()] = append(byGuest[j.guest()], j)
	}
	for _, batch := range batches(byGuest[""], togetherMax) {
		r.together(ctx, batch)
	}
	delete(byGuest, "")
	r.quiesce(ctx, byGuest)
}

func (j *job) guest() string { return j.work.Settings[state.GuestSetting] }

// quiesce takes the snapshots of each guest apart from all others, so that no guest stays frozen
// for another one's sake.
func (r *Run) quiesce(ctx context.Context, byGuest map[string][]*job) {
	guests := slices.Sorted(maps.Keys(byGuest))
	var g errgroup.Group
	g.SetLimit(guestsMax)
	for _, guest := range guests {
		g.Go(func() error {
			r.together(ctx, byGuest[guest])
			flow.Progress(ctx)
			return nil
		})
	}
	g.Wait()
	m := r.Client.Map()
	for _, guest := range guests {
		for _, j := range healthy(byGuest[guest]) {
			if v := m.Working(j.Name); !j.snap.Quiesced && v != nil && v.Unquiesced != nil {
				r.warn(fmt.Sprintf("guest %s was not frozen for its backup: %s", guest, v.Unquiesced.Why))
				break
			}
		}
	}
}

// batches divides jobs by their names. It cuts where neighbouring names have least in common, so
// that the VDIs of one machine stay together.
func batches(jobs []*job, most int) (list [][]*job) {
	jobs = slices.SortedFunc(slices.Values(jobs), func(a, b *job) int { return strings.Compare(a.Name, b.Name) })
	common := func(i int) (n int) {
		for a, b := jobs[i-1].Name, jobs[i].Name; n < min(len(a), len(b)) && a[n] == b[n]; {
			n++
		}
		return n
	}
	for len(jobs) > most {
		cut := most
		for i := most; i > most/2; i-- {
			if common(i) < common(cut) {
				cut = i
			}
		}
		list, jobs = append(list, jobs[:cut]), jobs[cut:]
	}
	if len(jobs) > 0 {
		list = append(list, jobs)
	}
	return list
}

// together takes snapshots at one moment. One VDI can make that fail for all. Then it tries each
// pool or VDI by itself to find those at fault, and takes the others' snapshots together again.
func (r *Run) together(ctx context.Context, jobs []*job) {
	err := r.take(ctx, jobs)
	if err == nil {
		return
	}
	parts := map[int][]*job{}
	for i, j := range jobs {
		if errors.Is(err, context.DeadlineExceeded) {
			i = int(j.work.Pool)
		}
		parts[i] = append(parts[i], j)
	}
	if len(parts) > 1 && ctx.Err() == nil {
		for _, part := range parts {
			fail(part, r.take(ctx, part))
		}
		if jobs = healthy(jobs); len(jobs) == 0 {
			return
		}
		err = r.take(ctx, jobs)
	}
	fail(jobs, err)
}

func fail(jobs []*job, err error) {
	for _, j := range jobs {
		if err != nil {
			j.Err = fmt.Errorf("take a snapshot: %w", err)
		}
	}
}

// take takes the archive's next snapshots. Their tag has the time to the second.
func (r *Run) take(ctx context.Context, jobs []*job) error {
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	for {
		m := staging.Newest(ctx, r.Client)
		var names []string
		for _, j := range jobs {
			if v := j.current(m); v != nil {
				names = append(names, v.Name)
			} else {
				j.Err = errReplaced
			}
		}
		if len(names) == 0 {
			return nil
		}
		tag := r.prefix() + r.locator().Place() + "-" + stamp(time.Now())
		_, err := r.admin().Take(ctx, manage.GroupSnapshotRequest{VDIs: names, Tag: tag, Quiesce: r.oneGuest(names)})
		if err == nil {
			r.assign(jobs, tag)
			return nil
		}
		if !errors.Is(err, fs.ErrExist) && !errors.Is(err, syscall.EBUSY) {
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return fmt.Errorf("%v: %w", err, context.Cause(ctx))
		}
	}
}

// oneGuest reports whether VDIs belong to one guest. The setting may have changed during the run.
func (r *Run) oneGuest(names []string) bool {
	m, guests := r.Client.Map(), map[string]bool{}
	for _, name := range names {
		if v := m.Working(name); v != nil {
			guests[v.Settings[state.GuestSetting]] = true
		}
	}
	return len(guests) == 1 && !guests[""]
}

// assign hands the jobs their snapshots.
func (r *Run) assign(jobs []*job, tag string) {
	m := r.Client.Map()
	for _, j := range jobs {
		j.snap = nil
		if v := j.current(m); v != nil {
			j.snap, _ = m.Lookup(v.Name, tag)
		}
		if j.snap == nil {
			j.Err = errReplaced
		}
	}
}

// current returns the job's working VDI in a later map, under any name; nil if it is gone. Only a
// UID finds it after a rollback.
func (j *job) current(m *state.Map) *state.VDI {
	if sameCopy(m, j.work) {
		return m.Working(j.Name)
	}
	if v := m.Find(j.work.Ref()); v != nil || j.work.UID == "" {
		return v
	}
	for _, v := range m.VDIs {
		if v.UID == j.work.UID && v.State <= state.Closing {
			return v
		}
	}
	return nil
}

// sameCopy reports whether the VDI of this name is still the same standby. Each round of its mirror
// gives it another identity.
func sameCopy(m *state.Map, was *state.VDI) bool {
	v := m.Working(was.Name)
	return m.Standby(v) && v.MirrorID == was.MirrorID
}

var errReplaced = errors.New("it was renamed, rolled back or deleted during the run")

// ErrDeleted says that a VDI needs no backup, because it was deleted during the run.
var ErrDeleted = errors.New("it was deleted during the run")

// deleted reports whether a later map lacks the job's VDI under any name. A rollback gives a VDI
// another identity, but leaves it its snapshots.
func (j *job) deleted(m *state.Map) bool {
	if j.work == nil || j.current(m) != nil {
		return false
	}
	rolledBack := m.Working(j.Name) != nil && m.LastRollback(j.Name) != nil
	return !rolledBack && !slices.ContainsFunc(m.VDIs, func(v *state.VDI) bool {
		own := m.MayContinue(v, j.work.Ref()) || slices.ContainsFunc(j.snaps, func(s *state.VDI) bool { return s.Vid == v.Vid && s.Gen == v.Gen })
		return own && v.State == state.Frozen && !m.Outlived(v)
	})
}

package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Restore makes a new VDI of a disk as it was: of the newest backup that is no later than a moment.
// disk is as for Find. If that backup cannot be restored, no older one takes its place. The VDI has
// one snapshot, from which the next run of this archive goes on.
func Restore(ctx context.Context, a Source, to *backup.Target, disk string, at time.Time, name string) (*backup.Head, error) {
	m := to.Client.Map()
	here := backup.ClusterOf(m.Cluster)
	links, err := chooseLinks(ctx, a, disk, at, here, m, to.Warn)
	if err != nil {
		return nil, err
	}
	chosen := links[len(links)-1]
	defer holdFor(ctx, a, to.Warn, chosen.Point.Head.Origin)()
	var h *backup.Head
	err = following(ctx, a, links, func(links []Link) (err error) {
		h, err = restoreLinks(ctx, a, to, links, name)
		return err
	})
	if err != nil {
		return h, nameOlder(err, a, disk, at, here)
	}
	if to.Warn != nil {
		for _, broken := range chosen.Folder.Broken() {
			to.Warn(broken.Error())
		}
		warnOfRedundancy(to, h, name)
	}
	recordRestored(ctx, to, h, name)
	return h, nil
}

// nameOlder turns an error about damage into a LostError, if an older backup can be restored. The
// damage is recorded by now, so the choice is made again.
func nameOlder(err error, a Source, disk string, at time.Time, here string) error {
	if !damage(err) {
		return err
	}
	_, _, again := Choose(a, disk, at, here)
	if lost, ok := errors.AsType[*LostError](again); ok {
		return &LostError{err, lost.Older}
	}
	return err
}

// chooseLinks returns the backup that Choose selects, after its parents. It fails if a person has
// to choose among clusters, or if the cluster of m has made a newer backup. m and warn may be nil.
func chooseLinks(ctx context.Context, a Source, name string, at time.Time, here string, m *state.Map, warn func(string)) ([]Link, error) {
	all, err := a.Folders()
	if err != nil {
		return nil, err
	}
	f, p, text, err := chooseOrAsk(ctx, a, all, name, at, here)
	if err != nil {
		return nil, err
	}
	newer, err := findLacking(ctx, a, all, m)
	if err = cmp.Or(err, newer.confirm(Link{f, p}, name, at)); err != nil {
		return nil, err
	}
	if text = cmp.Or(text, otherCluster(all, p.Cluster(), here)); text != "" && warn != nil {
		warn(text)
	}
	return Lineage(all, f, p)
}

// warnOfRedundancy warns if a VDI got the cluster's default, and its original had something else.
func warnOfRedundancy(to *backup.Target, h *backup.Head, name string) {
	m := to.Client.Map()
	v := m.Working(name)
	if v == nil || h.Copies == 0 || to.Copies > 0 || to.Code != nil {
		return
	}
	has, had := m.Destination(v).Layout().Redundancy(), state.Layout{Copies: h.Copies, Code: h.Code}.Redundancy()
	if has != had {
		to.Warn(fmt.Sprintf("%s has the cluster's default of %s, but its original had %s; `sheep vdi alter-copy` changes that", name, has, had))
	}
}

// candidate is a backup that a restore may mean, whether or not it can be restored.
type candidate struct {
	folder *Folder
	loss   // err is nil if it can
}

// candidates lists the backups of folders in the order in which they were made. A file without a
// head has only the time in its name to go by.
func candidates(folders []*Folder) (list []candidate) {
	var headless []candidate
	for _, f := range folders {
		for _, p := range f.Points {
			list = append(list, candidate{f, loss{point: p, taken: p.Head.Taken}})
		}
		for _, l := range f.lost {
			if l.point == nil {
				headless = append(headless, candidate{f, l})
			} else {
				list = append(list, candidate{f, l})
			}
		}
	}
	slices.SortStableFunc(list, func(a, b candidate) int { return order(a.point.Head, b.point.Head) })
	for _, c := range headless {
		at := len(list)
		for at > 0 && !list[at-1].taken.Before(c.taken) {
			at--
		}
		list = slices.Insert(list, at, c)
	}
	return list
}

// choose returns the backup that a moment means, or nil. A moment after all of them means the one
// that was made last, whatever its clock said.
func choose(folders []*Folder, at time.Time, here string) (*Folder, *Point, error) {
	list := candidates(folders)
	second := func(c candidate) time.Time { return c.taken.Truncate(time.Second) }
	if slices.ContainsFunc(list, func(c candidate) bool { return !second(c).Before(at.Truncate(time.Second)) }) {
		list = slices.DeleteFunc(list, func(c candidate) bool { return second(c).After(at) })
		slices.SortStableFunc(list, func(a, b candidate) int { return second(a).Compare(second(b)) })
	}
	if n := len(list); n > 0 && second(list[n-1]).Equal(at.Truncate(time.Second)) { // as a listing names it
		exact := slices.DeleteFunc(slices.Clone(list), func(c candidate) bool { return !second(c).Equal(second(list[n-1])) || c.err != nil })
		unreplaced := func(c candidate) bool { // another cluster's backup must not stand in for it
			return second(c).Equal(second(list[n-1])) && !slices.ContainsFunc(exact, func(e candidate) bool { return e.folder == c.folder })
		}
		if !slices.ContainsFunc(list, unreplaced) {
			list = exact
		}
	}
	list, err := oneCluster(list, here)
	if len(list) == 0 || err != nil {
		return nil, nil, err
	}
	c := list[len(list)-1]
	if c.err == nil {
		return c.folder, c.point, nil
	}
	for _, older := range slices.Backward(list) {
		if older.err == nil {
			return nil, nil, &LostError{c.err, older.taken}
		}
	}
	return nil, nil, missingf("no backup up to then can be restored: %w", c.err)
}

// LostError says that the backup for a time cannot be restored, while an older one can.
type LostError struct {
	Err   error
	Older time.Time
}

func (e *LostError) Error() string { return "the newest backup cannot be restored: " + e.Err.Error() }
func (e *LostError) Unwrap() error { return e.Err }

// restoreLinks makes a VDI of a point and its parents.
func restoreLinks(ctx context.Context, a Source, to *backup.Target, links []Link, name string) (h *backup.Head, err error) {
	err = readLinks(ctx, a, links, func(r *backup.Reader) (err error) {
		h, err = to.RestoreFrom(ctx, name, r)
		return err
	})
	return h, err
}

// readLinks gives read one stream that holds a point and its parents.
func readLinks(ctx context.Context, a Source, links []Link, read func(*backup.Reader) error) error {
	var in inputs
	defer in.close()
	for _, l := range links {
		if err := in.add(ctx, a, l); err != nil {
			return err
		}
	}
	r, err := backup.Join(in.readers)
	if err != nil {
		return err
	}
	return in.blame(read(r))
}

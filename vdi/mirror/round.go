package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// offerTimeout is longer than the other site takes for an offer.
	offerTimeout = 90 * time.Second
	// A round ends after breaksMax broken streams in a row that got no further.
	breaksMax  = 5
	breakPause = time.Second
	// vdisAtOnce is how many VDIs of one set are transferred at a time.
	vdisAtOnce = 4
	// rescuedTag begins the tags of the snapshots that keepRescued takes.
	rescuedTag = "before-rescue-"
)

// round is one attempt to bring a set up to date at the standby.
type round struct {
	*Service
	sites // as they were before the offer was requested
	name  string
	every time.Duration // of the service; 0: a single run

	m     *state.Map
	set   *state.MirrorSet // in m
	offer manage.Offer
	bytes atomic.Int64
	// current says that the standby has all that was written before the sites were compared.
	current bool
	// more says that a joining VDI needs another round.
	more atomic.Bool
	// outlasts says that this only serves the transfer of a joining VDI (join.go).
	outlasts bool
	// thinned says that the round has deleted snapshots, whose space may not be free yet.
	thinned bool
	warn    func(text string)
}

// pull does the round, and reports whether the copies changed.
func (r *round) pull(ctx context.Context, abandon string) (updated bool, err error) {
	if err := r.follow(ctx); err != nil {
		return false, err
	}
	before := find(r.there, r.name)
	if r.set.Role == state.MirrorStandby && r.set.Round != "" && r.set.Round != before.Confirmed {
		if err := r.confirm(ctx); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
	}
	q := manage.OfferRequest{Set: r.name, Peer: r.m.Site(), Standby: told(r.set), Copies: heldCopies(r.m, r.set), Abandon: abandon}
	err = r.There.call(ctx, offerTimeout, func(ctx context.Context, c *manage.Client) (err error) {
		if r.offer, err = c.PullOffer(ctx, q); err == nil && state.BaseIdentity(r.offer.Cluster) != r.there.Cluster {
			return fmt.Errorf("%s %w", c.Addr(), errOtherCluster)
		}
		return err
	})
	if err != nil {
		return false, fmt.Errorf("request a round from the other site: %w", err)
	}
	r.There.learn(r.offer.Nodes)
	switch r.offer.State {
	case manage.OfferIdle:
		r.current = true
		if len(r.offer.VDIs) == 0 {
			r.warn(fmt.Sprintf("the set has no VDIs at the other site; this site keeps its last round until you run %s",
				backup.Suggest("mirror end", []string{r.name})))
		}
		if err := r.tidy(ctx); err != nil {
			return false, err
		}
		return false, r.continueJoins(ctx)
	case manage.OfferRound:
		err := r.receive(ctx, r.offer.Set.Round != before.Round)
		if _, alone := errors.AsType[joinError](err); err != nil && !alone {
			return false, err
		}
		return true, errors.Join(r.confirm(ctx), r.tidy(ctx), err)
	}
	return false, fmt.Errorf("the other site offers no round: %w", state.ErrStale)
}

func (r *round) cluster() staging.Cluster { return staging.On(r.Client, r.Propose) }

// do has a command done at this site, and reads the map that shows it.
func (r *round) do(ctx context.Context, cmd state.Command) error {
	res, err := r.cluster().Do(ctx, cmd)
	if err != nil {
		return err
	}
	m, err := r.Client.WaitMap(ctx, res.Index)
	if err != nil {
		return err
	}
	return r.read(m)
}

func (r *round) read(m *state.Map) error {
	if r.m, r.set = m, m.MirrorSet(r.name); r.set == nil {
		return fmt.Errorf("the set was ended at this site: %w", state.ErrStale)
	}
	return nil
}

// follow reads this site's record of the set, and makes one for a new set.
func (r *round) follow(ctx context.Context) error {
	if find(r.here, r.name) == nil {
		return r.do(ctx, state.Command{MirrorFollow: &state.MirrorFollow{Set: r.name, Peer: r.there.Cluster}})
	}
	if err := r.read(staging.Newest(ctx, r.Client)); err != nil {
		return err
	}
	if v := r.m.Repairing(r.name); v != nil {
		return fmt.Errorf("%s is being repaired, and the set's rounds wait for that: %w", v.Name, syscall.EBUSY)
	}
	return r.remember(ctx) // before a round replaces it
}

// remember adds the standby's round to its history, if that is due (M10).
func (r *round) remember(ctx context.Context) error {
	if !r.m.MomentDue(r.set, time.Now()) {
		return nil
	}
	if err := r.do(ctx, state.Command{MirrorRemember: &state.MirrorRemember{Set: r.name}}); err != nil {
		return fmt.Errorf("add a moment to the history: %w", err)
	}
	return nil
}

// confirm reports the round that the standby has.
func (r *round) confirm(ctx context.Context) error {
	q := manage.ConfirmRequest{Set: r.name, Peer: r.m.Site(), Round: r.set.Round}
	if len(r.set.Joining) > 0 {
		q.Joining = &r.set.Joining
	}
	if err := r.There.confirm(ctx, q); err != nil {
		return fmt.Errorf("confirm the round to the other site: %w", err)
	}
	return nil
}

// receive stages all VDIs of the offer, and then moves the set to them with one command (M2). fresh
// says that the round was taken after the sites were compared. After a joinError the set has moved
// too.
func (r *round) receive(ctx context.Context, fresh bool) error {
	there := r.offer.Set
	update := &state.MirrorUpdate{Set: r.name, Peer: r.there.Cluster, Version: r.set.Version, Round: there.Round, Taken: there.Taken,
		From: there.From, Heir: there.Heir, Equal: r.equal(fresh)}
	heads := make([]*backup.Head, len(r.offer.VDIs))
	for i, o := range r.offer.VDIs {
		h, err := backup.ParseHead(o.Head)
		if err == nil {
			err = r.m.CheckMirrorName(r.name, h.Disk)
		}
		if err != nil {
			return permanent{err}
		}
		heads[i] = h
	}
	if err := r.thin(ctx, 1, heads); err != nil { // so it needs room for one round's changes only
		return err
	}
	parts, err := r.stageAll(ctx, heads)
	if err != nil {
		return err
	}
	for i, p := range parts {
		if p.here && heads[i].Tag == there.Round {
			update.VDIs = append(update.VDIs, p.MirrorVDI)
		} else {
			update.Joining = append(update.Joining, r.joiner(r.offer.VDIs[i], heads[i]))
		}
	}
	if err := r.keepRescued(ctx, heads); err != nil {
		return err
	}
	if err := r.do(ctx, state.Command{MirrorUpdate: update}); err != nil {
		return err
	}
	r.current = fresh
	for i, p := range parts {
		if p.here && heads[i].Tag != there.Round {
			p.err = r.seed(ctx, p.MirrorVDI, heads[i])
		}
		err = cmp.Or(err, p.err)
	}
	return err
}

// part is one VDI of a round. Only a joining VDI may be absent, or have an error.
type part struct {
	state.MirrorVDI
	here bool
	err  error
}

func (r *round) stageAll(ctx context.Context, heads []*backup.Head) ([]part, error) {
	parts, apart := make([]part, len(heads)), r.apart(heads)
	var joining sync.WaitGroup
	defer joining.Wait()
	var transfers errgroup.Group // after a failure the others go on, since their progress is kept
	transfers.SetLimit(vdisAtOnce)
	for i, h := range heads {
		p, o := &parts[i], r.offer.VDIs[i]
		if apart[i] {
			joining.Go(func() { p.MirrorVDI, p.here, p.err = r.stageApart(ctx, o, h) })
			continue
		}
		transfers.Go(func() (err error) {
			r.endJoin(o.ID)
			if p.MirrorVDI, err = r.stage(ctx, o, h); err != nil {
				return fmt.Errorf("%s: %w", h.Disk, err)
			}
			p.here = true
			return nil
		})
	}
	return parts, transfers.Wait()
}

// equal is a time by this site's clock up to which the offered round has all writes. It never
// compares the two sites' clocks.
func (r *round) equal(fresh bool) time.Time {
	age := r.offer.Now.Sub(r.offer.Set.Taken)
	switch {
	case fresh:
		return r.here.Now
	case age < 0: // the other site's clock was set back
		return r.set.Equal
	}
	return r.here.Now.Add(-age)
}

// stage brings the data of one VDI to this site, unless it is here already.
func (r *round) stage(ctx context.Context, o manage.OfferedVDI, h *backup.Head) (state.MirrorVDI, error) {
	x := state.MirrorVDI{ID: o.ID, Name: h.Disk, Origin: h.Origin, Shared: h.Shared, Encryption: h.Encryption, Settings: carried(h.Settings), Attributes: h.Attributes}
	var base *state.VDI
	if v := r.m.Member(r.name, o.ID); v != nil {
		if snapshotWith(r.m, r.set, v, h.Origin) != nil {
			return x, nil
		}
		if o.Unchanged && h.Base != "" && h.Base == r.m.Holds(v) {
			x.Base = h.Base
			return x, nil
		}
		base = snapshotWith(r.m, r.set, v, h.Base)
		if held := snapshotWith(r.m, r.set, v, r.m.Holds(v)); held != nil && held.Altered != 0 {
			r.warn(fmt.Sprintf("a forced recovery may have changed the copy of %s, so this round does not build on it", v.Name))
		}
	}
	release, err := r.slot(ctx, o, base == nil || r.outlasts)
	if err != nil {
		return x, err
	}
	defer release()
	snap, err := r.transfer(ctx, o, h, base)
	if errors.Is(err, syscall.EBUSY) && !backup.Broken(err) {
		return x, fmt.Errorf("%w (%v)", errBusy, err)
	}
	if errors.Is(err, syscall.ENOSPC) && !backup.Broken(err) {
		remedy := "free space there, or add drives"
		if len(r.m.Moments(r.name)) > 1 { // they expire only after a round
			remedy += "; `sheep mirror keep` with a shorter rule deletes the oldest moments of its history"
		}
		if err = fmt.Errorf("the standby is full: %s (%w)", remedy, err); r.thinned {
			return x, freeing{err}
		}
		return x, permanent{err}
	}
	if errors.Is(err, backup.ErrUnreadable) {
		r.unreadable.Store(r.name, h.Tag)
	}
	if err == nil && base != nil && !slices.Contains(r.Client.Map().Chain(snap.Vid), state.VidGen{Vid: base.Vid, Gen: base.Gen}) {
		// It was cloned just before a repair replaced its base (M11).
		_, err = r.cluster().Do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: snap.Name, Snapshots: r.Client.Map().Index}})
		return x, cmp.Or(err, fmt.Errorf("the copy was repaired during the round: %w", state.ErrStale))
	}
	if err == nil {
		x.Staged = snap.Disk
	}
	return x, err
}

// transfer fills a VDI's staging VDI. It continues after a broken stream.
func (r *round) transfer(ctx context.Context, o manage.OfferedVDI, h *backup.Head, base *state.VDI) (*state.VDI, error) {
	to := backup.Target{Client: r.Client, Propose: r.Propose, Report: func(_ string, done, size uint64) {
		if r.Progress != nil {
			r.Progress(h.Disk, done, size)
		}
	}}
	layout, _ := layoutFor(r.m, o, r.m.Pool(r.m.DefaultPool).Class) // tidy warns
	if v := r.m.Member(r.name, o.ID); v != nil && r.weakens(v, layout) {
		layout = r.m.Destination(v).Layout()
	}
	to.Copies, to.Code = layout.Copies, layout.Request()
	breaks, reached := 0, uint64(0)
	x := &backup.Transfer{Head: h, Open: func(ctx context.Context, from uint64) (io.ReadCloser, error) {
		if from > reached {
			breaks, reached = 0, from
		}
		return r.open(ctx, manage.StreamRequest{Set: r.name, Origin: h.Origin, Base: h.Base, From: from})
	}}
	defer func() { r.bytes.Add(x.Bytes) }()
	name := strings.TrimPrefix(state.MirrorStagingName(r.name, o.ID), state.RestoringName(""))
	for {
		if now := r.Client.Map().MirrorSet(r.name); now == nil || now.Since != r.set.Since || now.Version != r.set.Version && !r.outlasts {
			return nil, fmt.Errorf("the set has changed during the round: %w", state.ErrStale)
		}
		snap, err := to.Stage(ctx, name, x, base)
		_, refused := errors.AsType[*manage.Error](err)
		if breaks++; !backup.Broken(err) || refused || errors.Is(err, backup.ErrUnreadable) || breaks > breaksMax {
			return snap, err
		}
		if err := wait.Sleep(ctx, breakPause); err != nil {
			return nil, err
		}
	}
}

// keepRescued takes an ordinary snapshot of each copy that has writes which the other cluster may
// have lost in a rescue (M5).
func (r *round) keepRescued(ctx context.Context, heads []*backup.Head) error {
	tag := rescuedTag + strings.TrimPrefix(r.set.Round, state.MirrorTagPrefix)
	for i, o := range r.offer.VDIs {
		v := r.m.Member(r.name, o.ID)
		if v == nil || !lostInRescue(r.m.Holds(v), r.offer.Cluster, heads[i]) {
			continue
		}
		if _, err := r.cluster().Snapshot(ctx, v.Name, tag); err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("keep the state of %s from before the other site's rescue: %w", v.Name, err)
		}
		r.warn(fmt.Sprintf("the other site was rescued, and may have lost writes: the snapshot %s:%s keeps them until you delete it", v.Name, tag))
	}
	return nil
}

// thin deletes the snapshots of earlier rounds.
func (r *round) thin(ctx context.Context, keep int, next []*backup.Head) error {
	old := surplus(r.m, r.set, keep, next)
	if len(old) == 0 || r.set.Role != state.MirrorStandby {
		return nil
	}
	r.thinned = true
	// The round keeps its map: it must not adopt a version that another service has made since.
	if _, err := r.cluster().Do(ctx, state.Command{MirrorThin: &state.MirrorThin{Set: r.name, Snapshots: old}}); err != nil {
		return fmt.Errorf("delete old snapshots: %w", err)
	}
	return nil
}

// tidy deletes the snapshots and staging VDIs of earlier rounds, extends the history, and gives the
// copies the redundancy of their originals. It proposes nothing if there is nothing to do.
func (r *round) tidy(ctx context.Context) error {
	if err := errors.Join(r.thin(ctx, standbyKeeps, nil), r.remember(ctx)); err != nil {
		return err
	}
	for _, v := range r.m.MirrorStaging(r.name) {
		joins := func(j state.MirrorJoiner) bool { return v.Name == state.MirrorStagingName(r.name, j.ID) }
		if v.Disk < r.set.Version && !slices.ContainsFunc(r.set.Joining, joins) { // a newer one belongs to another service's round
			r.cluster().Do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: v.Name, Snapshots: r.m.Index}}) // or next time
		}
	}
	for _, o := range r.offer.VDIs {
		if v := r.m.Member(r.name, o.ID); v != nil {
			if err := r.adjustLayout(ctx, v, o); err != nil {
				r.warn(fmt.Sprintf("%s cannot have the redundancy of its original at this site: %v", v.Name, err))
			}
		}
	}
	return nil
}

// weakens reports whether a layout would lower the redundancy of a copy's history (M10).
func (r *round) weakens(v *state.VDI, layout state.Layout) bool {
	return r.set.Keep != "" && layout.Copies < r.m.Destination(v).Copies
}

func (r *round) adjustLayout(ctx context.Context, v *state.VDI, o manage.OfferedVDI) error {
	now := r.m.Destination(v).Layout()
	layout, err := layoutFor(r.m, o, now.Class)
	if err != nil || layout == now || r.m.TransferOf(v.Root) != nil {
		return err
	}
	if r.weakens(v, layout) {
		return fmt.Errorf("it keeps %s because of the set's history; `sheep vdi alter-copy` changes that", now.Redundancy())
	}
	cmd := state.Command{AlterCopy: &state.AlterCopy{Name: v.Name, Copies: layout.Copies, Code: layout.Request()}}
	if err := r.m.Admit(&cmd); err != nil {
		return err
	}
	r.warn(fmt.Sprintf("%s goes from %s to %s, like its original", v.Name, now.Redundancy(), layout.Redundancy()))
	return r.do(ctx, cmd)
}

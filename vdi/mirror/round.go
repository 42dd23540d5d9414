package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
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

	m     *state.Map
	set   *state.MirrorSet // in m
	offer manage.Offer
	bytes atomic.Int64
	// current says that the standby has all that was written before the sites were compared.
	current bool
	warn    func(text string)
}

// pull does the round, and reports whether the copies changed.
func (r *round) pull(ctx context.Context, abandon string) (updated bool, err error) {
	if err := r.follow(ctx); err != nil {
		return false, err
	}
	before := find(r.there, r.name)
	if r.set.Role == state.MirrorStandby && r.set.Round != "" && r.set.Round != before.Confirmed {
		if err := r.confirm(ctx, r.set.Round); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
	}
	q := manage.OfferRequest{Set: r.name, Peer: r.m.Site(), Standby: *r.set, Copies: heldCopies(r.m, r.set), Abandon: abandon}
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
		return false, r.tidy(ctx)
	case manage.OfferRound:
		if err := r.receive(ctx, r.offer.Set.Round != before.Round); err != nil {
			return false, err
		}
		return true, errors.Join(r.confirm(ctx, r.offer.Set.Round), r.tidy(ctx))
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
	return r.read(staging.Newest(ctx, r.Client))
}

func (r *round) confirm(ctx context.Context, tag string) error {
	if err := r.There.confirm(ctx, manage.ConfirmRequest{Set: r.name, Peer: r.m.Site(), Round: tag}); err != nil {
		return fmt.Errorf("confirm the round to the other site: %w", err)
	}
	return nil
}

// receive stages all VDIs of the offer, and then moves the set to them with one command (M2). fresh
// says that the round was taken after the sites were compared.
func (r *round) receive(ctx context.Context, fresh bool) error {
	there := r.offer.Set
	update := &state.MirrorUpdate{Set: r.name, Peer: r.there.Cluster, Version: r.set.Version, Round: there.Round, Taken: there.Taken,
		From: there.From, Heir: there.Heir, Equal: r.equal(fresh), VDIs: make([]state.MirrorVDI, len(r.offer.VDIs))}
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
	var transfers errgroup.Group // after a failure the others go on, since their progress is kept
	transfers.SetLimit(vdisAtOnce)
	for i, h := range heads {
		transfers.Go(func() (err error) {
			if update.VDIs[i], err = r.stage(ctx, r.offer.VDIs[i], h); err != nil {
				return fmt.Errorf("%s: %w", h.Disk, err)
			}
			return nil
		})
	}
	if err := transfers.Wait(); err != nil {
		return err
	}
	if err := r.keepRescued(ctx, heads); err != nil {
		return err
	}
	if err := r.do(ctx, state.Command{MirrorUpdate: update}); err != nil {
		return err
	}
	r.current = fresh
	return nil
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
	}
	release, err := r.slot(ctx, base == nil)
	if err != nil {
		return x, err
	}
	defer release()
	snap, err := r.transfer(ctx, o, h, base)
	if errors.Is(err, syscall.EBUSY) && !backup.Broken(err) {
		return x, fmt.Errorf("%w (%v)", ErrBusy, err)
	}
	if errors.Is(err, syscall.ENOSPC) && !backup.Broken(err) {
		return x, permanent{fmt.Errorf("the standby is full: free space there, or add drives (%w)", err)}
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
		if now := r.Client.Map().MirrorSet(r.name); now == nil || now.Version != r.set.Version {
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

// tidy deletes the snapshots and staging VDIs of earlier rounds, and gives the copies the
// redundancy of their originals. It proposes nothing if there is nothing to do.
func (r *round) tidy(ctx context.Context) error {
	if old := surplus(r.m, r.set); len(old) > 0 && r.set.Role == state.MirrorStandby {
		if err := r.do(ctx, state.Command{MirrorThin: &state.MirrorThin{Set: r.name, Snapshots: old}}); err != nil {
			return fmt.Errorf("delete old snapshots: %w", err)
		}
	}
	for _, v := range r.m.MirrorStaging(r.name) {
		if v.Disk < r.set.Version { // a newer one belongs to another service's round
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

func (r *round) adjustLayout(ctx context.Context, v *state.VDI, o manage.OfferedVDI) error {
	now := r.m.Destination(v).Layout()
	layout, err := layoutFor(r.m, o, now.Class)
	if err != nil || layout == now || r.m.TransferOf(v.Root) != nil {
		return err
	}
	cmd := state.Command{AlterCopy: &state.AlterCopy{Name: v.Name, Copies: layout.Copies, Code: layout.Request()}}
	if err := r.m.Admit(&cmd); err != nil {
		return err
	}
	r.warn(fmt.Sprintf("%s goes from %s to %s, like its original", v.Name, now.Redundancy(), layout.Redundancy()))
	return r.do(ctx, cmd)
}

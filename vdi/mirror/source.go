package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

const (
	// abandonAfter is how long a round with an unreadable block is offered again. The next round
	// helps only if the block was overwritten, and it begins its transfers from the start. So the
	// time doubles with each snapshot that the VDIs have already.
	abandonAfter = 10 * time.Minute
	// abortedPause follows a round that was aborted. Guests have waited for it in vain, and would
	// for the next.
	abortedPause = time.Minute
	closeTimeout = 15 * time.Second
	// streamsMax bounds a node's memory for streams. It is what two services can request at once.
	streamsMax = 2 * (fullSlots + changeSlots + unfilledSlots)
)

// Source is the manage.PullSource of a node.
type Source struct {
	client  func() *client.Client
	streams chan struct{} // slots
	aborted *sync.Map     // by set, when its last round was aborted
}

// NewSource returns the source of a node. client returns nil while the node has no client.
func NewSource(client func() *client.Client) Source {
	return Source{client, make(chan struct{}, streamsMax), new(sync.Map)}
}

// Offer describes the round that a standby should pull next. It offers an unconfirmed round again
// instead of taking another. So a broken transfer can continue, and a standby that fails does not
// make snapshots pile up.
func (s Source) Offer(ctx context.Context, site manage.PullSite, r manage.OfferRequest) (manage.Offer, error) {
	m, set, err := setOf(ctx, site, r.Set, r.Peer)
	if err != nil {
		return manage.Offer{}, err
	}
	if state.NextMirrorStep(&r.Standby, set) != state.MirrorPull {
		return describe(m, set, manage.OfferNone), nil
	}
	if err := checkAltered(m, set, r); err != nil {
		return manage.Offer{}, err
	}
	if err := thinSource(ctx, site, m, r.Set, r.Peer); err != nil { // Confirm may have broken off
		return manage.Offer{}, err
	}
	switch {
	case len(m.Members(set.Name)) == 0, idle(ctx, site, m, set, r): // an empty set has no round
		return offerIdle(m, set, r)
	case set.Role == state.MirrorDemoted, pending(m, set, r):
		return offerRound(ctx, site, m, set, r)
	}
	if err := s.takeRound(ctx, site, r, stillCopying(m, set, r)); err != nil {
		return manage.Offer{}, err
	}
	if m, set, err = setOf(ctx, site, r.Set, r.Peer); err != nil {
		return manage.Offer{}, err
	}
	return offerRound(ctx, site, m, set, r)
}

func (s Source) takeRound(ctx context.Context, site manage.PullSite, r manage.OfferRequest, without *[]string) error {
	if at, ok := s.aborted.Load(r.Set); ok && time.Since(at.(time.Time)) < abortedPause {
		return manage.Refuse(syscall.EBUSY, manage.SnapshotAborted, "the last snapshot was aborted; the next one waits for a minute, so that guests can write")
	}
	_, err := (&manage.Manager{Cluster: site.Cluster}).MirrorRound(ctx, state.MirrorSnapshot{Set: r.Set, Peer: r.Peer, Without: without})
	if manage.ReasonOf(err) == manage.SnapshotAborted {
		s.noteAborted(r.Set, time.Now())
	}
	return err
}

// noteAborted begins the pause of a set, and forgets those that are over.
func (s Source) noteAborted(set string, now time.Time) {
	for other, at := range s.aborted.Range {
		if now.Sub(at.(time.Time)) >= abortedPause {
			s.aborted.CompareAndDelete(other, at)
		}
	}
	s.aborted.Store(set, now)
}

// roundOf returns the snapshots of a set's newest round, or nil if one is missing. VDIs that have
// joined since wait for the next round, so that the transfers of the others can continue. A VDI
// that the standby is still copying has the snapshot of an earlier round.
func roundOf(m *state.Map, set *state.MirrorSet, r manage.OfferRequest) (list []*state.VDI) {
	for _, v := range m.Members(set.Name) {
		snaps := snapshotsOf(m, set, v)
		switch {
		case len(snaps) > 0 && (snaps[0].Tag == set.Round || r.Standby.Joiner(v.MirrorID) != nil):
			list = append(list, snaps[0])
		case len(snaps) > 0 || copyOf(r, v).ID != "":
			return nil
		}
	}
	if !slices.ContainsFunc(list, func(snap *state.VDI) bool { return snap.Tag == set.Round }) {
		return nil
	}
	return list
}

// setOf returns the newest map and a set that peer may pull.
func setOf(ctx context.Context, site manage.PullSite, name, peer string) (*state.Map, *state.MirrorSet, error) {
	m, err := site.Cluster.Map(ctx)
	if err != nil {
		return nil, nil, err
	}
	set := m.MirrorSet(name)
	switch {
	case peer == "" || peer == m.Site():
		return nil, nil, manage.Malformed("the peer must be another cluster")
	case set == nil:
		return nil, nil, manage.Refuse(fs.ErrNotExist, "", "there is no mirror set %.100q", name)
	case set.Peer != "" && set.Peer != peer:
		return nil, nil, manage.Refuse(fs.ErrInvalid, "", "the mirror set %s is paired with another cluster", name)
	}
	return m, set, nil
}

// pending reports whether the set's newest round was taken here, and has yet to reach the standby.
func pending(m *state.Map, set *state.MirrorSet, r manage.OfferRequest) bool {
	if n := len(m.Rescues); n > 0 && set.Version <= m.Rescues[n-1].End.Index && r.Standby.Round != "" {
		return false // the standby may have later rounds, which the rescue has lost
	}
	snaps := roundOf(m, set, r)
	if snaps == nil || slices.Contains([]string{"", r.Standby.Round, set.Confirmed, set.From}, set.Round) {
		return false
	}
	if slices.ContainsFunc(snaps, func(v *state.VDI) bool { return v.Altered != 0 }) {
		return false // it is no longer of one moment
	}
	return !abandoned(r, set.Round, set.Taken, len(snapshotsOf(m, set, snaps[0]))-1)
}

// abandoned reports whether a round with an unreadable block was offered for long enough. earlier
// is how many snapshots its VDIs have before it.
func abandoned(r manage.OfferRequest, round string, taken time.Time, earlier int) bool {
	return round == r.Abandon && time.Since(taken).Abs() >= abandonAfter<<min(earlier, 8)
}

// idle reports whether the standby's copies equal the set's working VDIs. It proposes nothing.
func idle(ctx context.Context, site manage.PullSite, m *state.Map, set *state.MirrorSet, r manage.OfferRequest) bool {
	members := m.Members(set.Name)
	if r.Standby.Role != state.MirrorStandby || set.Round == "" || r.Standby.Round != set.Round || r.Standby.Heir != set.Heir {
		return false
	}
	if set.Role == state.MirrorDemoted { // nothing can be written after its last round
		return true
	}
	held := 0
	for _, c := range r.Copies {
		if c.Holds != "" && r.Standby.Joiner(c.ID) == nil {
			held++
		}
	}
	for _, j := range r.Standby.Joining {
		v := m.Member(set.Name, j.ID)
		if v == nil || v.Name != j.Name || copying(m, set, r, v) == nil {
			return false
		}
		members = slices.DeleteFunc(members, func(w *state.VDI) bool { return w == v })
	}
	var pairs []pair
	for _, v := range members {
		c := copyOf(r, v)
		base := snapshotWith(m, set, v, c.Holds)
		if base == nil || c.Digest != digest(m, v) {
			return false
		}
		pairs = append(pairs, pair{v, base})
	}
	return held == len(members) && !slices.Contains(unchanged(ctx, site, m, pairs), false)
}

func copyOf(r manage.OfferRequest, v *state.VDI) manage.HeldCopy {
	for _, c := range r.Copies {
		if c.ID == v.MirrorID {
			return c
		}
	}
	return manage.HeldCopy{}
}

// pair is a VDI or a snapshot, and a snapshot that the standby has. base may be nil.
type pair struct{ v, base *state.VDI }

// unchanged reports for each pair whether the VDI surely equals its base.
func unchanged(ctx context.Context, site manage.PullSite, m *state.Map, pairs []pair) []bool {
	layers := make([][]*state.VDI, len(pairs))
	for i, p := range pairs {
		if p.base == nil || p.base.Size != p.v.Size {
			continue
		}
		chain := m.Chain(p.v.Vid)
		for _, a := range chain[:max(0, slices.Index(chain, state.VidGen{Vid: p.base.Vid, Gen: p.base.Gen}))] {
			layers[i] = append(layers[i], m.VDI(a.Vid))
		}
	}
	same, all := make([]bool, len(pairs)), slices.Concat(layers...)
	if len(all) == 0 {
		return same
	}
	clean := site.Unwritten(ctx, m, all)
	after, err := site.Cluster.Map(ctx)
	// The collector moves blocks out of these layers only after one of the two was deleted.
	stays := func(v *state.VDI) bool {
		now := after.VDI(v.Vid)
		return now != nil && now.Gen == v.Gen && now.State == v.State && now.Pool == v.Pool && now.Altered == v.Altered && after.TransferOf(v.Root) == nil
	}
	for i, p := range pairs {
		same[i] = err == nil && len(layers[i]) > 0 && stays(p.v) && stays(p.base) &&
			!slices.ContainsFunc(layers[i], func(v *state.VDI) bool { return !clean[v.Vid] })
	}
	return same
}

// describe is an offer without a round.
func describe(m *state.Map, set *state.MirrorSet, is manage.OfferState) manage.Offer {
	o := manage.Offer{Cluster: m.Cluster, Now: time.Now(), Set: *set, State: is}
	for _, n := range m.Nodes {
		if n.Up {
			o.Nodes = append(o.Nodes, n.Addr)
		}
	}
	return o
}

// offerIdle has a head only for the VDIs that the standby is still copying.
func offerIdle(m *state.Map, set *state.MirrorSet, r manage.OfferRequest) (o manage.Offer, err error) {
	o = describe(m, set, manage.OfferIdle)
	for _, v := range m.Members(set.Name) {
		x := offered(m, v, copyOf(r, v))
		if snap := copying(m, set, r, v); snap != nil {
			if x, _, err = offerSnapshot(m, set, r, snap); err != nil {
				return manage.Offer{}, err
			}
		}
		o.VDIs = append(o.VDIs, x)
	}
	return o, nil
}

// offered asks for the VDI's redundancy, unless the copy has one that this cluster cannot hold. The
// copy may then be the VDI's former original, and would lose its redundancy by a move.
func offered(m *state.Map, v *state.VDI, c manage.HeldCopy) manage.OfferedVDI {
	theirs := manage.OfferedVDI{ID: v.MirrorID, Copies: c.Copies, Code: c.Code}
	if _, err := layoutFor(m, theirs, ""); err != nil && c.Copies > 0 {
		return theirs
	}
	pool := m.Destination(v)
	return manage.OfferedVDI{ID: v.MirrorID, Copies: pool.Copies, Code: pool.Code}
}

// offerRound describes the set's newest round, each VDI against the newest snapshot that both sites
// have.
func offerRound(ctx context.Context, site manage.PullSite, m *state.Map, set *state.MirrorSet, r manage.OfferRequest) (manage.Offer, error) {
	snaps := roundOf(m, set, r)
	if snaps == nil || !set.Sends() {
		return manage.Offer{}, manage.Refuse(state.ErrStale, "", "a VDI of the mirror set %s lacks the snapshot %s", set.Name, set.Round)
	}
	if err := checkAltered(m, set, r); err != nil { // a force may have come while the round was taken
		return manage.Offer{}, err
	}
	o := describe(m, set, manage.OfferRound)
	var pairs []pair
	for _, snap := range snaps {
		v, p, err := offerSnapshot(m, set, r, snap)
		if err != nil {
			return manage.Offer{}, err
		}
		pairs, o.VDIs = append(pairs, p), append(o.VDIs, v)
	}
	for i, same := range unchanged(ctx, site, m, pairs) {
		o.VDIs[i].Unchanged = same
	}
	return o, nil
}

func offerSnapshot(m *state.Map, set *state.MirrorSet, r manage.OfferRequest, snap *state.VDI) (v manage.OfferedVDI, p pair, err error) {
	work := m.Working(snap.Name)
	p, theirs := pair{v: snap}, ""
	for _, origin := range copyOf(r, work).Origins {
		if base := baseFor(m, set, snap, origin); base != nil && base != snap && backup.Related(m, snap, base) {
			p.base, theirs = base, origin
			break
		}
	}
	v = offered(m, work, copyOf(r, work))
	v.Unfilled = p.base == nil && len(m.FillsUnder(snap)) > 0
	h := backup.HeadOf(m, snap, p.base)
	h.Base, h.Settings = theirs, carried(h.Settings) // an older standby would take them all
	v.Head, err = json.Marshal(h)
	return v, p, err
}

// Confirm records a conflict, or that the standby has a round. The snapshots before that round are
// then deleted (M3).
func (Source) Confirm(ctx context.Context, site manage.PullSite, r manage.ConfirmRequest) error {
	if _, _, err := setOf(ctx, site, r.Set, r.Peer); err != nil {
		return err
	}
	cmd := state.Command{MirrorConfirm: &state.MirrorConfirm{Set: r.Set, Peer: r.Peer, Round: r.Round, Joining: r.Joining}}
	if r.Diverged != 0 {
		cmd = state.Command{MirrorDiverged: &state.MirrorDiverged{Set: r.Set, Since: r.Diverged}}
	}
	if _, err := (&manage.Manager{Cluster: site.Cluster}).Do(ctx, cmd); err != nil || r.Diverged != 0 {
		return err
	}
	m, err := site.Cluster.Map(ctx)
	if err != nil {
		return err
	}
	return thinSource(ctx, site, m, r.Set, r.Peer)
}

// thinSource deletes the mirror snapshots of a set that no round can need.
func thinSource(ctx context.Context, site manage.PullSite, m *state.Map, set, peer string) error {
	thin := &state.MirrorThin{Set: set, Peer: peer}
	for _, v := range m.VDIs {
		if v.State == state.Frozen && v.Mirror == set && !m.MirrorKeeps(v) {
			thin.Snapshots = append(thin.Snapshots, state.VidGen{Vid: v.Vid, Gen: v.Gen})
		}
	}
	if len(thin.Snapshots) == 0 {
		return nil
	}
	_, err := (&manage.Manager{Cluster: site.Cluster}).Do(ctx, state.Command{MirrorThin: thin})
	return err
}

// Stream sends the changes between two mirror snapshots of a VDI that is in the set.
func (s Source) Stream(ctx context.Context, m *state.Map, r manage.StreamRequest, w io.Writer) error {
	work, snap := findSnapshot(m, r.Set, r.Origin)
	if snap == nil || m.OriginOf(snap) != r.Origin {
		return errGone(r.Set)
	}
	base := baseFor(m, m.MirrorOf(work), snap, r.Base)
	if base == nil && r.Base != "" {
		return errGone(r.Set)
	}
	c, release, err := s.acquire()
	if err != nil {
		return err
	}
	defer release()
	src, err := backup.OpenAgainst(ctx, c, snap, base)
	if err != nil {
		return err
	}
	if src.Head.Origin == r.Origin && (base == nil || src.Head.Base == m.OriginOf(base)) {
		src.Head.Base = r.Base
		err = src.Send(ctx, w, r.From)
	} else {
		err = manage.Refuse(state.ErrStale, "", "%s was replaced meanwhile", snap.Address())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	return errors.Join(err, src.Close(ctx))
}

// acquire returns the node's client, and takes a slot.
func (s Source) acquire() (c *client.Client, release func(), err error) {
	if c = s.client(); c == nil {
		return nil, nil, manage.ErrStarting
	}
	select {
	case s.streams <- struct{}{}:
		return c, func() { <-s.streams }, nil
	default: // the other site tries another node
		return nil, nil, manage.Refuse(manage.ErrNoAnswer, "", "this node sends %d streams already", streamsMax)
	}
}

package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// A comparison reads the snapshots of a round that both sites have. Pieces whose digests differ are
// compared again in smaller pieces. Rounds continue meanwhile, so each request chooses its round
// again. A block that was equal once stays so, because a round writes the same to both sites.

// pieceSizes are the bytes that a digest covers, step by step.
var pieceSizes = []uint64{pieceMax, client.ObjectSize, block}

// Comparison is the result for one VDI.
type Comparison struct {
	VDI  string `json:"vdi"`
	Size uint64 `json:"size"`
	// Different counts the bytes of the blocks that differ, or that a site cannot read.
	Different uint64             `json:"different"`
	Ranges    []manage.ByteRange `json:"ranges,omitempty"`
	// Here and There tell what kind of blocks these are at each site.
	Here  Blanks `json:"here,omitzero"`
	There Blanks `json:"there,omitzero"`
	// Uncopied says that nothing was compared, because the sites have no round of the VDI in
	// common.
	Uncopied bool `json:"uncopied,omitempty"`
}

// Blanks counts the bytes among the differences for which a site has no data. Lost data usually
// looks like that.
type Blanks struct {
	Zeros      uint64 `json:"zeros,omitempty"`
	Unreadable uint64 `json:"unreadable,omitempty"`
}

func (b *Blanks) count(d manage.Digest) {
	if d.Bad {
		b.Unreadable += block
	} else if d.Sum == nil {
		b.Zeros += block
	}
}

var errNoCommonRound = errors.New("the two sites have no round of it in common: wait for the next round")

// Verify compares the VDIs of a set that names or patterns select with the other site; without any,
// all of them. It works at either site, and records the outcome at this one. It skips a VDI that
// leaves the set meanwhile, unless that is named. After an error, the list has the VDIs before it.
func (s *Service) Verify(ctx context.Context, set string, names []string) (list []Comparison, err error) {
	m, members, err := s.comparable(ctx, set, names)
	if err != nil {
		return nil, err
	}
	record := &state.MirrorVerified{Set: set}
	for _, v := range members {
		c := &comparer{Service: s, set: set, id: v.MirrorID}
		found, failed := c.all(ctx, v)
		skippable := found.Different == 0 && !slices.Contains(names, v.Name)
		switch {
		case failed != nil && skippable && c.hasLeft(ctx, failed):
			continue
		case errors.Is(failed, errNoCommonRound):
			found.Uncopied = true
		case failed != nil:
			err = fmt.Errorf("%s: %w", v.Name, failed)
		case found.Different == 0:
			record.Equal, record.Agreed = append(record.Equal, v.MirrorID), append(record.Agreed, c.agreed(0)...)
		}
		if found.Different > 0 {
			record.Differ = append(record.Differ, v.MirrorID)
		}
		if err != nil {
			break
		}
		list = append(list, found)
	}
	if here := m.MirrorSet(set); err == nil && !here.Sends() {
		for _, name := range m.Joiners(here) {
			if selects(names, name) {
				list = append(list, Comparison{VDI: name, Uncopied: true})
			}
		}
	}
	return list, errors.Join(err, s.record(ctx, record))
}

func (s *Service) record(ctx context.Context, c *state.MirrorVerified) error {
	if len(c.Equal)+len(c.Differ)+len(c.Agreed) == 0 {
		return nil
	}
	_, err := staging.On(s.Client, s.Propose).Do(ctx, state.Command{MirrorVerified: c})
	return err
}

// comparable checks that both sites have the set, and returns its VDIs with these names. A standby
// leaves out those that it is still copying.
func (s *Service) comparable(ctx context.Context, name string, names []string) (*state.Map, []*state.VDI, error) {
	m := staging.Newest(ctx, s.Client)
	set := m.MirrorSet(name)
	if set == nil {
		return nil, nil, manage.Refuse(fs.ErrNotExist, manage.UnknownMirror, "this cluster has no mirror set %.80s", name)
	}
	other, err := s.There.mirrors(ctx)
	switch there := find(other, name); {
	case err != nil:
		return nil, nil, fmt.Errorf("the other site is unavailable: %w", err)
	case set.Peer == "":
		return nil, nil, errors.New("no other site has pulled this set yet")
	case other.Cluster != set.Peer:
		return nil, nil, fmt.Errorf("the other site of this set is cluster %s, but those nodes belong to %s", set.Peer, other.Cluster)
	case there == nil || there.Peer != m.Site():
		return nil, nil, errors.New("the other site does not share this set with this one, or its user has no grant for it")
	case set.Diverged || there.Diverged || set.Role == state.MirrorPrimary && there.Role == state.MirrorPrimary:
		return nil, nil, fmt.Errorf("%w: first let one of them give way with %s", errDiverged, backup.Suggest("mirror yield", []string{name}))
	}
	members := slices.DeleteFunc(m.Members(name), set.HasLeft)
	if emptied(other, name) {
		members = nil
	} else if len(members) == 0 && set.Role != state.MirrorPrimary {
		return nil, nil, errors.New("this site has no complete copy of the set yet: wait for its first round")
	}
	for _, want := range names {
		joins := slices.ContainsFunc(m.Joiners(set), func(name string) bool { return state.Selects(want, name) })
		if !joins && !slices.ContainsFunc(members, func(v *state.VDI) bool { return state.Selects(want, v.Name) }) {
			return nil, nil, manage.Refuse(fs.ErrNotExist, "", "mirror set %s has no VDI %.255s", name, want)
		}
	}
	return m, slices.DeleteFunc(members, func(v *state.VDI) bool { return !selects(names, v.Name) }), nil
}

// selects reports whether names or patterns select a VDI. None select all.
func selects(patterns []string, name string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool { return state.Selects(p, name) })
}

// comparer works on one VDI.
type comparer struct {
	*Service
	set, id string
	found   Comparison
	origins []string // of this site's snapshots that were read, without repetitions
}

func (c *comparer) all(ctx context.Context, v *state.VDI) (Comparison, error) {
	c.found = Comparison{VDI: v.Name, Size: v.Size}
	err := c.compare(ctx, manage.ByteRange{Length: wholeBlocks(v.Size)}, 0)
	return c.found, err
}

// hasLeft reports whether a comparison has failed because its VDI is no longer mirrored. A standby
// hears of that only with its next round, so it also asks the other site. That lists its VDIs by
// name, and one that this site does not know may be the same VDI, renamed.
func (c *comparer) hasLeft(ctx context.Context, failed error) bool {
	m := staging.Newest(ctx, c.Client)
	v := m.Member(c.set, c.id)
	if v == nil || m.MirrorOf(v).HasLeft(v) {
		return true
	}
	if !errors.Is(failed, errNoCommonRound) {
		return false
	}
	other, err := c.There.mirrors(ctx)
	i := slices.IndexFunc(other.Sets, func(st manage.MirrorStatus) bool { return st.Name == c.set && st.Sends() })
	mayBeIt := func(name string) bool { return name == v.Name || m.MirrorOf(m.Working(name)) != m.MirrorOf(v) }
	return err == nil && i >= 0 && !slices.ContainsFunc(other.Sets[i].VDIs, mayBeIt)
}

// compare adds the differences in a range to c.found. step is an index of pieceSizes.
func (c *comparer) compare(ctx context.Context, x manage.ByteRange, step int) error {
	q := manage.DigestRequest{Set: c.set, From: x.Offset, Until: x.Offset + x.Length, Piece: pieceSizes[step]}
	for q.From < q.Until {
		var here, there manage.Digests
		err := c.inCommonRound(ctx, func(d *client.Disk, origin string) (err error) {
			q.Origin = origin
			err = c.There.call(ctx, offerTimeout, func(ctx context.Context, m *manage.Client) (err error) {
				there, err = m.PullDigests(ctx, q)
				return err
			})
			if err == nil {
				err = checkDigests(q, there)
			}
			if err == nil {
				same := q
				same.Until = there.Next
				here, err = digestsOf(ctx, d, same, func(int) bool { return false })
			}
			return err
		})
		if err != nil {
			return err
		}
		var finer []manage.ByteRange
		eachDifference(here.Pieces, there.Pieces, func(at uint64, here, there manage.Digest) {
			if q.Piece > block {
				finer = appendRange(finer, at, min(q.Piece, q.Until-at))
				return
			}
			c.found.Different, c.found.Ranges = c.found.Different+block, appendRange(c.found.Ranges, at, block)
			c.found.Here.count(here)
			c.found.There.count(there)
		})
		for _, x := range finer {
			if err := c.compare(ctx, x, step+1); err != nil {
				return err
			}
		}
		if q.From = there.Next; step == 0 && c.Progress != nil {
			c.Progress(c.found.VDI, min(q.From, c.found.Size), c.found.Size)
		}
	}
	return nil
}

// checkDigests refuses an answer that does not fit its request.
func checkDigests(q manage.DigestRequest, a manage.Digests) error {
	valid := a.Next > q.From && (a.Next == q.Until || a.Next < q.Until && (a.Next-q.From)%q.Piece == 0)
	least := q.From
	for _, p := range a.Pieces {
		valid = valid && p.At >= least && p.At < a.Next && (p.At-q.From)%q.Piece == 0 && len(p.Sum) == sumBytes
		least = p.At + 1
	}
	if !valid {
		return errors.New("the other site's digests are not those that were requested")
	}
	return nil
}

// eachDifference calls f for the pieces that differ or are unreadable. An absent piece has no Sum.
func eachDifference(here, there []manage.Digest, f func(at uint64, here, there manage.Digest)) {
	for len(here)+len(there) > 0 {
		var a, b manage.Digest
		takeHere := len(there) == 0 || len(here) > 0 && here[0].At <= there[0].At
		takeThere := len(here) == 0 || len(there) > 0 && there[0].At <= here[0].At
		if takeHere {
			a, here = here[0], here[1:]
		}
		if takeThere {
			b, there = there[0], there[1:]
		}
		if a.Bad || b.Bad || !bytes.Equal(a.Sum, b.Sum) {
			f(max(a.At, b.At), a, b)
		}
	}
}

// appendRange joins neighbours.
func appendRange(list []manage.ByteRange, at, n uint64) []manage.ByteRange {
	if last := len(list) - 1; last >= 0 && list[last].Offset+list[last].Length == at {
		list[last].Length += n
		return list
	}
	return append(list, manage.ByteRange{Offset: at, Length: n})
}

// inCommonRound calls f with this site's newest snapshot of the VDI that the other site has too. It
// repeats that for a while if a round has replaced the snapshot, or the line is down.
func (c *comparer) inCommonRound(ctx context.Context, f func(d *client.Disk, origin string) error) error {
	for giveUp := time.Now().Add(patience); ; {
		m := staging.Newest(ctx, c.Client)
		v := m.Member(c.set, c.id)
		if v == nil || m.MirrorOf(v).HasLeft(v) {
			return errors.New("it has left the set meanwhile")
		}
		snaps := snapshotsOf(m, m.MirrorOf(v), v)
		if !slices.ContainsFunc(snaps, func(snap *state.VDI) bool { return snap.Common }) {
			return errNoCommonRound
		}
		err := errNoCommonRound
		for i := 0; i < len(snaps) && err == errNoCommonRound; i++ {
			origin := m.OriginOf(snaps[i])
			err = c.withSnapshot(ctx, snaps[i], func(d *client.Disk) error { return f(d, state.Unaltered(origin)) })
			if err == nil {
				c.origins = slices.Compact(append(c.origins, origin))
			}
		}
		if err != errNoCommonRound && !nodeFailed(err) || time.Now().After(giveUp) {
			return err
		}
		if err := wait.Sleep(ctx, breakPause); err != nil {
			return err
		}
	}
}

// withSnapshot returns errNoCommonRound if a site lacks the snapshot.
func (c *comparer) withSnapshot(ctx context.Context, snap *state.VDI, f func(*client.Disk) error) error {
	d, err := openSnapshot(ctx, c.Client, snap)
	if err == nil {
		if err = errNoCommonRound; d.Vid() == snap.Vid {
			err = f(d)
		}
		staging.Close(ctx, d) // it was only read
	}
	if errors.Is(err, fs.ErrNotExist) {
		return errNoCommonRound
	}
	return err
}

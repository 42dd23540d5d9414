package replica

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The primary's part in a dispute (R40); cluster/state/differences.go draws the steps. It compares
// the disputing copies before it serves, and later writes the lost blocks again, as ordinary
// entries, if a person has chosen so. Each step ends with a new grant.

const (
	// The cluster map has room for lostLayersMax lost layers, which all groups share equally.
	lostLayersMax                  = 1 << 17
	groupLayersMin, groupLayersMax = 256, 4096
)

var errUnbounded = errors.New("too many objects differ, or it is not known which")

// settler takes those steps during one tenure.
type settler struct{ worker }

// settle is the goroutine of a grant that began with a dispute.
func (s *settler) settle() {
	unbounded := map[state.NodeID]bool{}
	for {
		var sg *state.Group
		var ended, serves, sound bool
		s.t.Inspect(func(v View) { sg, ended, serves, sound = v.Group, v.ended(), v.Serves, v.isWhole() })
		if ended {
			return
		}
		for _, node := range sg.Disputed {
			i := slices.IndexFunc(sg.Differences, func(d state.Difference) bool { return d.Node == node })
			var err error
			switch m := s.e.agreed(); {
			case !m.InService(m.Current(node)):
			case i < 0 && sound && !unbounded[node]:
				err = s.report(s.e.comparers, func() (state.Difference, error) { return s.compareWith(s.e.ctx, sg, node) })
				unbounded[node] = errors.Is(err, errUnbounded)
			case i >= 0 && serves && sg.Differences[i].Chosen:
				err = s.report(s.e.examiners, func() (state.Difference, error) { return s.regain(s.e.ctx, sg.Differences[i]) })
			}
			if err != nil && !errors.Is(err, errNotPrimary) && s.e.ctx.Err() == nil {
				s.e.log.sparsely("cannot compare or restore the writes of disputing copies", node, s.id, err)
			}
		}
		if wait.Sleep(s.e.ctx, lostPause) != nil {
			return
		}
	}
}

// report takes a step when it is the group's turn, and tells raft which difference is left.
func (s *settler) report(turns chan struct{}, step func() (state.Difference, error)) error {
	select {
	case turns <- struct{}{}:
	case <-s.e.ctx.Done():
		return errNotPrimary
	}
	d, err := step()
	if <-turns; err != nil {
		return err
	}
	change := state.SetChange{Group: s.id, To: state.NoNode}
	s.t.Inspect(func(v View) {
		if !v.ended() && v.Data != nil {
			change.Term, change.Compared = v.Term, &state.Comparison{Difference: d, At: state.LogEntry(v.Data.Last())}
		}
	})
	if change.Compared == nil {
		return errNotPrimary
	}
	s.e.proposer.propose(&state.Command{Sync: &state.SyncChange{By: s.e.self(), Changes: []state.SetChange{change}}})
	return nil
}

// compareWith finds what we lack of a node's copy. Neither changes meanwhile.
func (s *settler) compareWith(ctx context.Context, sg *state.Group, node state.NodeID) (d state.Difference, _ error) {
	r, err := s.findRival(ctx, node)
	if err != nil {
		return d, err
	}
	d = state.Difference{Node: node, Flushed: state.LogEntry(r.flushed), Last: state.LogEntry(r.flushed)}
	if !r.Position.Syncing && numbering.Newer(r.Position.Last, wire.Number(r.flushed)) {
		d.Last = state.LogEntry(r.Position.Last)
	}
	theirs, err := r.versions(ctx, s.t)
	here, _, failed := s.t.object(ctx, 0)
	if err = cmp.Or(err, failed); err != nil {
		return d, err
	}
	m, mine, damaged := s.e.agreed(), historyOf(here.data), false
	families := map[objstore.Vid][]*state.VDI{}
	for _, v := range m.VDIs {
		if !v.Dead() {
			families[v.Root] = append(families[v.Root], v)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(theirs)) {
		family, version := families[key.Root()], objstore.Number(theirs[key])
		if len(family) == 0 || version.Term == 0 {
			damaged = damaged || len(family) > 0
			continue
		}
		since, differs := r.forkOf(mine, here.data.VersionOf(key), version)
		// Of a family that has another home, only the writes count that it has left behind.
		t := m.TransferOf(key.Root())
		arrives := t != nil && t.To == s.id.Pool()
		isElsewhere := !s.t.isHome(m, family[0]) && (includes(mine, version) || arrives)
		if !differs || isElsewhere {
			continue
		}
		p, err := s.pair(ctx, r, key, since)
		if err != nil {
			return d, err
		}
		if p.theirs.unit == nil {
			damaged = true
			continue
		}
		layers, err := p.lostLayers(m, family, sg.KeepsOld(node))
		if d.Layers = append(d.Layers, layers...); err != nil || len(d.Layers) > min(max(lostLayersMax/len(m.Groups), groupLayersMin), groupLayersMax) {
			return d, cmp.Or(err, errUnbounded)
		}
	}
	if damaged && len(d.Layers) == 0 { // a person has to hear of it
		return d, errUnbounded
	}
	if err = s.confirm(ctx, r); err == nil && len(d.Layers) == 0 {
		s.e.log.summed(slog.LevelWarn, "disputes end without a decision: the lost writes have been overwritten or deleted since")
	}
	return d, err
}

// forkOf returns the last entry that two versions of an object share. It reports false if ours has
// all of theirs.
func (r *rival) forkOf(mine *history, ours, theirs objstore.Number) (since uint64, differs bool) {
	if includes(mine, theirs) {
		// If the logs do not explain the dispute, we have forgotten objects, and may have written
		// to them since.
		return min(ours.LSN, theirs.LSN), ours.LSN < theirs.LSN || ours != theirs && includes(mine, r.flushed)
	}
	since = numbering.LastCommon(mine.Terms, mine.Last.LSN, r.Position.Terms, r.Position.Last.LSN)
	// A copy in doubt may not know where its terms began.
	if i := slices.IndexFunc(mine.Terms, func(n wire.Number) bool { return n.Term == theirs.Term }); i >= 0 {
		since = numbering.EndOf(mine.Terms, i, mine.Last.LSN)
	}
	return since, true
}

// lostLayers counts the lost blocks of some VDIs. recorded says that the map knows which layers
// were merged while their copy was away.
func (p *objectPair) lostLayers(m *state.Map, family []*state.VDI, recorded bool) (list []state.LostLayer, _ error) {
	if !recorded {
		if unknown, err := p.hasUnknownWrites(m); unknown {
			return nil, cmp.Or(err, errUnbounded)
		}
	}
	for _, v := range family {
		lost := state.LostLayer{Root: v.Root, Index: p.key.Index(), Vid: v.Vid, Since: p.since}
		err := p.eachLost(m, v, func(d *state.VDI) bool { return !d.Dead() }, func(_ *stackBlock, rewritten bool) error {
			if lost.Blocks++; rewritten {
				lost.Rewritten++
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		if lost.Blocks > 0 {
			list = append(list, lost)
		}
	}
	return list, nil
}

// regain writes the lost blocks again. It can be repeated at any point, because their VDIs wait.
func (s *settler) regain(ctx context.Context, d state.Difference) (left state.Difference, err error) {
	switch err = s.regainLayers(ctx, &d); {
	case errors.Is(err, errNoRival) && !d.Absent:
		d.Absent = true
		return d, nil
	case err != nil:
		return d, err
	}
	d.Layers = nil
	ctx, cancel := context.WithTimeout(ctx, syncSilenceMax)
	defer cancel()
	// A set that is too small flushes nothing, and may need the disputing node to grow. That node
	// disputes again if the entries are lost (state.Settlement).
	if err = s.t.Flush(ctx); errors.Is(err, errLow) {
		if now := s.t.State(); now.Serves {
			err = now.Store.SyncWait()
		}
	}
	return d, err
}

func (s *settler) regainLayers(ctx context.Context, d *state.Difference) error {
	r, err := s.findRival(ctx, d.Node)
	if err != nil || state.LogEntry(r.flushed) != d.Flushed {
		return cmp.Or(err, errNoRival)
	}
	var unreadable error
	for _, lost := range d.Layers {
		m, key := s.e.agreed(), objstore.MakeKey(lost.Root, lost.Index)
		v := m.VDI(lost.Vid)
		if v == nil || !s.t.isHome(m, v) {
			continue
		}
		p, err := s.pair(ctx, r, key, lost.Since)
		if err != nil {
			return err
		}
		if p.theirs.unit == nil {
			unreadable = errNoRival
		}
		ends := func(below *state.VDI) bool { // it may have been deleted since the comparison
			return !below.Dead() || slices.ContainsFunc(lostOf(d, key), func(o state.LostLayer) bool { return o.Vid == below.Vid })
		}
		if err := p.eachLost(m, v, ends, func(their *stackBlock, _ bool) error { return s.regainBlock(ctx, p, v, their) }); err != nil {
			return err
		}
	}
	return cmp.Or(s.confirm(ctx, r), unreadable)
}

func (s *settler) regainBlock(ctx context.Context, p *objectPair, v *state.VDI, their *stackBlock) error {
	en, err := p.entryFor(v, their)
	if err != nil {
		return err
	}
	return s.t.Append(ctx, Change{Job: regain, Key: p.key, Load: en, Number: func(tx Tx) error {
		if zero := *en; en.Kind == objstore.KindBad { // which does not create its layer
			zero.Kind = objstore.KindZero
			if _, err := tx.Number(zero); err != nil {
				return err
			}
		}
		_, err := tx.Number(*en)
		return err
	}})
}

// lostOf returns the lost layers of one object.
func lostOf(d *state.Difference, key objstore.Key) []state.LostLayer {
	order := func(l state.LostLayer, key objstore.Key) int {
		return cmp.Compare(objstore.MakeKey(l.Root, l.Index), key)
	}
	from, _ := slices.BinarySearchFunc(d.Layers, key, order)
	n, _ := slices.BinarySearchFunc(d.Layers[from:], key+1, order)
	return d.Layers[from:][:n]
}

// awaitsDecision reports whether a request reads through a lost layer. mu is held.
func (l *leading) awaitsDecision(io *wire.IO, v *view) bool {
	invariant.Held(&l.mu)
	for i := range l.agree.Differences {
		for _, lost := range lostOf(&l.agree.Differences[i], objstore.Key(io.Key)) {
			if slices.ContainsFunc(v.chain(io.Vid), func(layer objstore.VidGen) bool { return layer.Vid == lost.Vid }) {
				return true
			}
		}
	}
	return false
}

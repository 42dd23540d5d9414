package erasure

import (
	"context"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Overwrites, trims and deleted snapshots leave dead blocks in stripes. Only a rewrite of the live
// blocks frees them. This file decides which stripes are worth that: the shorter space is, the
// fewer dead blocks suffice.

// urgency says how much space is needed.
type urgency uint8

const (
	relaxed    urgency = iota
	atLimit            // a drive of a replica or a holder has reached the fill limit
	compacting         // an operator has asked for it
	desperate          // a drive is full, or the operator asks at the fill limit
	never              // above all others: a stripe that is not worth a rewrite at any urgency
)

// deadPart is the part of a stripe that has to be dead at each urgency: 4 is a quarter. A dead
// block causes fewer than so many others to be written again.
var deadPart = [never]int{relaxed: 4, atLimit: 16, compacting: 64, desperate: objstore.BlocksPerObject}

// wasteMax is how many objects at rest one round rewrites. The need may have passed by then.
const wasteMax = 64

// worthAt is the lowest urgency at which a stripe is rewritten.
func worthAt(s objstore.Stripe) urgency {
	for u, part := range deadPart {
		if blocks := s.Record.Blocks(); s.Live > 0 && (blocks-s.Live)*part >= blocks {
			return urgency(u)
		}
	}
	return never
}

// urgency is that of the group now. asked says that an operator waits.
func (pg *group) urgency(now replica.State, asked bool) urgency {
	filled := now.AtFillLimit || slices.ContainsFunc(now.Group.Holders, pg.svc.full.atLimit)
	switch {
	case now.Full || filled && asked:
		return desperate
	case asked:
		return compacting
	case filled:
		return atLimit
	}
	return relaxed
}

// wasteful returns the indexes of the stripes that are to be rewritten, and the urgency at which
// the object should be examined again. A stripe whose shards would stay for an older copy is left
// alone, since its rewrite would only take more space.
func (a *attempt) wasteful(survey *objstore.Survey, u urgency) (indexes []int, next urgency) {
	now := a.pg.tenure.State()
	a.pg.mu.Lock()
	defer a.pg.mu.Unlock()
	next = never
	for _, s := range survey.Stripes {
		if at := worthAt(s); at <= u && now.Serves && !a.pg.older.mayName(now, s.Record.Name) {
			indexes = append(indexes, s.Index)
			next = min(next, u+1) // it may fail, such as for a bad sector
		} else {
			next = min(next, at)
		}
	}
	return indexes, next
}

// waste has the examined objects with dead blocks, by the urgency at which they are rewritten.
type waste [never]map[objstore.Key]struct{}

func (w *waste) set(key objstore.Key, at urgency) {
	for _, keys := range w {
		delete(keys, key)
	}
	if at != never {
		if w[at] == nil {
			w[at] = map[objstore.Key]struct{}{}
		}
		w[at][key] = struct{}{}
	}
}

func (w *waste) any() bool {
	return slices.ContainsFunc(w[:], func(keys map[objstore.Key]struct{}) bool { return len(keys) > 0 })
}

// due lists some of the objects that are rewritten at an urgency, the worst first.
func (w *waste) due(u urgency) (list []objstore.Key) {
	for _, keys := range w[:u+1] {
		for key := range keys {
			if list = append(list, key); len(list) == wasteMax {
				return list
			}
		}
	}
	return list
}

// A holder that refuses new stripes would also block the rewrites that give it room. So it has a
// reserve for stripes that replace one larger stripe, and take no plain blocks: the stripe shrinks.

// shrinkSome shrinks the stripes of some objects, after the encoder has found no room.
func (pg *group) shrinkSome() {
	c := pg.encoding
	pg.mu.Lock()
	keys := c.waste.due(desperate)
	for key, p := range c.pending {
		if !p.shrunk {
			keys = append(keys, key)
		}
	}
	pg.mu.Unlock()
	done := 0
	for _, key := range keys {
		n, err := pg.shrinkObject(pg.rt.Ctx, key)
		if n > 0 {
			pg.rt.Board.Progress(pg.encodeTask())
			done++
		}
		if done == wasteMax || err != nil && !concernsObject(err) {
			return
		}
	}
}

// shrinkObject shrinks every stripe of an object that has a dead block. It returns how many it has
// rewritten or freed.
func (pg *group) shrinkObject(ctx context.Context, key objstore.Key) (stripes int, err error) {
	release, err := pg.takeTurn(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	next := never
	for from, done := 0, false; !done && err == nil; {
		err = pg.withAttempt(key, func(a *attempt) error {
			survey, err := a.freeStripes(ctx)
			if err != nil {
				return err
			}
			var indexes []int
			indexes, next = a.wasteful(&survey, desperate)
			i := slices.IndexFunc(survey.Stripes, func(s objstore.Stripe) bool { return s.Index >= from && slices.Contains(indexes, s.Index) })
			index, ok := survey.FreeIndex()
			if done = i < 0 || !ok; done {
				return pg.rt.Pay(ctx, objstore.BlockSize)
			}
			from = survey.Stripes[i].Index + 1
			n, err := a.shrink(ctx, survey.Stripes[i], index)
			stripes += min(n, 1)
			return err
		})
	}
	if err == nil {
		pg.mu.Lock()
		defer pg.mu.Unlock()
		c := pg.encoding
		if p, pending := c.pending[key]; pending {
			p.shrunk = next == never
			c.pending[key] = p
		} else {
			c.waste.set(key, next)
		}
	}
	return stripes, err
}

// shrink moves the live blocks of a stripe into a new one, with the record in block index.
func (a *attempt) shrink(ctx context.Context, s objstore.Stripe, index int) (int, error) {
	blocks, err := a.gather(blockPlace{}, func(_ objstore.Vid, bl objstore.UnitBlock) bool {
		return bl.Encoded != 0 && bl.Encoded.Stripe() == s.Index
	})
	if err != nil || len(blocks) != s.Live {
		return 0, err
	}
	a.shrinks = &s
	return a.encode(ctx, blocks, index)
}

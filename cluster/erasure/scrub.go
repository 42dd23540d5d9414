package erasure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// The scrub and `sheep cluster check` both have each holder read its shards from the drive, and
// compare them with the hashes in the records. No shard crosses the network for that.

// scrubPause is the time between two scans for groups whose turn has come.
const scrubPause = 30 * time.Second

// scrubShards is the goroutine that verifies the shards of the groups that this node leads, each
// group in its turn. A survey ends the turn, so lost files and leftovers are found too.
func (svc *Service) scrubShards() {
	for since := time.Now(); svc.rt.Sleep(beat.Until(scrubPause)); {
		now := time.Now()
		var due []*group
		svc.eachCoded(func(id state.GroupID, pg *group, _ replica.State) {
			if pg != nil && svc.rt.ScrubDue(id, since, now) {
				due = append(due, pg)
			}
		})
		for _, pg := range due {
			pg.scrubShards()
			pg.mu.Lock()
			pg.shards.again = true
			pg.mu.Unlock()
		}
		since = now
	}
}

// scrubShards reads at the scrub's speed for each drive of this node. All primaries do, so every
// drive is read at about that speed.
func (pg *group) scrubShards() {
	svc := pg.svc
	s, err := pg.readStripes(svc.rt.Ctx)
	if err != nil {
		return
	}
	for _, r := range s.stripes {
		rate, now := svc.rt.ScrubSpeed(), pg.tenure.State()
		if s.sg = now.Group; !now.Serves || now.Map.Settings.ScrubSpeed <= 0 {
			return
		}
		s.verifyStripe(svc.rt.Ctx, r)
		if !svc.rt.Sleep(time.Duration(float64(r.StoredSize()) / float64(rate) * float64(time.Second))) {
			return
		}
	}
}

// verifyStripe has all holders in service verify their shards of a stripe. Their next lists show
// the result. The error says that one of them could not.
func (s *survey) verifyStripe(ctx context.Context, r *stripe.Record) (bytes int64, err error) {
	errs := make([]error, r.Code.Shards())
	var wg sync.WaitGroup
	m := s.pg.rt.Map()
	for i := range errs {
		if !m.InService(m.Current(s.holder(r, i))) {
			continue
		}
		bytes += int64(r.ShardSize())
		wg.Go(func() {
			if err := s.verify(ctx, r, i); !errors.Is(err, shard.ErrMissing) && !errors.Is(err, shard.ErrCorrupt) {
				errs[i] = err
			}
		})
	}
	wg.Wait()
	return bytes, errors.Join(errs...)
}

// check is one call of Check.
type check struct {
	pg      *group
	root    objstore.Vid // only stripes of this family; 0: all
	repairs bool
	p       *replica.CheckProgress
}

// Check is the part of a group's check that concerns its shards. Holders that are down are no
// finding, unless a stripe cannot be read without them.
func (pg *group) Check(ctx context.Context, root objstore.Vid, repair bool, p *replica.CheckProgress) error {
	c := &check{pg, root, repair, p}
	s, err := pg.readStripes(ctx)
	if err != nil {
		return err
	}
	for _, r := range c.chosen(s.stripes) {
		bytes, err := s.verifyStripe(ctx, r)
		if err != nil {
			return err
		}
		c.p.Bytes += bytes
	}
	if err := pg.takeShards(ctx); err != nil {
		return err
	}
	defer pg.releaseShards()
	if s, err = pg.survey(ctx); err != nil {
		return err
	}
	for _, node := range s.sg.Holders {
		if err := s.silent[node]; err != nil {
			return err
		}
	}
	s.stripes = c.chosen(s.stripes)
	before := s.shardsLacking()
	var why error
	if c.repairs {
		for _, r := range s.stripes { // blocks may have been overwritten, and read errors may pass
			delete(s.salvaged, r.Name)
		}
		why = (&rebuilder{survey: s, failed: map[state.NodeID]error{}}).run(ctx, time.Time{})
	}
	left := s.shardsLacking()
	repaired := max(0, before-left)
	c.p.Left, c.p.Repaired = c.p.Left+left, c.p.Repaired+repaired
	c.p.ShardsLeft, c.p.ShardsRepaired = c.p.ShardsLeft+left, c.p.ShardsRepaired+repaired
	for _, r := range s.stripes {
		c.noteStripe(s, r, why)
	}
	pg.mu.Lock()
	defer pg.mu.Unlock()
	if h := pg.shards.health; before > 0 || h.Missing+h.Unreadable+h.Lost > 0 {
		pg.shards.doubt()
	}
	return nil
}

// shardsLacking counts the good shards that holders in service lack, also those of lost stripes.
func (s *survey) shardsLacking() (n int64) {
	for _, r := range s.stripes {
		n += int64(len(s.lacking(r)))
	}
	return n
}

// chosen leaves the stripes of the family that is checked.
func (c *check) chosen(stripes []*stripe.Record) []*stripe.Record {
	return slices.DeleteFunc(stripes, func(r *stripe.Record) bool { return c.root != 0 && objstore.Key(r.Name.Key).Root() != c.root })
}

// noteStripe adds the findings of a stripe; why is what kept it from being repaired.
func (c *check) noteStripe(s *survey, r *stripe.Record, why error) {
	note := func(format string, args ...any) {
		c.p.Findings = append(c.p.Findings, fmt.Sprintf("object %v (group %d): ", objstore.Key(r.Name.Key), c.pg.id)+fmt.Sprintf(format, args...))
	}
	result := s.salvaged[r.Name]
	switch held, _ := s.count(r); {
	case s.broken(r) && result != nil && len(result.lost) > 0:
		others := "its other blocks were moved out of it"
		if !result.evacuated {
			others = fmt.Sprintf("its other blocks are still in it, without redundancy (%v)", result.problem)
		}
		note("%d blocks of stripe %v cannot be read: %s; %s", len(result.lost), r.Name, c.nameBlocks(objstore.Key(r.Name.Key), result.lost), others)
		return
	case s.broken(r) || held < r.Code.K && !s.short(r):
		note("stripe %v cannot be read: it has %d good shards on nodes in service, and needs %d", r.Name, held, r.Code.K)
		return
	}
	for _, g := range s.lacking(r) {
		what := "missing"
		if s.keeps(g.node, holder.ShardID(c.pg.id, r, g.index)) {
			what = "corrupt"
		}
		if why != nil {
			what += " and cannot be rebuilt (" + why.Error() + ")"
		}
		note("shard %d of stripe %v on node %d is %s", g.index, r.Name, g.node, what)
	}
}

// nameBlocks lists an object's blocks as ranges of bytes in their VDIs.
func (c *check) nameBlocks(key objstore.Key, blocks []candidate) string {
	var ranges []string
	for len(blocks) > 0 {
		n := 1
		for n < len(blocks) && blocks[n].blockPlace == blocks[n-1].next() {
			n++
		}
		where := "a deleted VDI or snapshot"
		if d := c.pg.rt.Map().VDI(blocks[0].vid); d != nil && d.State != state.Deleted {
			where = d.Address()
		}
		offset := int64(key.Index())*objstore.ObjectSize + int64(blocks[0].block)*objstore.BlockSize
		ranges = append(ranges, fmt.Sprintf("%d bytes at offset %d of %s", n*objstore.BlockSize, offset, where))
		blocks = blocks[n:]
	}
	return strings.Join(ranges, ", ")
}

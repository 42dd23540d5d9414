package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// A census finds out what the nodes have of a group's shards. Reading a record costs a request to a
// drive, so it goes only as far as it must:
//
//	1 summaries   The holders have the same stripes, and as many as there are records: done.
//	2 lists       The names show which objects lack shards, or have some too many (objects.go).
//	3 records     Only those objects are surveyed (survey.go).
//
// Steps 1 and 2 presume that a listed stripe has a record. That decides what is reported and where
// to look. It never decides a deletion or a replacement (E8).
type census struct {
	pg   *group
	sg   *state.Group // when it began
	code state.Coding
	data *objstore.Group

	// When it began. Stripes that got their records later are left out: see young.
	term, settled uint64
	records       int
	busy          bool // a stripe was in flight
	notices       uint64

	nodes  []state.Member // that may have shards, and are in service
	mu     sync.Mutex     // guards the maps while nodes answer
	lists  map[state.NodeID]*nodeList
	silent map[state.NodeID]error // nodes in service that gave no answer
	empty  []state.NodeID         // nodes that have no shard

	objects []object // by key
	// excess is the listed stripes that are not known to be dead, less the records. Above 0, some
	// of them are dead. Below 0, some record has no shard at all.
	excess  int
	unread  map[objstore.Key]error // objects whose records cannot be read
	surveys int
	unpaced bool
}

// nodeList is what one incarnation of a node has, in the order of holder.Compare.
type nodeList struct {
	state.Member
	shards []wire.Shard
}

// censusBytes is about how much memory the lists of a group take.
func (svc *Service) censusBytes(st replica.State) int64 {
	if st.Data == nil {
		return 0
	}
	nodes := int64(len(st.Group.Holders) + 1)
	return min(st.Data.Totals().Records*(64*nodes+128), svc.rt.MemoryBytes)
}

// beginCensus notes the state against which answers are compared. The caller has the group's turn.
func (pg *group) beginCensus() (c *census, err error) {
	pg.inspect(func(v replica.View) {
		if !v.Serves || v.Data == nil {
			return
		}
		c = &census{pg: pg, sg: v.Group, code: pg.encoding.code, data: v.Data, term: v.Term, settled: pg.shards.settled,
			records: int(v.Data.Totals().Records), busy: pg.writesStripe(), notices: pg.shards.notices,
			lists: map[state.NodeID]*nodeList{}, silent: map[state.NodeID]error{}, unread: map[objstore.Key]error{}}
		nodes := slices.Concat(v.Group.Holders, v.Group.NextHolders, pg.shards.strays)
		slices.Sort(nodes)
		for _, node := range slices.Compact(nodes) {
			if who := v.Map.Current(node); v.Map.InService(who) {
				c.nodes = append(c.nodes, who)
			}
		}
		pg.takeDying(v.Group)
	})
	if c == nil {
		return nil, replica.ErrNotPrimary
	}
	return c, nil
}

// young reports whether a stripe was not finished when the census began. Lists may lack its shards.
func (c *census) young(name stripe.Name) bool { return name.Term >= c.term && name.N > c.settled }

// ask sends KindShardList to all nodes at once, and passes their answers to use, one at a time.
func (c *census) ask(ctx context.Context, flags uint8, use func(state.Member, []byte) error) error {
	var wg sync.WaitGroup
	for _, who := range c.nodes {
		wg.Go(func() {
			meta, err := c.pg.order(ctx, c.sg, order{to: who, kind: wire.KindShardList, flags: flags})
			c.mu.Lock()
			defer c.mu.Unlock()
			if err == nil {
				err = use(who, meta)
			}
			if err != nil {
				c.silent[who.Node] = err
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// compare takes step 1. It returns no census if that is not enough.
func (pg *group) compare(ctx context.Context) (*census, Health, error) {
	c, h, disturbed, err := pg.compareOnce(ctx)
	if !disturbed {
		return c, h, err
	}
	// The summaries may include a stripe that is being written, so the encoder has to pause.
	limited, cancel := context.WithTimeout(ctx, replica.CallTimeout)
	defer cancel()
	if acquire(limited, pg.encoding.turn) != nil {
		return nil, Health{}, context.Cause(ctx)
	}
	defer func() { <-pg.encoding.turn }()
	c, h, _, err = pg.compareOnce(ctx)
	return c, h, err
}

func (pg *group) compareOnce(ctx context.Context) (_ *census, _ Health, disturbed bool, _ error) {
	c, err := pg.beginCensus()
	if err != nil || !c.comparable() {
		return nil, Health{}, false, err
	}
	sums := map[state.NodeID]shard.Summary{}
	err = c.ask(ctx, wire.FlagSummary, func(who state.Member, meta []byte) error {
		var m wire.ShardSummary
		err := m.Parse(meta)
		if err == nil {
			sums[who.Node] = shard.Summary(m)
		}
		return err
	})
	if err != nil {
		return nil, Health{}, false, err
	}
	if h, same := c.agree(sums); same {
		return c, h, false, pg.stillHas(c.data)
	}
	pg.mu.Lock()
	defer pg.mu.Unlock()
	return nil, Health{}, c.busy || pg.shards.settled != c.settled || pg.writesStripe(), nil
}

// writesStripe reports whether some stripe is in flight. mu is held.
func (pg *group) writesStripe() bool {
	return pg.encoding.attempt != nil && pg.encoding.attempt.name != stripe.Name{}
}

// comparable reports whether summaries can show all there is to know.
func (c *census) comparable() bool {
	successor := func(who state.Member) bool {
		return c.sg.HoldsShards(who.Node) && !slices.Contains(c.sg.Holders, who.Node)
	}
	damaged := false
	c.data.Objects(math.MaxUint64, func(objstore.ObjectInfo) bool { damaged = true; return false })
	return c.sg.GaveUp == 0 && !damaged && len(c.pg.shards.troubled) == 0 &&
		!slices.ContainsFunc(c.nodes, successor)
}

// agree reports whether each holder has its shard of the same stripes, which are as many as the
// records, and no other node has any. The shards of dead stripes do not count.
func (c *census) agree(sums map[state.NodeID]shard.Summary) (h Health, same bool) {
	for node, sum := range sums {
		if sum.Shards == 0 {
			c.empty = append(c.empty, node)
		}
	}
	for name, dead := range c.pg.shards.dead {
		for _, at := range dead.shards {
			if sum, ok := sums[at.node]; ok {
				sums[at.node] = sum.Minus(shard.SummaryOf(dead.id(c.pg.id, name, at), len(c.sg.Holders)))
			}
		}
	}
	held, stripes := 0, uint64(0)
	for node, sum := range sums {
		position := slices.Index(c.sg.Holders, node)
		switch {
		case position < 0 && sum == shard.Summary{}:
			continue
		case position < 0, int(sum.Shards) != c.records, sum.Corrupt > 0, !sum.AllAt(position), held > 0 && sum.Stripes != stripes:
			return h, false
		}
		held, stripes = held+1, sum.Stripes
	}
	h = Health{Group: c.pg.id, Stripes: c.records, Spare: c.code.Parity}
	if c.records > 0 {
		h.Spare = held - c.code.Data
	}
	if h.Spare < 0 {
		h.Unreadable = c.records
	}
	return h, true
}

// list takes step 2.
func (pg *group) list(ctx context.Context) (*census, error) {
	c, err := pg.beginCensus()
	if err != nil {
		return nil, err
	}
	var known []objstore.ObjectInfo
	err = c.data.Objects(0, func(o objstore.ObjectInfo) bool {
		if c.records > 0 || o.Damaged { // otherwise its tables need not be loaded
			known = append(known, o)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	err = c.ask(ctx, 0, func(who state.Member, meta []byte) error {
		shards, err := wire.ParseShards(meta)
		if err != nil {
			return err
		}
		if len(shards) == 0 {
			c.empty = append(c.empty, who.Node)
		}
		shards = slices.DeleteFunc(shards, func(s wire.Shard) bool { return c.young(nameOf(s)) })
		slices.SortFunc(shards, holder.Compare)
		c.lists[who.Node] = &nodeList{who, shards}
		return nil
	})
	if err != nil {
		return nil, err
	}
	c.correctDead()
	c.tallyNames(known)
	return c, pg.stillHas(c.data)
}

// of returns the shards of one object.
func (l *nodeList) of(key objstore.Key) []wire.Shard {
	first, _ := slices.BinarySearchFunc(l.shards, uint64(key), func(s wire.Shard, key uint64) int { return cmp.Compare(s.Key, key) })
	end := first
	for end < len(l.shards) && l.shards[end].Key == uint64(key) {
		end++
	}
	return l.shards[first:end]
}

// correctDead replaces what is believed about the shards of dead stripes with what is listed.
func (c *census) correctDead() {
	all := c.pg.shards.dead
	if len(all) == 0 {
		return
	}
	for _, dead := range all {
		dead.shards = slices.DeleteFunc(dead.shards, func(at placed) bool { return c.lists[at.node] != nil })
	}
	for node, list := range c.lists {
		for _, s := range list.shards {
			if dead := all[nameOf(s)]; dead != nil {
				dead.add(node, s)
			}
		}
	}
	maps.DeleteFunc(all, func(_ stripe.Name, dead *deadStripe) bool { return len(dead.shards) == 0 })
}

// incomplete returns one reason for which the census may have missed something, or nil.
func (c *census) incomplete() error {
	for _, err := range c.silent {
		return fmt.Errorf("list shards: %w", err)
	}
	return c.unreadRecords()
}

func (c *census) unreadRecords() error {
	for _, err := range c.unread {
		if !c.givenUp(err) {
			return err
		}
	}
	return nil
}

// givenUp reports whether an error of unread is permanent, and a forced recovery has accepted it.
func (c *census) givenUp(err error) bool {
	return c.sg.GaveUp != 0 && errors.Is(err, replica.ErrNoCopy)
}

func nameOf(s wire.Shard) stripe.Name { return stripe.Name{Key: s.Key, Term: s.Term, N: s.N} }

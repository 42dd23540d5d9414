package erasure

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/bits"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// A census keeps a few numbers for each object. They come from the names in the lists at first, and
// from the object's survey once it has had one.

// object is what a census knows about the stripes of one object.
type object struct {
	key     objstore.Key
	version uint64 // of its last change

	tally
	unclear  bool // names cannot tell its state
	surveyed bool // its records were read
	tended   bool // it was rebuilt and swept, as far as that is possible
}

// positions is a set of positions among a group's holders.
type positions uint32

func (p positions) count() int { return bits.OnesCount32(uint32(p)) }

// tally has the fields of Health for one object, and the work on it.
type tally struct {
	stripes, missing, unreadable, lost, unmovable int32
	gapBytes                                      int64 // one shard of each stripe with a gap

	lacking positions // whose holders are in service, and lack a shard
	awaited positions // whose successors are in service, and lack a shard
	pending positions // whose successors cannot become holders yet (E6)
	spare   int8

	undecided bool
	salvage   bool // a salvage can do something
	rebuild   bool // it, or a rebuild, can
	surplus   bool // there are shards on other nodes than their holders, which have them too
}

// listing is where the lists have the shards of one stripe.
type listing struct {
	name             stripe.Name
	size             uint32
	held, successors positions // with a good shard
	others           positions // whose shard another node has
	odd              bool      // a shard is corrupt, or does not fit
}

// tallyNames makes the list of objects from the store's and the nodes'.
func (c *census) tallyNames(known []objstore.ObjectInfo) {
	c.objects = make([]object, len(known))
	for i, o := range known {
		c.objects[i] = object{key: o.Key, version: o.Version.LSN, unclear: o.Damaged || c.pg.shards.troubled[o.Key]}
	}
	gone := map[objstore.Key]bool{} // objects that have shards, and do not exist
	for _, list := range c.lists {
		for _, s := range list.shards {
			key := objstore.Key(s.Key)
			_, exists := slices.BinarySearchFunc(known, key, func(o objstore.ObjectInfo, key objstore.Key) int { return cmp.Compare(o.Key, key) })
			if !exists && !gone[key] && c.pg.shards.dead[nameOf(s)] == nil {
				gone[key], c.objects = true, append(c.objects, object{key: key, unclear: true})
			}
		}
	}
	slices.SortFunc(c.objects, func(a, b object) int { return cmp.Compare(a.key, b.key) })
	c.forgetTroubles()
	holders, successors := c.listed()
	c.excess = -c.records
	var stripes []listing
	for i := range c.objects {
		o := &c.objects[i]
		o.spare, stripes = int8(c.code.Parity), c.listings(stripes[:0], o.key)
		for _, s := range stripes {
			c.addListing(o, s, holders, successors)
		}
		c.excess += len(stripes)
	}
	c.doubtGaps()
}

// doubtGaps has the records decide if stripes without one could explain all missing shards. An
// encoding that was broken off leaves such a stripe, and that is no damage. Many gaps are reported
// at once, since their surveys would have to wait.
func (c *census) doubtGaps() {
	var gapped []*object
	for i := range c.objects {
		if o := &c.objects[i]; o.missing > 0 {
			if gapped = append(gapped, o); len(gapped) > min(c.excess, surveysFree) {
				return
			}
		}
	}
	for _, o := range gapped {
		o.unclear = true
	}
}

// forgetTroubles drops what the primary remembers of objects that are gone or well again.
func (c *census) forgetTroubles() {
	g := &c.pg.shards
	maps.DeleteFunc(g.troubled, func(key objstore.Key, _ bool) bool {
		_, exists := slices.BinarySearchFunc(c.objects, key, func(o object, key objstore.Key) int { return cmp.Compare(o.key, key) })
		return !exists
	})
	maps.DeleteFunc(g.salvaged, func(name stripe.Name, _ *salvaged) bool { return !g.troubled[objstore.Key(name.Key)] })
}

// listed returns the positions whose holders gave a list, and those whose successors did.
func (c *census) listed() (holders, successors positions) {
	for at, node := range c.sg.Holders {
		if c.lists[node] != nil {
			holders |= 1 << at
		}
		if c.lists[c.sg.Successor(at)] != nil {
			successors |= 1 << at
		}
	}
	return holders, successors
}

// listings appends the listed stripes of an object that are not known to be dead.
func (c *census) listings(stripes []listing, key objstore.Key) []listing {
	width := len(c.sg.Holders)
	for node, list := range c.lists {
		for _, s := range list.of(key) {
			name := nameOf(s)
			if c.pg.shards.dead[name] != nil {
				continue
			}
			i := slices.IndexFunc(stripes, func(l listing) bool { return l.name == name })
			if i < 0 {
				i, stripes = len(stripes), append(stripes, listing{name: name, size: s.Size})
			}
			l := &stripes[i]
			if s.Corrupt || s.Size != l.size || int(s.Index) >= width {
				l.odd = true
				continue
			}
			switch at := name.Position(int(s.Index), width); node {
			case c.sg.Holders[at]:
				l.held |= 1 << at
			case c.sg.Successor(at):
				l.successors |= 1 << at
			default:
				l.others |= 1 << at
			}
		}
	}
	return stripes
}

// addListing is survey.addStripe for a stripe that is presumed to have a record.
func (c *census) addListing(o *object, s listing, holders, successors positions) {
	lacking, awaited, spare := holders&^s.held, successors&^s.successors, s.held.count()-c.code.Data
	o.stripes, o.missing, o.spare = o.stripes+1, o.missing+int32(lacking.count()), min(o.spare, int8(spare))
	o.lacking, o.awaited, o.pending = o.lacking|lacking, o.awaited|awaited, o.pending|awaited
	o.surplus = o.surplus || s.others&s.held != 0
	if lacking|awaited != 0 {
		o.rebuild, o.gapBytes = true, o.gapBytes+int64(s.size)
	}
	if spare < 0 {
		o.unreadable++
	}
	onlyWaits := lacking|successors|s.others == 0 && c.sg.GaveUp == 0 // for holders that are down
	o.unclear = o.unclear || s.odd || spare < 0 && !onlyWaits
}

// surveyUnclear takes step 3 for the objects without which the group's health is not known.
func (c *census) surveyUnclear(ctx context.Context) error {
	for i := range c.objects {
		if o := &c.objects[i]; o.unclear {
			s, err := c.survey(ctx, o)
			if err != nil {
				return err
			}
			c.note(o, s)
		}
	}
	return nil
}

// surveysFree is how many objects a census surveys before the speed limit applies.
const surveysFree = 16

// pay waits until the records of one more object may be read.
func (c *census) pay(ctx context.Context) error {
	if c.surveys++; c.surveys <= surveysFree || c.unpaced {
		return context.Cause(ctx)
	}
	return c.pg.rt.Pay(ctx, holder.SeekBytes)
}

// note takes an object's numbers from its survey.
func (c *census) note(o *object, s *survey) {
	h, t := Health{Spare: c.code.Parity}, tally{surplus: len(s.surplus()) > 0}
	for _, r := range s.stripes {
		s.addStripe(&h, r)
		t.salvage, t.rebuild = t.salvage || s.needsSalvage(r), t.rebuild || s.hasWork(r)
		gaps := s.gaps(r)
		for _, g := range gaps {
			if g.node == s.successor(r, g.index) {
				t.awaited |= 1 << r.Name.Position(g.index, r.Code.Shards())
			}
		}
		if len(gaps) > 0 {
			t.gapBytes += int64(r.ShardSize())
		}
	}
	for at, node := range c.sg.Holders {
		if slices.Contains(h.Lacking, node) {
			t.lacking |= 1 << at
		}
		if next := c.sg.Successor(at); next != state.NoNode && !s.complete(next, at) {
			t.pending |= 1 << at
		}
	}
	switch err := c.unread[o.key]; {
	case c.givenUp(err):
		h.Lost++
	case errors.Is(err, replica.ErrNoCopy):
		h.Unreadable++
	}
	t.stripes, t.missing, t.spare, t.undecided = int32(len(s.stripes)), int32(h.Missing), int8(h.Spare), h.Pending
	t.unreadable, t.lost, t.unmovable = int32(h.Unreadable), int32(h.Lost), int32(h.Unmovable)
	o.tally = t
	salvaged := slices.ContainsFunc(s.stripes, func(r *stripe.Record) bool { return s.salvaged[r.Name] != nil && s.short(r) })
	if o.unclear = c.unread[o.key] != nil || salvaged || h.Lost+h.Unreadable > 0; o.unclear {
		c.pg.shards.troubled[o.key] = true
	} else {
		delete(c.pg.shards.troubled, o.key)
	}
}

// outlook is the sum of a census.
type outlook struct {
	Health
	rebuild  bool      // a rebuild can do something
	surplus  bool      // so can a sweep
	ready    positions // whose successors lack nothing, as far as is known
	surveyed bool      // all objects are
}

func (c *census) outlook() outlook {
	_, successors := c.listed()
	v := outlook{Health: Health{Group: c.pg.id, Spare: c.code.Parity}, ready: successors, surveyed: true}
	var lacking positions
	for i := range c.objects {
		o := &c.objects[i]
		v.Stripes, v.Missing, v.Spare = v.Stripes+int(o.stripes), v.Missing+int(o.missing), min(v.Spare, int(o.spare))
		v.Unreadable, v.Lost, v.Unmovable = v.Unreadable+int(o.unreadable), v.Lost+int(o.lost), v.Unmovable+int(o.unmovable)
		v.Pending, v.rebuild, v.surplus = v.Pending || o.undecided, v.rebuild || o.rebuild, v.surplus || o.surplus
		lacking, v.ready, v.surveyed = lacking|o.lacking, v.ready&^o.pending, v.surveyed && o.surveyed
	}
	for at, node := range c.sg.Holders {
		if lacking>>at&1 != 0 {
			v.Lacking = append(v.Lacking, node)
		}
	}
	slices.Sort(v.Lacking)
	v.Pending = v.Pending || c.excess != 0 && !v.surveyed // some record may have no shard
	return v
}

// mayEndGiveUp reports whether the stripes that a forced recovery lost seem to be gone. A rebuild
// may yet meet a bad sector.
func (c *census) mayEndGiveUp(v outlook) bool {
	return c.sg.GaveUp != 0 && c.incomplete() == nil && v.Lost+v.Unreadable == 0 && !v.rebuild
}

// needsAll reports whether a change of the map is in sight, for which all records must be read.
func (c *census) needsAll(v outlook) bool {
	return (v.ready != 0 || c.mayEndGiveUp(v)) && c.unreadRecords() == nil
}

// replacement returns the change that makes holders of the successors that have every shard of
// their positions (E6), or nil. The census has all records, since the group encodes nothing while
// it has successors. The change also reports when the stripes that a forced recovery lost are gone.
func (c *census) replacement(ctx context.Context) (*state.HolderChange, error) {
	v := c.outlook()
	if !v.surveyed || !c.needsAll(v) {
		return nil, nil
	}
	var ready []state.Member
	for at := range c.sg.Holders {
		if v.ready>>at&1 != 0 {
			ready = append(ready, c.lists[c.sg.Successor(at)].Member)
		}
	}
	// A power cut could bring back a record that was freed before the census.
	ctx, cancel := context.WithTimeout(ctx, replica.CallTimeout)
	defer cancel()
	if err := c.pg.tenure.Flush(ctx); err != nil {
		return nil, err
	}
	return &state.HolderChange{Group: c.pg.id, Term: c.sg.Term, HoldersAt: c.sg.HoldersAt, To: ready, Decodable: c.mayEndGiveUp(v)}, nil
}

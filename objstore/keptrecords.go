package objstore

import "github.com/sheepdog-go/sheepdog/objstore/stripe"

// An object keeps the records that its readers used last, for as long as it keeps its tables. That
// makes small reads of encoded blocks 10 to 25 % faster (bench coded-read).
//
// Only calls that must not wait use them. A call that may wait reads the record again, so it still
// finds a rotten one.

// recordCost is what a parsed record takes in memory.
const recordCost = BlocksPerObject*2 + 384

// keptRecords are indexed by the stripe's number, modulo their length. Most objects have one stripe
// or two. The group's mutex guards them.
type keptRecords [4]*keptRecord

type keptRecord struct {
	stripe int
	cell   cell // from which it was read
	record *stripe.Record
}

// find returns the record of a run, or nil.
func (k *keptRecords) find(r *EncodedRun) *stripe.Record {
	if kept := k[r.Stripe%len(k)]; kept != nil && kept.stripe == r.Stripe && kept.cell == r.record {
		return kept.record
	}
	return nil
}

// drop forgets all records, and returns their number.
func (k *keptRecords) drop() (n int64) {
	for _, kept := range k {
		if kept != nil {
			n++
		}
	}
	clear(k[:])
	return n
}

// keepRecord keeps the record that was just read for a run.
func (g *Group) keepRecord(key Key, r *EncodedRun) {
	g.mu.Lock()
	defer g.mu.Unlock()
	o := g.objects[key]
	if g.dropped || o == nil || o.t == nil {
		return
	}
	place := &o.t.records[r.Stripe%len(o.t.records)]
	if *place == nil {
		g.s.tables.records.Add(1)
	}
	*place = &keptRecord{r.Stripe, r.record, r.Record}
}

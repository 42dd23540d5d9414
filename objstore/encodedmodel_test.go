package objstore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/stripe"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// The model's part for encoded blocks. There are no shards: a stripe is only its record.

const (
	stripeSeeds  = 1 << 20 // worlds encode blocks from this seed on
	worldStripes = 3       // of one object, so that their numbers are used again
	modelPlaces  = 400
	recordTag    = 0x5354 << 48
)

// recordSeed is the seed of a block that is a new record of an object.
func (w *world) recordSeed(key Key) uint64 {
	w.seeds++
	return recordTag | uint64(key.Index())<<32 | w.seeds
}

// modelRecord is nil for the seed of an ordinary block.
func modelRecord(seed uint64) *stripe.Record {
	if seed>>48<<48 != recordTag {
		return nil
	}
	return &stripe.Record{
		Name: stripe.Name{Key: uint64(MakeKey(1, uint32(uint16(seed>>32)))), N: seed}, Code: stripe.Code{K: 2, M: 1}, Codec: stripe.Zstd,
		Lengths: slices.Repeat([]uint16{uint16(1 + seed*977%BlockSize)}, modelPlaces), Hashes: make([]uint64, 3),
	}
}

// live counts the blocks in a stripe. o may be nil.
func (o *mObject) live(index int) (n int) {
	if o == nil {
		return 0
	}
	for _, v := range o.vids {
		for _, b := range v.blocks {
			if b.encoded != 0 && b.encoded.Stripe() == index {
				n++
			}
		}
	}
	return n
}

// stripeStep makes a stripe, frees its record, or repairs that.
func (w *world) stripeStep(gid GroupID) error {
	w.s.SetLevel(annexLevel)
	key, index := MakeKey(1, uint32(w.rng.IntN(worldKeys))), w.rng.IntN(worldStripes)
	o := w.h[gid].top().objects[key]
	e := Entry{Kind: KindFree, Key: key, Vid: RecordVid, First: uint16(index), Count: 1}
	switch live, choice := o.live(index), w.rng.IntN(3); {
	case live > 0 && choice == 0:
		return w.writeRecord(gid, e, o.vids[RecordVid].blocks[index].seed)
	case live > 0:
		e.Number = Number{max(1, w.h[gid].top().last.Term), w.h[gid].top().last.LSN + 1}
		if err := w.s.Group(gid).Stage(&e); !errors.Is(err, ErrStripeInUse) {
			return fmt.Errorf("freeing a record in use: %w: %v", errModel, err)
		}
		return nil
	case choice == 0:
		return w.stageNext(gid, e, nil)
	}
	seed := w.recordSeed(key)
	if err := w.writeRecord(gid, e, seed); err != nil {
		return err
	}
	for place := 0; place < modelPlaces/2 && w.rng.IntN(8) > 0; place += 40 {
		if err := w.encodeRun(gid, key, MakePointer(index, place, modelRecord(seed))); err != nil {
			return err
		}
		if w.rng.IntN(3) == 0 {
			if err := w.entry(gid); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *world) writeRecord(gid GroupID, e Entry, seed uint64) error {
	e.Kind, e.Data = KindWrite, pattern(seed)
	e.SumData()
	return w.stageNext(gid, e, []uint64{seed})
}

// encodeRun encodes some present blocks, which may be in another stripe.
func (w *world) encodeRun(gid GroupID, key Key, p Pointer) error {
	vid := 1 + Vid(w.rng.IntN(w.mood.vids))
	v := w.h[gid].top().objects[key].vids[vid]
	if len(v.blocks) == 0 {
		return nil
	}
	first := slices.Sorted(maps.Keys(v.blocks))[w.rng.IntN(len(v.blocks))]
	e := Entry{Kind: KindEncoded, Key: key, Vid: vid, Gen: v.gen, First: uint16(first), Encoded: p}
	var seeds []uint64
	for b := first; v.blocks[b].state == Present && b < first+40; b++ {
		seeds = append(seeds, v.blocks[b].seed)
		e.CRCs = append(e.CRCs, Checksum(pattern(v.blocks[b].seed)))
		e.Count++
	}
	if e.Count == 0 {
		return nil
	}
	return w.stageNext(gid, e, seeds)
}

func (w *world) stageNext(gid GroupID, e Entry, seeds []uint64) error {
	top := w.h[gid].top()
	e.Number = Number{max(1, top.last.Term), top.last.LSN + 1}
	w.note("group %d %v %v %v vid %x blocks %d+%d, %v", gid, e.Number, e.Kind, e.Key, e.Vid, e.First, e.Count, e.Encoded)
	w.h[gid] = append(w.h[gid], top.apply(&e, seeds))
	w.entries++
	err := w.s.Group(gid).Stage(&e)
	w.undo(gid, err)
	return err
}

// copyStripe may give an object that is being copied a stripe, with some of its blocks.
func (w *world) copyStripe(c *Copy, key Key, o *mObject) error {
	if !w.stripes || w.rng.IntN(3) == 0 {
		return nil
	}
	w.s.SetLevel(annexLevel)
	index, seed := w.rng.IntN(worldStripes), w.recordSeed(key)
	for _, vid := range slices.Sorted(maps.Keys(o.vids)) {
		for b, m := range o.vids[vid].blocks {
			if m.state == Present && m.seed%3 != 0 {
				m.encoded = MakePointer(index, int(vid)*24+b, modelRecord(seed))
				o.vids[vid].blocks[b] = m
			}
		}
	}
	o.vids[RecordVid] = mVersion{blocks: map[int]mBlock{index: {state: Present, seed: seed}}}
	return c.Put(RecordVid, index, []uint32{Checksum(pattern(seed))}, pattern(seed))
}

// readEncoded is Read with the model in the place of the shards.
func (w *world) readEncoded(gid GroupID, key Key, chain []VidGen, first int, dst []byte) error {
	runs, err := w.s.Group(gid).ReadAround(key, chain, first, len(dst)/BlockSize, dst, nil, false)
	if err != nil {
		return err
	}
	return w.h[gid].top().objects[key].fillRuns(runs, first, dst)
}

func (o *mObject) fillRuns(runs []EncodedRun, first int, dst []byte) error {
	for _, r := range runs {
		for i, crc := range r.CRCs {
			m := o.vids[r.Vid].blocks[r.First+i]
			if r.Record.Name.N != o.vids[RecordVid].blocks[r.Stripe].seed || m.encoded != MakePointer(r.Stripe, r.Place+i, r.Record) || crc != Checksum(pattern(m.seed)) {
				return fmt.Errorf("vid %d block %d is in %v, not in %+v: %w", r.Vid, r.First+i, m.encoded, r, errModel)
			}
			copy(dst[(r.First+i-first)*BlockSize:], pattern(m.seed))
		}
	}
	return nil
}

// sameStripes compares the survey with the model, and reads every encoded block.
func sameStripes(g *Group, key Key, o *mObject) error {
	records := o.vids[RecordVid].blocks
	if len(records) == 0 {
		return nil
	}
	s, err := g.Survey(key)
	if err != nil || len(s.Stripes) != len(records) {
		return fmt.Errorf("survey has %d stripes, want %d: %w", len(s.Stripes), len(records), err)
	}
	for _, st := range s.Stripes {
		if st.Record.Name.N != records[st.Index].seed || st.Live != o.live(st.Index) {
			return fmt.Errorf("stripe %d is %v with %d blocks", st.Index, st.Record.Name, st.Live)
		}
	}
	for vid, v := range o.vids {
		for b, m := range v.blocks {
			if m.encoded == 0 {
				continue
			}
			buf := make([]byte, BlockSize)
			if err := g.ReadSlotOf(key, vid, b, buf); !errors.Is(err, ErrEncoded) {
				return fmt.Errorf("vid %d block %d is encoded, and reads with %w", vid, b, err)
			}
			runs, err := g.ReadAround(key, []VidGen{{vid, v.gen}}, b, 1, buf, nil, false)
			if err = errors.Join(err, o.fillRuns(runs, b, buf)); err != nil || !bytes.Equal(buf, pattern(m.seed)) {
				return fmt.Errorf("vid %d block %d: wrong bytes or %w", vid, b, err)
			}
		}
	}
	return nil
}

func failWorld(t *testing.T, w *world, seed uint64, err error) {
	for _, l := range w.trace[max(0, len(w.trace)-40):] {
		t.Log(l)
	}
	t.Errorf("seed %d: %v", seed, err)
}

// TestModelCutsWithStripes is TestModelCuts with encoded blocks (rules 29 and 30).
func TestModelCutsWithStripes(t *testing.T) {
	tier.Slow(t)
	var encoded atomic.Int64
	eachOf(*modelSeeds/2, func(i int) {
		if t.Failed() {
			return
		}
		seed := stripeSeeds + *modelFrom + uint64(i)
		r := rand.New(rand.NewPCG(seed, 3))
		w, err := runWorld(seed, *modelSteps, 1+r.IntN(60), 1+r.IntN(60), 0)
		if err != nil {
			failWorld(t, w, seed, err)
		}
		for _, o := range w.h[0].top().objects {
			encoded.Add(int64(o.live(0)))
		}
	})
	if encoded.Load() == 0 {
		t.Error("no run ended with encoded blocks")
	}
}

// TestModelEveryCutWithStripes is TestModelEveryCut with encoded blocks.
func TestModelEveryCutWithStripes(t *testing.T) {
	tier.Slow(t)
	var cuts atomic.Int64
	eachOf(*modelEvery, func(i int) {
		seed := stripeSeeds + 1000 + uint64(i)
		for k, hit := 1, true; hit && !t.Failed(); k++ {
			w, err := runWorld(seed, 40, k, 10)
			if err != nil {
				failWorld(t, w, seed, fmt.Errorf("cut %d: %w", k, err))
			}
			hit = w.early
			cuts.Add(1)
		}
	})
	t.Logf("%d cut points", cuts.Load())
}

package objstore

import (
	"errors"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/stripe"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// recordOf returns the record of an encoded block's stripe.
func (r *stripeRig) recordOf(block int, nowait bool) (*stripe.Record, error) {
	runs, err := r.g.ReadAround(stripeKey, stripeChain, block, 1, make([]byte, BlockSize), nil, nowait)
	if err != nil {
		return nil, err
	}
	return runs[0].Record, nil
}

func TestAKeptRecordNeedsNoDrive(t *testing.T) {
	drive := simfs.New(1)
	r := newStripeRig(t, simConfig(drive))
	const stripes = len(keptRecords{}) + 1 // the last one shares its place with the first
	for i := range stripes {
		r.write(5, i, fill(1, 1))
		r.encode(i, 5, i, fill(1, 1))
	}
	r.restart()
	drive.SetUncached(true)
	for i := range stripes {
		if _, err := r.recordOf(i, true); !errors.Is(err, ErrWouldBlock) {
			t.Fatalf("stripe %d before its first read: %v", i, err)
		}
		_, err := r.recordOf(i, false)
		r.must(err)
		if kept, err := r.recordOf(i, true); err != nil || kept.Name.N != uint64(i) {
			t.Fatalf("stripe %d after its first read: %v, %v", i, kept, err)
		}
	}
	if n := r.s.tables.records.Load(); n != int64(stripes-1) {
		t.Errorf("%d records count against the memory budget", n)
	}
	r.must(r.s.DropGroup(1))
	r.must(r.s.Checkpoint())
	if n := r.s.tables.bytes(); n != 0 {
		t.Errorf("%d bytes count against the memory budget after the group has gone", n)
	}
}

func TestAKeptRecordEndsWithItsStripe(t *testing.T) {
	r := simStripeRig(t)
	for n := range uint64(3) {
		r.write(5, 0, fill(1, 1))
		if n > 0 {
			stage(t, r.g, freeRecord(0))
		}
		r.encode(0, 5, 0, fill(1, 1))
		for range 2 {
			if got, err := r.recordOf(0, true); err != nil || got.Name.N != n {
				t.Fatalf("stripe %d has the record %v: %v", n, got, err)
			}
		}
	}
}

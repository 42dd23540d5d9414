package erasure_test

import (
	"errors"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A repair that succeeded would have the read tried again without end. The test makes the error up,
// because a store refuses the entries that would cause it.
func TestAPointerWithoutARecordIsNotRetried(t *testing.T) {
	encRun(t, 3, encTwoOne, func(t *testing.T, r *encRig) {
		r.fill(0, 100)
		r.compact()
		v := r.Map().Working("d")
		for _, vid := range []objstore.Vid{v.Vid, objstore.RecordVid} {
			bad := &objstore.BlockError{Group: objstore.GroupID(r.group().ID), Key: objstore.MakeKey(v.Root, 0), Vid: vid, Block: 5, Err: objstore.ErrNoRecord}
			if err := r.primary().Node().Engine().Runtime().Tenure(r.group().ID).Repair(bad); !errors.Is(err, replica.ErrNoCopy) {
				t.Errorf("%v is worth another try", bad)
			}
		}
	})
}

package lead

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestOnlyOldTemporarySnapshotsArePurged(t *testing.T) {
	d := newDirectory(t)
	take := func(tag string) {
		d.must(state.Command{CloseVDI: &state.CloseVDI{Name: "a", Tag: tag}})
		d.freeze("a")
	}
	old, young := state.NewTemporaryTag(), state.NewTemporaryTag()
	take("temporary-copy-of-mine")
	take(old)
	reader := d.must(state.Command{OpenRead: &state.OpenRead{Name: "a", Snap: old, Client: "export", Holder: state.Member{Node: state.NoNode}}})
	d.now = d.now.Add(temporaryAgeMax + time.Second)
	take(young)
	for _, purge := range temporariesDue(d.m, temporaries(d.m), d.now) {
		d.must(*purge.cmd)
	}
	if left := d.m.Snapshots("a"); len(left) != 2 || left[0].Tag != "temporary-copy-of-mine" || left[1].Tag != young {
		t.Errorf("the snapshots are %+v", left)
	}
	if d.m.VDI(reader.Vid).Dead() {
		t.Error("the command has lost the snapshot that it reads")
	}
}

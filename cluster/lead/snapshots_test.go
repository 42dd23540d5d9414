package lead

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// If two nodes exchange groups during a snapshot, each of their reports has an outdated term.
func TestR22AFormerPrimaryTakesNoReportBack(t *testing.T) {
	d := newDirectory(t)
	d.must(state.Command{CloseVDI: &state.CloseVDI{Name: "a", Tag: "now"}})
	v, g := d.m.Working("a"), d.m.Groups[0]
	l := &Leader{closings: map[uint64]*closing{}} // the reports also come before its first step
	for _, term := range []uint64{g.Term, g.Term - 1} {
		l.Closed(&wire.ClosedReport{Vid: v.Vid, Closing: v.Closing, Groups: []wire.ClosedGroup{{Group: uint32(g.ID), Term: term}}})
	}
	if due := l.snapshotsDue(d.m); len(due) != 1 || due[0].cmd.FreezeVDI == nil {
		t.Errorf("the snapshot is not completed: %v", due)
	}
}

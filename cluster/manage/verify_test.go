package manage

import (
	"context"
	"testing"
)

// recordedCheck reports a fixed list of events.
type recordedCheck struct {
	Reports
	events []CheckEvent
}

func (r recordedCheck) CheckScope(_ context.Context, _ bool, _ *CheckRequest, event func(CheckEvent)) error {
	for _, e := range r.events {
		event(e)
	}
	return nil
}

func TestProgressCountsAGroupOfASecondPassOnce(t *testing.T) {
	var last Step
	m := &Manager{Observer: Observer{Progress: func(s Step) { last = s }}, Reports: recordedCheck{events: []CheckEvent{
		{Groups: 1, Total: 3, Checked: []uint32{0}},
		{End: true},
		{Groups: 2, Total: 2, Checked: []uint32{1, 2}},
		{End: true},
	}}}
	if v, err := m.Verify(t.Context(), VerifyRequest{}); err != nil || !v.OK || last.Done != 3 || last.Total != 3 {
		t.Errorf("%+v, %v; the last step is %+v", v, err, last)
	}
}

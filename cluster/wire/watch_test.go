package wire

import (
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestWatchWithoutMarksIsAsReleased(t *testing.T) {
	m := Watch{Cluster: "c", History: state.History{Index: 7}}
	if got := string(m.Append(nil)); got != "\x07\x00\x00\x00\x00\x00\x00\x00c" {
		t.Errorf("the request is %q", got)
	}
}

func FuzzWatchRequest(f *testing.F) {
	f.Add((&Watch{Cluster: "c", History: state.History{Index: 7, Marks: []state.Mark{{}, {After: 3, Number: 9}}}}).Append(nil))
	f.Add(make([]byte, 8))
	f.Fuzz(func(t *testing.T, b []byte) {
		var m, again Watch
		if m.Parse(b) != nil {
			return
		}
		err := again.Parse(m.Append(nil))
		if err != nil || again.Cluster != m.Cluster || again.History.Index != m.History.Index || !slices.Equal(again.History.Marks, m.History.Marks) {
			t.Errorf("%+v becomes %+v (%v)", m, again, err)
		}
	})
}

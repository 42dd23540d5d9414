package replica

import (
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A group's term rises while a snapshot waits for its flush, so it is flushed again. The leader
// needs the newer term, whichever flush ends last.
func TestR22ReportHasTheNewestTerm(t *testing.T) {
	var got []state.GroupTerm
	e := &Engine{cfg: Config{ReportClosed: func(r ClosedReport) { got = r.Groups }}}
	g := newGroup(e, 3)
	j := &closeJob{e: e, begun: map[*group]uint64{g: 11}, done: map[*group]uint64{}, pending: 2}
	j.settled(g, 11, true)
	j.settled(g, 9, true)
	j.report()
	if want := []state.GroupTerm{{Group: 3, Term: 11}}; !slices.Equal(got, want) {
		t.Errorf("reported %v, want %v", got, want)
	}
}

package health

import (
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// One of two zones has two of three votes. The leader has no reason to move them to the other zone,
// so waiting is no remedy.
func TestVotesStayWhereMovingGainsNothing(t *testing.T) {
	for _, voters := range [][]state.NodeID{{0, 1, 2}, {0, 1, 3}, {1, 2, 3}} {
		c := newModel(t, 4, 8)
		for i, n := range c.Map.Nodes {
			n.Zone = []string{"a", "b"}[i%2]
		}
		c.Voters = voters
		after := trial{Facts: c.Facts}
		after.assignVotes()
		if got := slices.Sorted(slices.Values(after.Voters)); !slices.Equal(got, voters) {
			t.Errorf("the votes of %v move to %v", voters, got)
		}
	}
}

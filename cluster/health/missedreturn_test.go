package health

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// One group has missed the return of node 2. Its primary, node 1, must not restart, because another
// group has missed that node's return.
func TestAdviceRestartsNoNodeWhoseReturnWasMissed(t *testing.T) {
	tr := &trial{newModel(t, 5, 8).Facts}
	m := tr.editMap()
	m.Raised = 10
	for i, pair := range [][2]state.NodeID{{0, 1}, {1, 2}} {
		g := *m.Groups[i]
		g.Primary, g.NoCopy = m.Current(pair[0]), g.Term
		g.InSync = []state.Member{g.Primary, {Node: pair[1], Inc: m.Nodes[pair[1]].Inc + 1}}
		m.Groups[i] = &g
	}
	for id := range state.NodeID(4) {
		o := Assess(tr.Facts).StopObstacles(id)
		why := strings.Join(o.Reasons, "; ")
		advised := strings.Contains(why, "`systemctl restart sheep` on node "+m.NodeName(0))
		if concerned := id < 3; advised != concerned || concerned && (o.Permit(true) || !o.Temporary) {
			t.Errorf("node %d: %+v", id, o)
		}
	}
}

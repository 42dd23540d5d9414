package health

import (
	"fmt"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestOneCableIsOneFinding(t *testing.T) {
	m := &state.Map{}
	var dead []DeadPath
	end := func(id state.NodeID) Endpoint { return Endpoint{id, fmt.Sprint("10.1.0.", id)} }
	for id := range state.NodeID(7) {
		m.Nodes = append(m.Nodes, &state.Node{ID: id, Addr: fmt.Sprint("n", id), Up: true})
		if id != 3 {
			dead = append(dead, DeadPath{[2]Endpoint{end(id), end(3)}, "no answer"}, DeadPath{[2]Endpoint{end(3), end(id)}, "no answer"})
		}
	}
	const want = "n3 has no working path between 10.1.0.3 and 10.1.0.0, 10.1.0.1, 10.1.0.2, 10.1.0.4, 2 more (no answer); the nodes use another network"
	f := Facts{Map: m, Peers: []Peer{{Report: &Report{DeadPaths: dead}}}}
	if notes := f.pathFindings(); len(notes) != 1 || notes[0].Subject != OfNode(3) || notes[0].Text != want {
		t.Errorf("%+v", notes)
	}
}

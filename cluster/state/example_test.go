package state_test

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Apply is a pure function: it returns a new cluster map, and leaves the old one as it was.
func Example() {
	node := []state.Member{{Node: 0, Inc: 1}}
	create := state.Command{CreateVDI: &state.CreateVDI{Name: "web", Size: 1 << 30}}
	m := state.New()
	for _, cmd := range []state.Command{
		{Register: &state.Register{UUID: "a", Addr: "192.0.2.1:7000", VNodes: 64, Inc: 1, Boot: "1"}},
		{InService: &state.InService{Members: node, Leased: node}},
		{Format: &state.Format{Cluster: "example", Copies: 1, PGs: 4}},
	} {
		m, _ = m.Apply(m.Index+1, &cmd)
	}

	next, _ := m.Apply(m.Index+1, &create)
	fmt.Println(len(m.VDIs), len(next.VDIs))

	v := next.Working("web")
	group := next.Group(next.GroupFor(v, 0))
	fmt.Println("object 0 is served by", next.Node(group.Primary.Node).Addr)

	_, result := next.Apply(next.Index+1, &create)
	fmt.Println(errors.Is(result.Err(), fs.ErrExist))
	// Output:
	// 0 1
	// object 0 is served by 192.0.2.1:7000
	// true
}

package admin

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// deletedOf is nil where nothing waits.
func deletedOf(m *state.Map, nodes []Node) *Deleted {
	d := Deleted{Waiting: m.Freeing(), Read: readStill(m)}
	if d.Waiting == 0 && d.Read == nil {
		return nil
	}
	for i := range nodes {
		if self := nodes[i].Self; self != nil {
			d.Bytes += self.Deleted
		}
	}
	return &d
}

func readStill(m *state.Map) (list []ReadStill) {
	for _, v := range m.VDIs {
		if v.Held {
			list = append(list, ReadStill{Name: v.Address(), Vid: fmt.Sprintf("%06x", v.Vid), Readers: OwnersOf(m.ReadersOf(v.Vid))})
		}
	}
	return list
}

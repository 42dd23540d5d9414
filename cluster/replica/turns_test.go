package replica

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestFewestCopiesGoFirst(t *testing.T) {
	m := state.New()
	var all []state.Member
	for i, uuid := range []string{"a", "b", "c"} {
		m, _ = m.Apply(m.Index+1, &state.Command{Register: &state.Register{UUID: uuid, Inc: 1, VNodes: 64}})
		all = append(all, state.Member{Node: state.NodeID(i), Inc: 1})
	}
	m, _ = m.Apply(m.Index+1, &state.Command{Format: &state.Format{Cluster: "c", Copies: 3, PGs: 4, Level: state.NewestLevel}})
	m, _ = m.Apply(m.Index+1, &state.Command{InService: &state.InService{Members: all, Leased: all}})
	for i, copies := range []int{3, 2, 1, 2} {
		m.Groups[i].InSync = all[:copies]
	}
	agreed := func() *state.Map { return m }

	synctest.Test(t, func(t *testing.T) {
		var queue turns
		for range copiersMax {
			queue.take(t.Context(), 0, agreed)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if queue.take(ended, 2, agreed) == nil {
			t.Fatal("more than copiersMax copy")
		}
		var order []state.GroupID
		for id := range state.GroupID(4) {
			go func() {
				queue.take(t.Context(), id, agreed)
				order = append(order, id)
				queue.release(m)
			}()
			synctest.Wait()
		}
		queue.release(m)
		synctest.Wait()
		if want := []state.GroupID{2, 1, 3, 0}; !slices.Equal(order, want) {
			t.Errorf("the order was %v, want %v", order, want)
		}
	})
}

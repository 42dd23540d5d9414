package replica_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A node gets a group back while its drive is still deleting the old copy. If the resync waited for
// that under the group's mutex, virtual time would stand still, and the test would not end.
func TestR29ResyncDoesNotWaitForTheRemovalOfAnOldCopy(t *testing.T) {
	withOne(t, world.Options{Nodes: 4}, func(t *testing.T, r *one) {
		r.giveFile()
		m, removed := r.others[0], make(chan struct{})
		var removing atomic.Bool
		m.Disturb(func(op, name string) error {
			if op == "remove" && strings.Contains(name, "/obj/") {
				removing.Store(true)
				<-removed
			}
			return nil
		})
		node := manage.NodeRequest{Node: m.Host + world.Port}
		if _, err := m.Admin().DrainNode(r.Ctx, node); err != nil {
			t.Fatal(err)
		}
		r.Until(time.Minute, "the node deletes a copy", removing.Load)
		if _, err := m.Admin().CancelDrain(r.Ctx, node); err != nil {
			t.Fatal(err)
		}
		r.Pass(2 * time.Second)
		r.write(0, 2)
		close(removed)
		r.Whole()
	})
}

package replica_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A node returns, is resynced, and gets an idle group back. All copies are equal then, so its
// takeover must not resync the members, which makes requests wait for their drives.
func TestR19HandOverAfterAResyncCopiesNothing(t *testing.T) {
	for name, leave := range map[string]func(r *one){
		"unanswered write": func(r *one) {
			r.loseEntriesOf(r.primary)
			r.writing(1, 2)
			r.Pass(50 * time.Millisecond)
			r.primary.Kill()
			r.when(nil)
			r.write(2, 3)
		},
		"deleted VDI": func(r *one) {
			if err := r.disk.Close(); err != nil {
				r.T.Fatal(err)
			}
			r.primary.Kill()
			r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d"}})
			data := r.others[0].Node().Stores()[0].Group(objstore.GroupID(r.id))
			r.Until(time.Minute, "the object is deleted", func() bool {
				n := 0
				data.Objects(0, func(objstore.ObjectInfo) bool { n++; return true })
				return n == 0
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOne(t, world.Options{Nodes: 4}, func(t *testing.T, r *one) {
				leave(r)
				var resyncs atomic.Int32
				host := r.primary.Host
				r.when(func(m *world.Message) world.Fate {
					if m.Kind == wire.KindSyncEnd && !m.Answer && m.Group == uint32(r.id) && m.From == host {
						resyncs.Add(1)
					}
					return world.Arrives
				})
				r.start(r.primary)
				r.settled()
				r.Pass(time.Second)
				if r.primary.Host != host {
					t.Fatal("the node has not got the group back")
				}
				if n := resyncs.Load(); n > 0 {
					t.Errorf("it has resynced %d members that were equal to it", n)
				}
			})
		})
	}
}

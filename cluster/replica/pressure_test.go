package replica_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A secondary asks its primary to hold writes back, and then the link between them falls silent.
func TestR8SilentMemberDoesNotHoldWritesBack(t *testing.T) {
	const flagWait = 1
	withOne(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one) {
		busy, primary := r.others[0].Host, r.primary.Host
		r.when(func(m *world.Message) world.Fate {
			if m.From == busy && m.Kind == wire.KindAcks {
				m.Flags |= flagWait
			}
			return world.Arrives
		})
		r.write(0, 2)
		r.when(func(m *world.Message) world.Fate {
			if m.From == busy && m.To == primary {
				return world.Lost
			}
			return world.Arrives
		})
		done := r.writing(0, 3)
		if answered(done, time.Second) {
			t.Error("the write was not held back")
		}
		if !answered(done, 2*time.Second) {
			t.Error("the write still waits for the silent member")
		}
	})
}

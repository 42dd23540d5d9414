package replica_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Releases before 0.7 have recorded no flush, so their copies look like those of a group that no
// guest has flushed. An upgrade restarts every primary.
func TestR40GuardsWhatWasWrittenBeforeTheUpgrade(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		flushed := func(m *world.Machine) objstore.Number {
			return m.Node().Stores()[0].Group(objstore.GroupID(r.id)).Flushed()
		}
		r.write(0, 1)
		r.Pass(10 * time.Second)
		if n := flushed(r.primary); !n.IsZero() {
			t.Fatalf("entry %v is flushed already, so this tests nothing", n)
		}
		written := r.last(r.primary)
		r.primary.Kill()
		r.Pass(20 * time.Second)
		for _, m := range r.others {
			if n := flushed(m); n.LSN < written.LSN {
				t.Errorf("%s knows of a flush up to %v, and has entries up to %v", m.Host, n, written)
			}
		}
	})
}

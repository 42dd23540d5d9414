package world

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// TestCopiesWithLostTables: a replica has lost its objects' tables, and their disk is deleted.
// Until the replica is repaired it keeps what the others have deleted, and that is no fault.
func TestCopiesWithLostTables(t *testing.T) {
	// tables are read again each time
	cold := func(_ *Machine, o *daemon.Options) { o.Node.Store.TableCacheBytes = 1 }
	Run(t, Options{Groups: 1, Setup: cold}, func(t *testing.T, w *World) {
		w.Propose(&state.Command{Set: &state.Set{Key: "scrub-speed", Value: "1"}})
		w.Create("alpha", 16<<20)
		d := w.Program("guest").Disk("alpha")
		_, err := d.WriteAt(make([]byte, 16<<20), 0)
		if err := errors.Join(err, d.Close()); err != nil {
			t.Fatal(err)
		}
		m := w.Machine(0)
		if m.Node().Self() == w.Map().Groups[0].Primary {
			m = w.Machine(1)
		}
		st := m.Node().Stores()[0]
		if err := st.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		for name := range m.FS().Files() {
			for place := range int64(2) { // of the first table
				if strings.Contains(name, "/obj/") {
					m.FS().Flip(name, (1+3*place)*objstore.BlockSize*8+3)
				}
			}
		}
		w.Net.Latency(func(string, string) time.Duration { return 50 * time.Millisecond })
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha"}})
		lost := func() bool { return st.Metrics().ObjectsDamaged > 0 }
		look := func() {
			t.Helper()
			if err := w.CheckCopies(true); err != nil {
				t.Fatal(err)
			}
		}
		w.Until(time.Minute, "the loss is noticed", func() bool { look(); return lost() })
		w.Propose(&state.Command{Set: &state.Set{Key: "scrub-speed", Value: "10M"}}) // it requests the repairs
		w.Until(time.Minute, "the objects are repaired", func() bool { look(); return !lost() })
	})
}

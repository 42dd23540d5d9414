package world

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
)

var _ wire.Replaceable = (*objstore.Store)(nil) // otherwise batches fall back to Commit unnoticed

// A write to the journal of one of two drives never returns. It holds a connection's reader, or the
// writer of a busy drive. The guest continues. The node serves from its other drive, and can stop.
func TestWriteToAJournalHangs(t *testing.T) {
	for name, syncTime := range map[string]time.Duration{"idle": 0, "busy": 300 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			// The drive is given up before a resync can begin. That would wait for the journal with
			// a group's mutex held, and virtual time stands still while anybody waits for a mutex.
			limited := func(_ *Machine, o *daemon.Options) { o.Node.Store.HangTimeout = time.Second }
			Run(t, Options{Groups: 16, Disks: 2, Setup: limited}, func(t *testing.T, w *World) {
				m, bad := w.Machine(1), w.Machine(1).Dirs()[1]
				drive := func() node.DiskInfo {
					list := m.Node().Disks()
					return list[slices.IndexFunc(list, func(d node.DiskInfo) bool { return d.Dir == bad })]
				}
				w.Create("alpha", 64<<20)
				d, want := w.Program("guest").Disk("alpha"), make([]byte, 64<<20)

				var hangs atomic.Bool
				gate := make(chan struct{})
				release := sync.OnceFunc(func() { close(gate) })
				defer release()
				m.Disturb(func(op, name string) error {
					switch {
					case !strings.HasPrefix(name, bad+"/journal/"):
					case op == "sync":
						time.Sleep(syncTime)
					case op == "write" && hangs.Load():
						<-gate
					}
					return nil
				})
				if err := everywhere(d, 0); err != nil || drive().Store.Busy() != (syncTime > 0) {
					t.Fatalf("write: %v; the drive is busy: %v", err, drive().Store.Busy())
				}
				hangs.Store(true)
				for object := range int64(16) { // no flush, whose round would write the journal
					want[object<<22] = 1
					if _, err := d.WriteAt([]byte{1}, object<<22); err != nil {
						t.Fatal(err)
					}
				}
				w.Until(10*time.Second, "the drive is given up", func() bool { return drive().State == node.DiskFailed })
				d.Exercise(want, 4, 1)
				w.Until(time.Minute, "the other drive has everything", w.WholeNow)
				d.Holds(want, 0, "while the write hangs")

				var stopped atomic.Bool
				go func() { m.Stop(); stopped.Store(true) }()
				w.Until(time.Minute, "the node has stopped", stopped.Load)
			})
		})
	}
}

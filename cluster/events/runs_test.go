package events

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

func TestCrashesAreCountedAcrossRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := simfs.New(1)
		for i, run := range []struct {
			after   time.Duration
			crashes int
			stops   bool
		}{{0, 0, true}, {time.Minute, 0, false}, {time.Minute, 1, false}, {30 * time.Minute, 2, true}, {time.Minute, 2, true}, {40 * time.Minute, 1, true}} {
			time.Sleep(run.after)
			l := Open(fsys, "/events", "a:1", slog.New(slog.DiscardHandler))
			l.Persist()
			l.BeginRun()
			if shown, _ := l.Read(Filter{Routine: true}); l.Crashes(time.Hour) != run.crashes || len(shown) > 0 {
				t.Errorf("run %d knows of %d crashes, and shows %v", i, l.Crashes(time.Hour), shown)
			}
			if run.stops {
				l.EndRun()
			}
			l.Close()
		}
	})
}

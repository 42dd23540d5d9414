package world

import (
	"testing"
	"time"
)

// A node that hangs still accepts connections. A program that follows the cluster map there, and
// whose map therefore still shows it in service, must not wait for it twice.
func TestProgramLeavesAHungSourceOfTheMap(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d := w.Program("guest").Disk("alpha")
		if err := everywhere(d, 1); err != nil {
			t.Fatal(err)
		}
		first := w.Machine(0)
		first.Pause()
		defer first.Resume()
		began := w.Now()
		if err := everywhere(d, 2); err != nil || w.Now()-began > 5*time.Second {
			t.Errorf("the writes took %v: %v", w.Now()-began, err)
		}
		t.Logf("paused for %v", w.Now()-began)
	})
}

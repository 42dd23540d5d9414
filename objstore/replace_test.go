package objstore

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A write in place that hangs keeps its goroutine. Its successor starts when the disk ends, and the
// write counts for nothing when it returns.
func TestHungWriterOfTheJournalIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, _, s := simStore(t, func(c *Config) { c.HangTimeout, c.Detached = time.Second, true })
		defer s.Close()
		successors, goesOn, release := make(chan struct{}, 2), make(chan bool, 1), make(chan struct{})
		write := func() {
			stage(t, s.Group(1), Entry{Kind: KindWrite, Key: coldKey, Vid: 5, Gen: 100, Data: fill(1, 1)})
			go func() { goesOn <- s.CommitOrReplace(func() { successors <- struct{}{} }) }()
		}
		if write(); !<-goesOn || s.journal.pendingBytes() != 0 {
			t.Fatal("a healthy disk did not write")
		}
		written := s.journal.written.Load()
		sim.Before(func(op, _ string) error {
			if op == "write" {
				<-release
			}
			return nil
		})
		write()
		time.Sleep(2 * time.Second)
		if len(successors) != 1 || len(goesOn) != 0 || !errors.Is(s.Err(), errHang) {
			t.Errorf("%d successors, the writer has returned: %v, the disk says %v", len(successors), len(goesOn) > 0, s.Err())
		}
		close(release)
		if <-goesOn || s.journal.written.Load() != written {
			t.Error("the writer went on beside its successor, or its late write counts")
		}
	})
}

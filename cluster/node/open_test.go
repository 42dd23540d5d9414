package node

import (
	"testing"
	"testing/synctest"
)

// After an upgrade, a node holds the mutex while it tries to report the classes of its drives. If
// the quorum is lost just then, a rescue must still get the node's report.
func TestOpenStoresWaitForNoProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stores{opMu: make(opMutex, 1)}
		s.list.Store(new([]*disk))
		s.opMu.Lock()
		defer s.opMu.Unlock()
		opened := false
		go func() { opened = s.open("cluster") == nil }()
		if synctest.Wait(); !opened {
			t.Error("the rescue waits for the mutex")
		}
	})
}

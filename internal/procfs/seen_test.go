package procfs

import (
	"fmt"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const nodes, nodeFiles = 40, 100

// manyNodes is a machine with more nodes than recentMax. search returns the holder of a socket
// with a node's address, and the number of files at which it has looked.
func manyNodes(t *testing.T) (proc string, search func(inode, node int, closed func() bool) (pid, looked int)) {
	proc = t.TempDir()
	for pid := 1; pid <= nodes; pid++ {
		addProcess(t, proc, pid, "/usr/bin/sheep", nodeFiles)
	}
	r, known := new(recent), newSeen()
	return proc, func(inode, node int, closed func() bool) (int, int) {
		s := &socketSearch{proc: proc, link: fmt.Sprintf("socket:[%d]", inode), addr: netip.AddrFrom4([4]byte{127, 0, 0, byte(node)}),
			closed: closed, recent: r, seen: known}
		return s.holder(), s.looked
	}
}

func TestSearchesAmongManyNodesShareTheirWork(t *testing.T) {
	proc, search := manyNodes(t)
	var wg sync.WaitGroup
	var sum atomic.Int64
	search(1, 1, nil) // the oldest process comes last
	for node := 1; node <= nodes; node++ {
		wg.Go(func() {
			pid, looked := search(node, node, nil)
			if sum.Add(int64(looked)); pid != node {
				t.Errorf("the listener of node %d: process %d", node, pid)
			}
		})
	}
	if wg.Wait(); sum.Load() > 2*nodes {
		t.Errorf("the listeners were found after %d files", sum.Load())
	}
	for node := 1; node <= nodes; node++ {
		os.Symlink(fmt.Sprintf("socket:[%d]", 1000+node), fmt.Sprint(proc, "/", node, "/fd/200"))
		if pid, looked := search(1000+node, node, nil); pid != node || looked > nodeFiles+3 {
			t.Errorf("a new connection of node %d: process %d, after %d files", node, pid, looked)
		}
	}
}

func TestOutdatedHintsNameNoWrongProcess(t *testing.T) {
	proc, search := manyNodes(t)
	search(1, 1, nil)
	place := fmt.Sprint(proc, "/1/fd/", nodeFiles)
	os.Rename(place, proc+"/7/fd/200")
	os.Symlink("socket:[999]", place)
	if pid, _ := search(1, 1, nil); pid != 7 {
		t.Errorf("a socket that has moved to process 7: %d", pid)
	}
	os.RemoveAll(proc + "/7")
	if pid, _ := search(1, 1, nil); pid != 0 {
		t.Errorf("a socket whose process has ended: %d", pid)
	}
}

func TestSearchEndsWhenItsSocketIsClosed(t *testing.T) {
	_, search := manyNodes(t)
	asked := 0
	if pid, looked := search(999, 1, func() bool { asked++; return asked > 1 }); pid != 0 || looked > 2*firstFiles {
		t.Errorf("process %d, after %d files", pid, looked)
	}
	if pid, _ := search(1, 1, func() bool { return false }); pid != 1 {
		t.Errorf("an open socket: process %d", pid)
	}
}

func TestEndlessSearchHoldsUpNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, search := manyNodes(t)
		end := make(chan bool)
		defer close(end)
		go search(999, 1, func() bool { return <-end })
		synctest.Wait()
		began := time.Now()
		if pid, _ := search(2, 2, nil); pid != 2 || time.Since(began) != turnWaitMax {
			t.Errorf("process %d, after %v", pid, time.Since(began))
		}
	})
}

package simfs

import (
	"errors"
	"io"
	"sync"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// readQueue runs each read in a goroutine. Before sees it as "read", and each Submit as "submit".
type readQueue struct {
	fs          *FS
	dir         string
	reads       []func() (int, error) // by slot
	done        chan vfs.Completion
	interrupted chan struct{}
	running     sync.WaitGroup
}

var _ vfs.ReadQueuer = (*FS)(nil)

// NewReadQueue implements vfs.ReadQueuer.
func (f *FS) NewReadQueue(dir string, depth int) (vfs.ReadQueue, error) {
	return &readQueue{fs: f, dir: dir, reads: make([]func() (int, error), depth),
		done: make(chan vfs.Completion, depth), interrupted: make(chan struct{})}, nil
}

func (q *readQueue) SeesCache() bool { return !q.fs.blind.Load() }

func (q *readQueue) Uncached(vfs.File, int64, int64) bool {
	return q.SeesCache() && q.fs.uncached.Load()
}

// HideCache makes read queues unable to tell what is cached, as on Linux before 6.5.
func (f *FS) HideCache() { f.blind.Store(true) }

func (q *readQueue) Prepare(slot int, f vfs.File, p []byte, off int64) bool {
	q.reads[slot] = func() (int, error) { return f.ReadDirect(p, off) }
	return true
}

func (q *readQueue) Submit(slots []int) int {
	if q.fs.before("submit", q.dir) != nil {
		return 0
	}
	q.fs.mu.Unlock()
	for _, slot := range slots {
		q.running.Go(func() {
			n, err := q.reads[slot]()
			if err != nil && err != io.EOF { // at the end of a file the kernel returns a short count
				n = -1
			}
			q.done <- vfs.Completion{Slot: slot, Bytes: n}
		})
	}
	return len(slots)
}

func (q *readQueue) Wait(done []vfs.Completion) ([]vfs.Completion, error) {
	select {
	case c := <-q.done:
		return append(done, c), nil
	case <-q.interrupted:
		return done, errors.New("interrupted")
	}
}

func (q *readQueue) Interrupt() { close(q.interrupted) }
func (q *readQueue) Close()     { q.running.Wait() }

package vfs

import (
	"bytes"
	"path/filepath"
	"sync"
	"testing"
)

// Each write comes from a goroutine of its own, and only the queue orders it before the slot's next
// use. The race detector checks that order.
func TestWriteSlotIsHandedOn(t *testing.T) {
	dir := t.TempDir()
	q, err := OS{}.NewWriteQueue(dir, 1)
	if err != nil {
		t.Skip(err)
	}
	closeQueue := sync.OnceFunc(q.Close)
	defer closeQueue()
	f, err := OS{}.Create(filepath.Join(dir, "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for i := range byte(8) {
		want, got := bytes.Repeat([]byte{i + 1}, 4096), make([]byte, 4096)
		go func() {
			if q.Submit([]int{0}, f, want, 0) == 0 {
				closeQueue() // makes Collect fail
			}
		}()
		if done, err := q.Collect(nil, true); err != nil || done[0].Bytes != len(want) {
			t.Fatalf("write %d: %v, %v", i, done, err)
		}
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) || !bytes.HasPrefix(q.Buffer(0), want) {
			t.Fatalf("write %d has other bytes: %v", i, err)
		}
	}
}

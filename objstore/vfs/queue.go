package vfs

// ReadQueuer is an FS that can keep many reads in flight without a thread for each.
type ReadQueuer interface {
	// NewReadQueue makes a queue with the slots 0 to depth-1, for files below dir. It fails if the
	// kernel or that file system has no such queue.
	NewReadQueue(dir string, depth int) (ReadQueue, error)
}

// ReadQueue reads from the drive and bypasses the page cache. One goroutine calls Wait, and any
// goroutine may call the other methods. The caller orders the uses of a slot, by a lock that it
// takes between Prepare and Submit, and again after Wait.
type ReadQueue interface {
	// SeesCache says whether Uncached works. If not, it always reports false.
	SeesCache() bool
	// Uncached reports that no byte of a range is in the page cache. It does not use the drive.
	Uncached(f File, off, n int64) bool
	// Prepare describes the next read of an idle slot, with p and off aligned as for ReadDirect. It
	// returns false if the file cannot be read this way.
	Prepare(slot int, f File, p []byte, off int64) bool
	// Submit starts the reads of the first n slots. The others were refused. It may block.
	Submit(slots []int) (n int)
	// Wait appends one or more finished reads to done. It fails after Interrupt.
	Wait(done []Completion) ([]Completion, error)
	Interrupt()
	// Close waits for the reads in flight.
	Close()
}

// Completion is the outcome of a queued read or write.
type Completion struct {
	Slot  int
	Bytes int // after an error, the negative errno
}

// WriteQueuer is an FS that can write past the page cache without waiting for the drive.
type WriteQueuer interface {
	// NewWriteQueue makes a queue with the slots 0 to depth-1, for files below dir. It fails if the
	// kernel or that file system has no such queue.
	NewWriteQueue(dir string, depth int) (WriteQueue, error)
}

const (
	// WriteSlotBytes is the size of a slot's buffer in a WriteQueue.
	WriteSlotBytes = 128 << 10
	// WriteQueueRoom is the free space that a file system needs for a WriteQueue to accept a write.
	// The queue reports a lack of space only when the write is collected.
	WriteQueueRoom = 64 << 20
)

// WriteQueue writes to the drive and bypasses the page cache. A write that was submitted is carried
// out even if the process is killed. Until it is collected, a read may return the old bytes and a
// sync may leave it out. Collect is for one goroutine at a time. Submit's copy to a slot happens
// before the Collect that returns the slot.
type WriteQueue interface {
	// Submit copies p to idle slots, WriteSlotBytes to each, and starts the writes of the first n.
	// The others were refused. The length of p and off are multiples of 4096. The range must lie
	// within the file, or else the call waits for the drive.
	Submit(slots []int, f File, p []byte, off int64) (n int)
	// Collect appends the finished writes to done. With wait, it waits until there is one.
	Collect(done []Completion, wait bool) ([]Completion, error)
	// Buffer has the bytes that were last submitted in a slot, at its beginning.
	Buffer(slot int) []byte
	// Close waits for the writes in flight.
	Close()
}

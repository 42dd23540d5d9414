package vfs

// ReadQueuer is an FS that can keep many reads in flight without a thread for each.
type ReadQueuer interface {
	// NewReadQueue makes a queue with the slots 0 to depth-1, for files below dir. It fails if the
	// kernel or that file system has no such queue.
	NewReadQueue(dir string, depth int) (ReadQueue, error)
}

// ReadQueue reads from the drive and bypasses the page cache. One goroutine calls Submit and Close,
// another calls Wait, and any goroutine may call the other methods.
type ReadQueue interface {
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

// Completion is the outcome of a queued read.
type Completion struct {
	Slot  int
	Bytes int // negative after an error
}

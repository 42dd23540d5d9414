package sdnotify

import (
	"fmt"
	"syscall"
	"time"
)

const (
	// extendEvery is how often a start is checked for progress.
	extendEvery = 10 * time.Second
	// extension is systemd's default limit for a whole start.
	extension = 90 * time.Second
)

// Starting asks systemd for more time as long as this process reads from its drives, until done is
// called. A start that hangs still meets the unit's limit.
func Starting() (done func()) { return extendWhile(blocksRead, Send) }

func extendWhile(progress func() int64, send func(string)) (done func()) {
	ended, last := make(chan struct{}), progress()
	go func() {
		for {
			select {
			case <-ended:
				return
			case <-time.After(extendEvery):
			}
			if now := progress(); now != last {
				last = now
				send(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", extension.Microseconds()))
			}
		}
	}()
	return func() { close(ended) }
}

func blocksRead() int64 {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return int64(usage.Inblock)
}

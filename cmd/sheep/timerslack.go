package main

import (
	"os"
	"strconv"
	"time"
)

// timerSlack is how late the kernel may end a thread's sleep. Linux's default is 50 µs.
//
// Each call to the disk wakes Go's monitor thread, which then naps 20 µs at a time while the
// process is busy. Longer naps take an eighth off the cost of a flushed write. A node's own timers
// lose little: an idle Go program waits in whole milliseconds anyway.
const timerSlack = 500 * time.Microsecond

// relaxTimers gives timerSlack to all threads of this process; later threads inherit it. Only root
// may set another thread's slack. Without it a node just takes more processor time.
func relaxTimers() error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	slack := strconv.AppendInt(nil, timerSlack.Nanoseconds(), 10)
	for _, t := range threads {
		if err := os.WriteFile("/proc/"+t.Name()+"/timerslack_ns", slack, 0); err != nil {
			return err
		}
	}
	return nil
}

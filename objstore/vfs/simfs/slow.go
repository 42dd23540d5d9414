package simfs

import (
	"strings"
	"sync"
	"time"
)

// SlowDrive models a drive that needs the same time for every request, as a hard drive does under
// random writes. Its Call is a function for FS.Before.
//
// Writes take no time, since they go to memory. A sync takes one request, and one more for each
// write to an object's file since the last sync. Syncs are served in the order of their arrival.
type SlowDrive struct {
	PerRequest time.Duration

	mu       sync.Mutex
	unsynced int
	idleAt   time.Time
	longest  time.Duration
}

// Call waits as long as the drive needs for an operation.
func (d *SlowDrive) Call(op, name string) error {
	var wait time.Duration
	d.mu.Lock()
	switch {
	case op == "write" && strings.Contains(name, "/obj/"):
		d.unsynced++
	case op == "sync" || op == "syncfs":
		now := time.Now()
		wait = max(0, d.idleAt.Sub(now)) + time.Duration(1+d.unsynced)*d.PerRequest
		d.unsynced, d.idleAt, d.longest = 0, now.Add(wait), max(d.longest, wait)
	}
	d.mu.Unlock()
	time.Sleep(wait)
	return nil
}

// LongestSync is the longest time that a sync took, including its wait for others.
func (d *SlowDrive) LongestSync() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.longest
}

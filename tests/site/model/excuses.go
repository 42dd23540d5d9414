package model

import (
	"sync"
	"time"
)

// Excuses are the times in which requests may wait. Each has a subject, such as a host that hangs
// or a cluster without a quorum. The zero value has none.
type Excuses struct {
	mu       sync.Mutex
	subjects map[string]excuse
}

type excuse struct {
	open  int
	ended time.Time
}

// Begin excuses the requests that depend on a subject, until End has been called as often.
func (e *Excuses) Begin(subject string) { e.change(subject, 1, time.Time{}) }

// End ends one Begin.
func (e *Excuses) End(now time.Time, subject string) { e.change(subject, -1, now) }

func (e *Excuses) change(subject string, by int, ended time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.subjects == nil {
		e.subjects = map[string]excuse{}
	}
	e.subjects[subject] = excuse{e.subjects[subject].open + by, ended}
}

// Waited returns how long a request that depends on these subjects has waited since its last
// excuse.
func (e *Excuses) Waited(now, issued time.Time, subjects ...string) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	waited := now.Sub(issued)
	for _, subject := range subjects {
		if x := e.subjects[subject]; x.open > 0 {
			return 0
		} else if x.ended.After(issued) {
			waited = min(waited, now.Sub(x.ended))
		}
	}
	return waited
}

package connlimit

import (
	"container/list"
	"io"
	"sync/atomic"
	"time"
)

// smallBytes is what an account that holds nothing always gets, so that none starves.
const smallBytes = 128 << 10

// Account is what one user or address holds.
type Account struct {
	t     *Table
	name  string
	bytes atomic.Int64

	waiting atomic.Int64 // the part of bytes that BeginWait has admitted

	// Table.mu guards these.
	entries list.List // of *Entry, oldest first
	scanned time.Time // when none of them was idle
}

// idleEntry returns a connection that may be closed, or nil. Table.mu is held.
func (a *Account) idleEntry() *Entry {
	if a == nil || !scanDue(a.entries.Len(), a.scanned) {
		return nil
	}
	now := int64(time.Since(a.t.began))
	for at := a.entries.Front(); at != nil; at = at.Next() {
		e := at.Value.(*Entry)
		if idleAt := e.idleAt.Load(); idleAt != 0 && idleAt <= now {
			return e
		}
	}
	a.scanned = time.Now()
	return nil
}

// Fits reports whether the account may hold n bytes more.
func (a *Account) Fits(n int) bool {
	if a == nil {
		return true
	}
	held := a.bytes.Load()
	return held+int64(n) <= a.t.freeBytes.Load() || held == 0 && n <= smallBytes
}

// Take charges n bytes of a request if they fit. The error is a *Refusal. Callers that race may
// take a little too much.
func (a *Account) Take(n int) error { return a.TakeLeaving(n, 0) }

// TakeLeaving is Take for a request that has to leave room for spare bytes more.
func (a *Account) TakeLeaving(n, spare int) error {
	if !a.Fits(n + spare) {
		r := refuse(LimitMemory, "the requests of %s need more than its share of the %d MiB that this node's --memory allows for requests",
			a.name, a.t.limits.RequestBytes>>20)
		a.t.note(r)
		return r
	}
	a.Add(n)
	return nil
}

// Add charges n bytes, whether they fit or not. A negative n gives bytes back.
func (a *Account) Add(n int) {
	if a != nil && n != 0 {
		a.bytes.Add(int64(n))
		a.t.freeBytes.Add(-int64(n))
	}
}

// waitingPart of the free memory is what the waiting requests of an account may hold. With one
// account, that is a fifth of the memory, and leaves three tenths to its other requests.
const waitingPart = 4

// BeginWait reports whether n bytes that the account holds may stay for an unlimited time. If so,
// EndWait must follow.
func (a *Account) BeginWait(n int) bool {
	if a == nil {
		return true
	}
	if a.waiting.Load()+int64(n) > a.t.freeBytes.Load()/waitingPart {
		return false
	}
	a.waiting.Add(int64(n))
	return true
}

// EndWait undoes BeginWait.
func (a *Account) EndWait(n int) {
	if a != nil {
		a.waiting.Add(-int64(n))
	}
}

// Reader charges an account for all that is read through it, until Release.
type Reader struct {
	From    io.Reader
	Account *Account
	taken   atomic.Int64
}

// Read fails with a *Refusal when the account has no room.
func (r *Reader) Read(p []byte) (int, error) {
	n, err := r.From.Read(p)
	if n == 0 {
		return 0, err
	}
	if refused := r.Account.Take(n); refused != nil {
		return 0, refused
	}
	r.taken.Add(int64(n))
	return n, err
}

// Release gives back what was read so far.
func (r *Reader) Release() { r.Account.Add(-int(r.taken.Swap(0))) }

package connlimit

import (
	"container/list"
	"log/slog"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// scanPause is the time between two scans of many connections, which a flood would otherwise
	// cause with each of its connections. Up to scanFree connections are always scanned.
	scanPause = 100 * time.Millisecond
	scanFree  = 256
	// warnPause is the time between two warnings about one limit.
	warnPause = 10 * time.Second
	// refusalLife is how long a refusal shows in the status.
	refusalLife = 5 * time.Minute
)

// Table counts the connections to a node. It is safe for concurrent use.
type Table struct {
	limits    Limits
	log       *slog.Logger
	began     time.Time
	freeBytes atomic.Int64 // of Limits.RequestBytes

	mu         sync.Mutex          // guards what follows, and the entries and accounts
	entries    map[net.Conn]*Entry // by the connection as it was accepted
	handshakes list.List           // of *Entry, oldest first
	sources    map[string]*Account // of the connections in their handshake
	users      map[string]*Account // of the others
	pruned     time.Time
	survivors  int // entries after the last pruning
	refused    map[Limit]uint64
	warned     map[Limit]time.Time
	last       *Refusal // of a known user
	lastAt     time.Time
}

// New returns an empty table. It logs a warning when a limit is reached.
func New(limits Limits, log *slog.Logger) *Table {
	t := &Table{limits: limits, log: log, began: time.Now(), entries: map[net.Conn]*Entry{},
		sources: map[string]*Account{}, users: map[string]*Account{}, warned: map[Limit]time.Time{},
		refused: map[Limit]uint64{LimitUser: 0, LimitNode: 0, LimitHandshakes: 0, LimitMemory: 0}}
	t.freeBytes.Store(limits.RequestBytes)
	return t
}

// Max is the most connections that the table allows; 0 for a nil table.
func (t *Table) Max() int {
	if t == nil {
		return 0
	}
	return t.limits.Clients + t.limits.Handshakes
}

// Find returns the entry of a connection, or of the one beneath it. It is nil if the connection was
// closed for a limit, or is another node's.
func (t *Table) Find(nc net.Conn) *Entry {
	if t == nil {
		return nil
	}
	for {
		wrapper, ok := nc.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		nc = wrapper.NetConn()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.entries[nc]
}

// clients is the number of admitted connections. mu is held.
func (t *Table) clients() int { return len(t.entries) - t.handshakes.Len() }

// enter counts e in the account of that name in accounts. mu is held.
func (t *Table) enter(e *Entry, accounts map[string]*Account, name string) {
	a := accounts[name]
	if a == nil {
		a = &Account{t: t, name: name}
		accounts[name] = a
	}
	e.account, e.inAccount = a, a.entries.PushBack(e)
	t.entries[e.conn] = e
}

// remove takes e out of the table. mu is held.
func (t *Table) remove(e *Entry) {
	accounts, a := t.users, e.account
	if e.inHandshakes != nil {
		accounts = t.sources
		t.handshakes.Remove(e.inHandshakes)
	}
	if a.entries.Remove(e.inAccount); a.entries.Len() == 0 {
		delete(accounts, a.name)
	}
	e.inHandshakes, e.inAccount = nil, nil
	delete(t.entries, e.conn)
}

// prune removes the connections that were closed. mu is held.
func (t *Table) prune() {
	for _, e := range t.entries {
		if e.closed() {
			t.remove(e)
		}
	}
	t.pruned, t.survivors = time.Now(), len(t.entries)
}

// scanDue reports whether n connections, which were last scanned at that time, may be again.
func scanDue(n int, last time.Time) bool { return n <= scanFree || time.Since(last) >= scanPause }

// largest returns the account with the most connections; nil if there is none.
func largest(accounts map[string]*Account) (most *Account) {
	for _, a := range accounts {
		if most == nil || a.entries.Len() > most.entries.Len() {
			most = a
		}
	}
	return most
}

// note counts a refusal, and logs some. mu is not held.
func (t *Table) note(r *Refusal) {
	t.mu.Lock()
	t.refused[r.Limit]++
	if r.Limit == LimitUser || r.Limit == LimitNode {
		t.last, t.lastAt = r, time.Now()
	}
	quiet := time.Since(t.warned[r.Limit]) < warnPause
	if !quiet {
		t.warned[r.Limit] = time.Now()
	}
	t.mu.Unlock()
	if !quiet {
		t.log.Warn("a client has reached a limit", "limit", r.Limit, "why", r.text,
			"next", "stop that client if it leaks connections; otherwise raise the limit")
	}
}

// Refusing returns the reason why a user was last refused a connection; "" if that was longer ago
// than refusalLife.
func (t *Table) Refusing() string {
	if t == nil {
		return ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.lastAt) > refusalLife {
		return ""
	}
	return t.last.text
}

// Stats is a table's present load.
type Stats struct {
	Limits
	Open        map[Protocol]int // admitted connections
	InHandshake int
	LargestUser int   // the connections of the account that has the most
	BytesHeld   int64 // of RequestBytes
	Refused     map[Limit]uint64
}

// Stats counts the open connections.
func (t *Table) Stats() Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.prune()
	s := Stats{Limits: t.limits, Open: map[Protocol]int{HTTP: 0, Frames: 0, NBD: 0, NVMe: 0, Sheepdog: 0},
		InHandshake: t.handshakes.Len(), BytesHeld: t.limits.RequestBytes - t.freeBytes.Load(), Refused: maps.Clone(t.refused)}
	for _, e := range t.entries {
		if e.inHandshakes == nil {
			s.Open[e.protocol]++
		}
	}
	if a := largest(t.users); a != nil {
		s.LargestUser = a.entries.Len()
	}
	return s
}

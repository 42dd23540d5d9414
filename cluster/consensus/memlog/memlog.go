// Package memlog keeps raft's log and snapshots in memory, on a drive that a test can fill, hang,
// damage and copy. Only tests import it.
package memlog

import (
	"encoding/binary"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

var be = binary.BigEndian

// Memory is a medium.Medium in memory.
type Memory struct {
	Store       *raft.InmemStore
	*SharedMaps // nil: this node makes all maps itself

	mu     sync.Mutex // guards what follows, and changes of Store
	snaps  []memorySnapshot
	tx     uint64          // counts transactions, as bbolt does
	absent bool            // there is no log, or only a partial one
	ended  <-chan struct{} // as given to Kill

	full atomic.Bool
	slow atomic.Pointer[func() time.Duration]
	dead atomic.Bool                   // the process that uses it was killed
	hung atomic.Pointer[chan struct{}] // closed when the log answers again; nil: it does
}

// New makes an empty one.
func New() *Memory {
	return &Memory{Store: raft.NewInmemStore()}
}

// Memory is about how many bytes the log takes.
func (m *Memory) Memory() (n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	first, _ := m.Store.FirstIndex()
	last, _ := m.Store.LastIndex()
	for i := first; i <= last && i > 0; i++ {
		var l raft.Log
		if m.Store.GetLog(i, &l) == nil {
			n += 160 + int64(len(l.Data))
		}
	}
	return n
}

// SetFull has all writes find no room, or find it again.
func (m *Memory) SetFull(full bool) { m.full.Store(full) }

// Kill ends the process that uses it: what that still writes goes nowhere. The next process gets
// what is returned, with all that was written before.
//
// Such a write returns only when ended is closed. Until then the process may still reach its other
// drives, and must not act on an entry that no log has.
func (m *Memory) Kill(ended <-chan struct{}) *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ended = ended
	m.dead.Store(true)
	next := New()
	next.Store, next.SharedMaps, next.snaps, next.tx, next.absent = m.Store, m.SharedMaps, slices.Clone(m.snaps), m.tx, m.absent
	next.SetFull(m.full.Load())
	return next
}

// Hang has writes to the log hang, as on a disk that does not answer, until release is called. That
// has to be before the process ends.
func (m *Memory) Hang() (release func()) {
	gate := make(chan struct{})
	m.hung.Store(&gate)
	return func() {
		m.hung.Store(nil)
		close(gate)
	}
}

// Slow makes each transaction take the time that a function returns; nil ends that.
func (m *Memory) Slow(takes func() time.Duration) { m.slow.Store(&takes) }

// takes says whether a write has an effect. An error is what the disk says to it.
func (m *Memory) takes() (bool, error) {
	switch {
	case m.dead.Load():
		return false, nil
	case m.full.Load():
		return false, &fs.PathError{Op: "write", Path: "memory", Err: syscall.ENOSPC}
	}
	return true, nil
}

func (m *Memory) Load() (c medium.Content, tx uint64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.absent {
		return c, 0, &fs.PathError{Op: "open", Path: "memory", Err: fs.ErrNotExist}
	}
	first, _ := m.Store.FirstIndex()
	last, _ := m.Store.LastIndex()
	for i := first; i <= last && i > 0; i++ {
		if e := new(raft.Log); m.Store.GetLog(i, e) == nil {
			if e.Index != i {
				return c, 0, medium.Damaged("entry %d is stored as entry %d", e.Index, i)
			}
			c.Entries = append(c.Entries, e)
		}
	}
	c.Values = map[string][]byte{}
	for _, k := range append([]string{medium.SealKey}, medium.VoteKeys...) {
		if n, _ := m.Store.GetUint64([]byte(k)); n != 0 {
			c.Values[k] = be.AppendUint64(nil, n)
		} else if v, err := m.Store.Get([]byte(k)); err == nil {
			c.Values[k] = v
		}
	}
	return c, m.tx, nil
}

// write runs f unless the process is dead or the drive is full.
func (m *Memory) write(f func()) error {
	m.mu.Lock()
	ok, err := m.takes()
	if ok {
		f()
	}
	ended := m.ended
	m.mu.Unlock()
	if ended != nil {
		<-ended
	}
	return err
}

// rename is write for a change that needs no room.
func (m *Memory) rename(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.dead.Load() {
		f()
	}
}

func (m *Memory) Open(partial bool) error {
	m.rename(func() { m.absent = partial })
	return nil
}

func (m *Memory) Complete() error { return m.Open(false) }

func (m *Memory) Discard() error { return m.Open(true) }

func (m *Memory) Commit(ch medium.Change, result medium.Content) error {
	if gate := m.hung.Load(); gate != nil && len(ch.Put) > 0 {
		<-*gate
	}
	if takes := m.slow.Load(); takes != nil && *takes != nil {
		time.Sleep((*takes)())
	}
	if m.SharedMaps != nil {
		m.SharedMaps.share(ch.Put)
	}
	return m.write(func() { m.apply(ch, result) })
}

func (m *Memory) apply(ch medium.Change, result medium.Content) {
	if n := len(ch.Drop); n > 0 {
		m.Store.DeleteRange(ch.Drop[0].Index, ch.Drop[n-1].Index)
	}
	m.Store.StoreLogs(ch.Put)
	if ch.Key != "" {
		m.set(ch.Key, ch.Value)
	}
	m.tx++
	m.set(medium.SealKey, result.Seal(m.tx))
}

// set stores raft's numbers as numbers too, for code that hands m.Store to raft itself.
func (m *Memory) set(key string, value []byte) {
	m.Store.Set([]byte(key), value)
	if key == medium.TermKey || key == medium.VoteTermKey {
		m.Store.SetUint64([]byte(key), be.Uint64(value))
	}
}

func (m *Memory) Rewrite(c medium.Content) error {
	return m.write(func() {
		m.Store = raft.NewInmemStore()
		for k, v := range c.Values {
			m.set(k, v)
		}
		m.apply(medium.Change{Put: c.Entries}, c)
	})
}

func (m *Memory) SetAside() (where string, err error) {
	m.rename(m.lose)
	return "", nil
}

func (m *Memory) lose() {
	m.Store, m.snaps, m.tx, m.absent = raft.NewInmemStore(), nil, 0, true
}

func (m *Memory) Close() {}

package consensus

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// medium is where raft's log and snapshots lie: a directory, or a simulation's Memory.
type medium interface {
	shelf
	// load reads the log, and the number of its newest transaction. It changes nothing and verifies
	// no checksum. Its error wraps fs.ErrNotExist if there is no log.
	load() (c content, tx uint64, err error)
	// open prepares for writing, and creates the log if there is none. A partial log is one that is
	// being fetched: until complete is called, the next process finds no log.
	open(partial bool) error
	complete() error
	// commit makes a change durable in one transaction, with the seal of what results.
	commit(ch change, result content) error
	// rewrite sets the log aside and writes it again.
	rewrite(c content) error
	// discard makes the next process find no log. This one can still commit.
	discard() error
	// setAside moves the log and all snapshots out of the way, and says where they are now.
	setAside() (where string, err error)
	close()
}

// change is one transaction.
type change struct {
	drop  []*raft.Log
	put   []*raft.Log
	key   string // "": no value changes
	value []byte
}

// store is raft's log and stable store. It keeps all of the log in memory, which snapshots bound.
// So raft never reads what the drive may have corrupted since the start, and a damaged file can be
// written again.
type store struct {
	medium  medium
	writing mutex // held across a transaction
	now     atomic.Pointer[content]
	closed  sync.Once
	// discarded says that the medium is no longer meant to hold the log. writing guards it.
	discarded bool
}

func newStore(m medium, c content) *store {
	s := &store{medium: m, writing: newMutex()}
	s.now.Store(&c)
	return s
}

// lock takes s.writing, and returns the function that releases it.
func (s *store) lock() (unlock func()) {
	s.writing <- struct{}{}
	return s.writing.unlock
}

// commit needs s.writing.
func (s *store) commit(ch change, next content) error {
	err := s.medium.commit(ch, next)
	if err == nil {
		s.now.Store(&next)
	}
	return err
}

// find returns the position of the first entry at index or beyond.
func (c content) find(index uint64) (at int, found bool) {
	return slices.BinarySearchFunc(c.entries, index, func(e *raft.Log, index uint64) int {
		return cmp.Compare(e.Index, index)
	})
}

func (s *store) FirstIndex() (uint64, error) {
	if list := s.now.Load().entries; len(list) > 0 {
		return list[0].Index, nil
	}
	return 0, nil
}

func (s *store) LastIndex() (uint64, error) {
	if list := s.now.Load().entries; len(list) > 0 {
		return list[len(list)-1].Index, nil
	}
	return 0, nil
}

func (s *store) GetLog(index uint64, e *raft.Log) error {
	c := s.now.Load()
	at, found := c.find(index)
	if !found {
		return raft.ErrLogNotFound
	}
	*e = *c.entries[at]
	return nil
}

func (s *store) StoreLog(e *raft.Log) error { return s.StoreLogs([]*raft.Log{e}) }

func (s *store) StoreLogs(list []*raft.Log) error {
	defer s.lock()()
	next := *s.now.Load()
	var ch change
	for _, e := range list {
		own := *withChecksum(e) // a copy: the leader's entry is part of a much larger future
		ch.put = append(ch.put, &own)
		switch at, found := next.find(e.Index); {
		case at == len(next.entries): // readers never look beyond their own slice's end
			next.entries = append(next.entries, &own)
		case found:
			next.entries = slices.Concat(next.entries[:at], []*raft.Log{&own}, next.entries[at+1:])
		default:
			next.entries = slices.Concat(next.entries[:at], []*raft.Log{&own}, next.entries[at:])
		}
	}
	return s.commit(ch, next)
}

func (s *store) DeleteRange(lo, hi uint64) error {
	defer s.lock()()
	next := *s.now.Load()
	from, _ := next.find(lo)
	to, found := next.find(hi)
	if found {
		to++
	}
	if from >= to {
		return nil
	}
	ch := change{drop: next.entries[from:to]}
	next.entries = slices.Concat(next.entries[:from], next.entries[to:])
	return s.commit(ch, next)
}

func (s *store) Set(key, value []byte) error {
	defer s.lock()()
	next := *s.now.Load()
	next.values = maps.Clone(next.values)
	next.values[string(key)] = slices.Clone(value)
	return s.commit(change{key: string(key), value: next.values[string(key)]}, next)
}

func (s *store) Get(key []byte) ([]byte, error) {
	v, ok := s.now.Load().values[string(key)]
	if !ok {
		return nil, errors.New(notFound)
	}
	return v, nil
}

func (s *store) SetUint64(key []byte, v uint64) error { return s.Set(key, be.AppendUint64(nil, v)) }

func (s *store) GetUint64(key []byte) (uint64, error) { return s.now.Load().number(string(key)), nil }

// reseal commits a transaction that changes only the seal.
func (s *store) reseal() error {
	defer s.lock()()
	return s.commit(change{}, *s.now.Load())
}

func (s *store) close() {
	s.closed.Do(func() {
		defer s.lock()()
		s.medium.close()
	})
}

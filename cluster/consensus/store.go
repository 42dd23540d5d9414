package consensus

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// store is raft's log and stable store. It keeps all of the log in memory, which snapshots bound.
// So raft never reads what the drive may have corrupted since the start, and a damaged file can be
// written again.
type store struct {
	medium  medium.Medium
	writing mutex // held across a transaction
	now     atomic.Pointer[medium.Content]
	closed  sync.Once
	// discarded says that the medium is no longer meant to hold the log. writing guards it.
	discarded bool
}

func newStore(m medium.Medium, c medium.Content) *store {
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
func (s *store) commit(ch medium.Change, next medium.Content) error {
	err := s.medium.Commit(ch, next)
	if err == nil {
		s.now.Store(&next)
	}
	return err
}

func (s *store) FirstIndex() (uint64, error) {
	if list := s.now.Load().Entries; len(list) > 0 {
		return list[0].Index, nil
	}
	return 0, nil
}

func (s *store) LastIndex() (uint64, error) {
	if list := s.now.Load().Entries; len(list) > 0 {
		return list[len(list)-1].Index, nil
	}
	return 0, nil
}

func (s *store) GetLog(index uint64, e *raft.Log) error {
	c := s.now.Load()
	at, found := c.Find(index)
	if !found {
		return raft.ErrLogNotFound
	}
	*e = *c.Entries[at]
	return nil
}

func (s *store) StoreLog(e *raft.Log) error { return s.StoreLogs([]*raft.Log{e}) }

func (s *store) StoreLogs(list []*raft.Log) error {
	defer s.lock()()
	next := *s.now.Load()
	var ch medium.Change
	for _, e := range list {
		own := *medium.WithChecksum(e) // a copy: the leader's entry is part of a much larger future
		ch.Put = append(ch.Put, &own)
		switch at, found := next.Find(e.Index); {
		case at == len(next.Entries): // readers never look beyond their own slice's end
			next.Entries = append(next.Entries, &own)
		case found:
			next.Entries = slices.Concat(next.Entries[:at], []*raft.Log{&own}, next.Entries[at+1:])
		default:
			next.Entries = slices.Concat(next.Entries[:at], []*raft.Log{&own}, next.Entries[at:])
		}
	}
	return s.commit(ch, next)
}

func (s *store) DeleteRange(lo, hi uint64) error {
	defer s.lock()()
	next := *s.now.Load()
	from, _ := next.Find(lo)
	to, found := next.Find(hi)
	if found {
		to++
	}
	if from >= to {
		return nil
	}
	ch := medium.Change{Drop: next.Entries[from:to]}
	next.Entries = slices.Concat(next.Entries[:from], next.Entries[to:])
	return s.commit(ch, next)
}

func (s *store) Set(key, value []byte) error {
	defer s.lock()()
	next := *s.now.Load()
	next.Values = maps.Clone(next.Values)
	next.Values[string(key)] = slices.Clone(value)
	return s.commit(medium.Change{Key: string(key), Value: next.Values[string(key)]}, next)
}

func (s *store) Get(key []byte) ([]byte, error) {
	v, ok := s.now.Load().Values[string(key)]
	if !ok {
		return nil, errors.New(notFound)
	}
	return v, nil
}

func (s *store) SetUint64(key []byte, v uint64) error { return s.Set(key, be.AppendUint64(nil, v)) }

func (s *store) GetUint64(key []byte) (uint64, error) { return s.now.Load().Number(string(key)), nil }

// reseal commits a transaction that changes only the seal.
func (s *store) reseal() error {
	defer s.lock()()
	return s.commit(medium.Change{}, *s.now.Load())
}

func (s *store) close() {
	s.closed.Do(func() {
		defer s.lock()()
		s.medium.Close()
	})
}

// ErrDamaged reports that raft's log or a snapshot is not what was written.
var ErrDamaged = medium.ErrDamaged

var be = binary.BigEndian

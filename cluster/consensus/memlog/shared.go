package memlog

import (
	"bytes"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// sharedMax is how many commands SharedMaps looks back: who is further behind makes its own maps.
const sharedMax = 1 << 14

// SharedMaps has the nodes of one simulated cluster share their agreed maps: the first node to
// apply a command makes the next map, and the others take it. Otherwise hundreds of nodes in one
// process would do little but make copies of the same map. Maps are never changed, so they can be
// shared.
//
// It is for simulations that do not ask whether nodes agree. A nil SharedMaps shares nothing.
type SharedMaps struct {
	mu    sync.Mutex
	first *state.Map
	made  map[uint64]made   // by the command's index
	data  map[uint64][]byte // what raft's logs hold, by index
}

// made is what one command made of one map.
type made struct {
	from    *state.Map
	command []byte
	next    *state.Map
	res     state.Result
	err     error
}

// NewSharedMaps makes one for a cluster that is not there yet.
func NewSharedMaps() *SharedMaps {
	return &SharedMaps{first: state.New(), made: map[uint64]made{}, data: map[uint64][]byte{}}
}

// FirstMap returns the map before any command.
func (s *SharedMaps) FirstMap() *state.Map {
	if s == nil {
		return state.New()
	}
	return s.first
}

// NextMap is Map.Next, done once.
func (s *SharedMaps) NextMap(m *state.Map, index uint64, encoded []byte) (*state.Map, state.Result, error) {
	if s == nil {
		return m.Next(index, encoded)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if x, ok := s.made[index]; ok && x.from == m && bytes.Equal(x.command, encoded) {
		return x.next, x.res, x.err
	}
	next, res, err := m.Next(index, encoded)
	s.made[index] = made{m, encoded, next, res, err}
	delete(s.made, index-sharedMax)
	return next, res, err
}

// SameMap returns a map that was made already and equals m, or else m.
func (s *SharedMaps) SameMap(m *state.Map) *state.Map {
	if s == nil {
		return m
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	x, ok := s.made[m.Index]
	if !ok {
		return m
	}
	made, err := state.EncodeMap(x.next)
	if read, wrong := state.EncodeMap(m); err != nil || wrong != nil || !bytes.Equal(made, read) {
		return m
	}
	return x.next
}

// share has entries use the same bytes as the logs of other nodes. Hundreds of logs are most of the
// memory that a large cluster in one process takes.
func (s *SharedMaps) share(list []*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range list {
		if b, ok := s.data[e.Index]; ok && bytes.Equal(b, e.Data) {
			e.Data = b
			continue
		}
		s.data[e.Index] = e.Data
		delete(s.data, e.Index-sharedMax)
	}
}

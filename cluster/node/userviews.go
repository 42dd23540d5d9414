package node

import (
	"sync"
	"weak"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// userViews lets all watchers of one user share its view and the encoded changes. These are the
// clients below an operator that follow all their disks, as those of earlier releases do.
type userViews struct {
	mu    sync.Mutex // guards users, and their counts
	users map[string]*userView
}

type userView struct {
	watchers int

	mu      sync.Mutex // guards what follows; held while a view is built or encoded
	view    *state.Map
	changes map[uint64][]byte // lead to view, by the index of the one before; nil: too large
	whole   weak.Pointer[wire.EncodedMap]
}

// join returns what the watchers of a user share, until leave is called.
func (s *userViews) join(user string) (v *userView, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users == nil {
		s.users = map[string]*userView{}
	}
	if v = s.users[user]; v == nil {
		v = new(userView)
		s.users[user] = v
	}
	v.watchers++
	return v, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if v.watchers--; v.watchers == 0 {
			delete(s.users, user)
		}
	}
}

// next returns a view that is at least as new as m, and the change that leads to it from sent. If
// sent is nil, or the change is too large for a frame, it returns the whole view encoded.
func (v *userView) next(m *state.Map, u *state.User, sent *state.Map) (view *state.Map, change []byte, whole *wire.EncodedMap, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.view == nil || v.view.Index < m.Index || v.view.Cluster != m.Cluster {
		v.view, v.changes, v.whole = m.View(u), map[uint64][]byte{}, weak.Pointer[wire.EncodedMap]{}
	}
	if sent != nil {
		change, known := v.changes[sent.Index]
		if !known {
			if change, err = state.EncodeChange(sent, v.view); err != nil || len(change) > wire.MetaBytesMax {
				change = nil
			}
			v.changes[sent.Index] = change
		}
		if change != nil {
			return v.view, change, nil, nil
		}
	}
	if whole = v.whole.Value(); whole == nil {
		if whole, err = wire.EncodeMap(v.view); err != nil {
			return nil, nil, nil, err
		}
		v.whole = weak.Make(whole)
	}
	return v.view, nil, whole, nil
}

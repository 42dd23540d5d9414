package replica

import (
	"context"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// turns lets copiersMax resyncs copy at a time. The group with the fewest copies goes next, because
// it is the closest to losing data; among equals, the one that has waited the longest.
type turns struct {
	mu      sync.Mutex
	busy    int
	waiting []*turn
}

type turn struct {
	group   state.GroupID
	granted chan struct{}
}

// take waits for the group's turn. If it returns nil, the caller must call release.
func (t *turns) take(ctx context.Context, id state.GroupID, agreed func() *state.Map) error {
	w := &turn{id, make(chan struct{})}
	t.mu.Lock()
	t.waiting = append(t.waiting, w)
	t.grant(agreed())
	t.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.Index(t.waiting, w); i >= 0 {
		t.waiting = slices.Delete(t.waiting, i, i+1)
	} else {
		t.busy--
		t.grant(agreed())
	}
	return context.Cause(ctx)
}

func (t *turns) release(m *state.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.busy--
	t.grant(m)
}

// grant hands out the free turns. mu is held.
func (t *turns) grant(m *state.Map) {
	for t.busy < copiersMax && len(t.waiting) > 0 {
		best, rank := 0, urgency(m, m.Group(t.waiting[0].group))
		for i, w := range t.waiting {
			if r := urgency(m, m.Group(w.group)); r < rank {
				best, rank = i, r
			}
		}
		close(t.waiting[best].granted)
		t.waiting = slices.Delete(t.waiting, best, best+1)
		t.busy++
	}
}

// notUrgent is the rank of a group that has all its copies, and is only being moved.
const notUrgent = 1 << 10

// urgency ranks a group for resync, the lowest first: groups whose writes wait, then other degraded
// groups by their copies, then the rest.
func urgency(m *state.Map, sg *state.Group) int {
	if sg == nil {
		return notUrgent
	}
	copies := 0
	for _, b := range sg.InSync {
		if m.InService(b) {
			copies++
		}
	}
	switch p := m.Pool(sg.ID.Pool()); {
	case copies < p.MinCopies:
		return copies - notUrgent
	case copies < p.Copies:
		return copies
	}
	return notUrgent
}

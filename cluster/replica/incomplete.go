package replica

import (
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A copy that has lost objects resumes no set without its absent members (R39). Its log may have
// writes that they lack. While the resume lasts, those count as unflushed, and the objects can be
// fetched without them (R19). Afterwards nothing would prove that an absent member's blocks are
// current.
//
// The takeover does not wait for the store's listing. It loads only the objects that have changed
// since the last flush, because the absent members have all writes to the others.

// isResuming reports whether a resume has not ended, and no force has chosen the copy.
func isResuming(sg *state.Group) bool {
	return sg.RecoveredAt != sg.Resumes && sg.Forced != sg.Granted
}

// resumesWithoutSome reports whether a resume has not ended, and lacks a member that may return.
func resumesWithoutSome(m *state.Map, sg *state.Group) bool {
	absent := func(b state.Member) bool { return !m.InService(b) && !m.Node(b.Node).Removed }
	return isResuming(sg) && slices.ContainsFunc(sg.InSync, absent)
}

// needsAbsent reports whether our copy is not enough for the group to resume. mu is held.
func (g *group) needsAbsent() bool {
	m, l := g.e.agreed(), g.leading
	sg := m.Group(g.id)
	lacksSome := sg != nil && resumesWithoutSome(m, sg)
	if !lacksSome && l.takesOver() {
		d, _ := l.takeover.decide(l)
		lacksSome = d.AwaitsDrive
	}
	return lacksSome && g.local.data.Damaged()
}

// doubtedData returns our copy if it is in doubt or needs an absent member, and otherwise nil.
func (g *group) doubtedData() *objstore.Group {
	g.mu.Lock()
	defer g.mu.Unlock()
	if data := g.local.data; data != nil && (data.InDoubt() || g.needsAbsent()) {
		return data
	}
	return nil
}

// loadUnflushed has the store find out whether it has the objects with unflushed writes. After an
// error, the next tick tries again. mu is held.
func (t *takingOver) loadUnflushed(l *leading) {
	invariant.Held(&l.mu)
	if t.loading {
		return
	}
	t.loading = true
	data := l.local.data
	l.e.wg.Go(func() {
		release := l.e.awaitReader(data, nil)
		var failed error
		err := data.Objects(data.Flushed().LSN, func(o objstore.ObjectInfo) bool {
			if _, failed = data.Layers(o.Key); errors.Is(failed, objstore.ErrDamaged) {
				failed = nil
			}
			return failed == nil
		})
		release()
		var b wire.Batch
		defer b.End()
		l.mu.Lock()
		defer l.mu.Unlock()
		if t.loading, t.loaded = false, err == nil && failed == nil; t.loaded && l.takeover == t {
			t.step(l, &b)
			l.wantSet()
		}
	})
}

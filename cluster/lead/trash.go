package lead

import (
	"context"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The trash clock advances in steps of a fiftieth of trash-time, within these bounds. An item
// expires up to two steps late, and each change of the leader can add another.
const (
	trashStepMin = time.Second
	trashStepMax = 5 * time.Minute
)

// trashTimer measures the time that passes while the trash clock stands still.
type trashTimer struct {
	clock time.Duration // Map.TrashClock
	since time.Time     // when it was first seen; zero: the trash is empty
}

// due returns the command that advances the trash clock, or nil if it is too early. It compares
// only monotonic readings, so steps of the wall clock have no effect.
func (t *trashTimer) due(m *state.Map, now time.Time) *state.AgeTrash {
	if t.since.IsZero() || t.clock != m.TrashClock {
		t.clock, t.since = m.TrashClock, now
	}
	passed := now.Sub(t.since)
	if passed < min(max(m.Settings.TrashTime/50, trashStepMin), trashStepMax) {
		return nil
	}
	return &state.AgeTrash{From: t.clock, By: passed}
}

// ageTrash lets the trash expire. Only Run calls it.
func (l *Leader) ageTrash(ctx context.Context, m *state.Map) {
	if !l.trashed {
		l.trashTimer = trashTimer{}
		return
	}
	if age := l.trashTimer.due(m, time.Now()); age != nil {
		l.task(ctx, "age of the trash", func(ctx context.Context) bool {
			return l.propose(ctx, "age of the trash", &state.Command{AgeTrash: age})
		})
	}
}

package lead

import (
	"context"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// temporaryAgeMax is how long a command has to open its temporary snapshot.
	temporaryAgeMax = time.Minute
	// temporaryPeriod is the time between two tries to purge them.
	temporaryPeriod = 5 * time.Second
)

// temporaries returns the temporary snapshots that can be purged while their commands read them.
func temporaries(m *state.Map) (list []*state.VDI) {
	for _, v := range m.VDIs {
		if v.Temporary() {
			list = append(list, v)
		}
	}
	return list
}

// purgeTemporaries purges the temporary snapshots whose commands were killed, or may not delete.
// Only Run calls it.
func (l *Leader) purgeTemporaries(ctx context.Context, m *state.Map) {
	now := time.Now()
	if len(l.temporaries) == 0 || now.Before(l.temporaryNext) {
		return
	}
	l.temporaryNext = now.Add(temporaryPeriod)
	for _, d := range temporariesDue(m, l.temporaries, now) {
		l.task(ctx, d.name, func(ctx context.Context) bool { return l.propose(ctx, d.name, d.cmd) })
	}
}

// temporariesDue returns the purges of those that are old enough, and are not exported over NVMe.
func temporariesDue(m *state.Map, temporaries []*state.VDI, now time.Time) (list []due) {
	for _, v := range temporaries {
		if now.Sub(v.Frozen).Abs() > temporaryAgeMax && m.ExportOf(v) == nil {
			cmd := &state.Command{DeleteVDI: &state.DeleteVDI{Name: v.Name, Snap: v.Tag, Purge: true}}
			list = append(list, due{fmt.Sprintf("end of temporary snapshot %06x", v.Vid), cmd})
		}
	}
	return list
}

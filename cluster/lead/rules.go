package lead

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// rulesPeriod is between two looks at the disks that have a rule for snapshots.
	rulesPeriod = time.Second
	// closesMax is how many VDIs or guests get a rule's snapshot at a time: writes pause for each.
	closesMax = 8
	// ruleRetry is after what time a disk's snapshot is tried again that was given up. Its writes
	// had to wait for it.
	ruleRetry = 10 * time.Minute
)

// ruled are the disks that have a rule for snapshots, of one map.
func ruled(m *state.Map) (list []*state.VDI) {
	for _, v := range m.VDIs {
		if v.Settings[state.SnapshotsSetting] != "" && v.State != state.Deleted {
			list = append(list, v)
		}
	}
	return list
}

// byRules takes the snapshots that are due by the rules of disks, and deletes those that the rules
// give up. All that it needs to know is in the map, so a new leader goes on where the last one
// ended. Only Run calls it.
func (l *Leader) byRules(ctx context.Context, m *state.Map) {
	now := time.Now()
	if len(l.ruled) == 0 || now.Before(l.ruleNext) {
		return
	}
	l.ruleNext = now.Add(rulesPeriod)
	l.mu.Lock()
	maps.DeleteFunc(l.ruleLast, func(_ workingVDI, at time.Time) bool { return now.Sub(at) > ruleRetry })
	list := rulesDue(m, l.ruled, now, func(v *state.VDI) bool { return !l.ruleLast[workingVDI{v.Vid, v.Gen}].IsZero() || m.RulePauses(v) })
	for _, d := range list {
		for _, v := range closedBy(m, d.cmd) {
			l.ruleLast[v] = now
		}
	}
	l.mu.Unlock()
	for _, d := range list {
		l.task(ctx, d.name, func(ctx context.Context) bool {
			done := l.propose(ctx, d.name, d.cmd)
			if !done { // no write waited for it
				l.mu.Lock()
				for _, v := range closedBy(m, d.cmd) {
					delete(l.ruleLast, v)
				}
				l.mu.Unlock()
			}
			return done
		})
	}
	l.everyMinute(ctx, m, now, list)
}

// workingVDI names a VDI until its next snapshot. The generation alone does not: VDIs share it
// after a group snapshot.
type workingVDI struct {
	vid uint32
	gen uint64
}

// closedBy returns the VDIs whose snapshots a command of rulesDue begins.
func closedBy(m *state.Map, cmd *state.Command) (list []workingVDI) {
	if c := cmd.CloseVDI; c != nil {
		for _, name := range append([]string{c.Name}, c.Also...) {
			v := m.Working(name)
			list = append(list, workingVDI{v.Vid, v.Gen})
		}
	}
	return list
}

// rulesDue is what the rules of disks ask for, but for snapshots of disks that wait. The due
// snapshots of one guest are taken together, and quiesced.
func rulesDue(m *state.Map, ruled []*state.VDI, now time.Time, waits func(*state.VDI) bool) (list []due) {
	closes, busy, byGuest := 0, map[string]bool{}, map[string]*state.CloseVDI{}
	for _, v := range ruled {
		if guest := v.Settings[state.GuestSetting]; (v.State == state.Closing || v.Quiesce != nil) && !busy[guest] {
			closes++
			busy[guest] = guest != ""
		}
	}
	for _, v := range ruled {
		schedule, err := retain.ParseSchedule(v.Settings[state.SnapshotsSetting])
		rule := schedule.Rule
		if err != nil || rule == (retain.Rule{}) || v.State != state.Working {
			continue
		}
		own, times := ownSnapshots(m, v.Name)
		for i, keep := range rule.Keep(now, times) {
			s := own[i]
			stays := keep || s.Protected() || m.ExportOf(s) != nil
			if !stays && i < len(own)-1 {
				cmd := &state.Command{DeleteVDI: &state.DeleteVDI{Name: s.Name, Snap: fmt.Sprint(s.SnapID), ByRule: s.Gen}}
				list = append(list, due{fmt.Sprintf("end of snapshot %06x", s.Vid), cmd})
			}
		}
		isDue := len(own) == 0 || rule.Due(now, times[len(times)-1])
		guest := v.Settings[state.GuestSetting]
		if !isDue || waits(v) || busy[guest] || v.Quiesce != nil {
			continue
		}
		if first := byGuest[guest]; first != nil {
			first.Also = append(first.Also, v.Name)
			continue
		}
		if closes >= closesMax {
			continue
		}
		closes++
		cmd := &state.Command{CloseVDI: &state.CloseVDI{Name: v.Name, Tag: ruleTag(now), ByRule: v.Gen, Quiesce: guest != ""}}
		if guest != "" {
			byGuest[guest] = cmd.CloseVDI
		}
		list = append(list, due{fmt.Sprintf("snapshot of vid %06x by its rule", v.Vid), cmd})
	}
	return list
}

// ownSnapshots are those that the cluster took by a disk's rule, oldest first, but for the minutely
// ones.
func ownSnapshots(m *state.Map, disk string) (own []*state.VDI, times []time.Time) {
	for _, s := range m.Snapshots(disk) {
		if s.ByRule && !s.Minutely {
			own, times = append(own, s), append(times, s.Frozen)
		}
	}
	return own, times
}

// ruleTag is the tag of the snapshots that rules begin at a time.
func ruleTag(now time.Time) string { return "auto-" + now.UTC().Format("2006-01-02T150405Z") }

package lead

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The rules of minutely snapshots are in docs/design/rewind.md.

const (
	// batchMax is how many VDIs get their minutely snapshots in one command, unless one guest has
	// more. Their writes pause together.
	batchMax = 32
	// minutelyTimeout replaces closeTimeout: the next minute brings another snapshot.
	minutelyTimeout = 2 * time.Second
	// setbackMax is the longest pause of a pool whose batches keep failing. It is also how late
	// the snapshots may continue after the trouble has passed.
	setbackMax = 4 * time.Minute
	// expiryPeriod lets the collector merge several snapshots of a VDI in one round.
	expiryPeriod = 5 * time.Minute
	// expiryMax bounds the command that deletes them.
	expiryMax = 4096
)

// minutes is what a leader remembers of minutely snapshots. Leader.mu guards it.
type minutes struct {
	minute  time.Time
	tried   map[string]bool // the VDIs whose snapshots were begun in that minute, by name
	expired time.Time       // the last period whose expired snapshots were all deleted

	setbacks map[uint16]setback // by pool; absent: its last batch was not too slow
}

// setback is the state of a pool whose last batches were given up. Each has paused its guests for
// minutelyTimeout, and had the pool's drives sync, for nothing.
type setback struct {
	pause time.Duration // after the next failure
	until time.Time
}

// ended notes whether a pool has done its part of a batch in time. A single failure, as when a node
// dies, causes no pause. Pauses end at the beginning of a minute.
func (n *minutes) ended(pool uint16, inTime bool, now time.Time) {
	if inTime {
		delete(n.setbacks, pool)
		return
	}
	if n.setbacks == nil {
		n.setbacks = map[uint16]setback{}
	}
	pause, elapsed := n.setbacks[pool].pause, now.Sub(now.Truncate(time.Minute))
	n.setbacks[pool] = setback{min(max(2*pause, time.Minute), setbackMax), now.Add(pause - elapsed)}
}

// setbackOf reports whether a pool of the VDIs has failed in its last batch, or pauses.
func (n *minutes) setbackOf(m *state.Map, vdis []*state.VDI, now time.Time) (failed, pauses bool) {
	for _, v := range vdis {
		for _, pool := range m.PoolsOf(v) {
			s, ok := n.setbacks[pool]
			failed, pauses = failed || ok, pauses || now.Before(s.until)
		}
	}
	return failed, pauses
}

// everyMinute begins one batch of minutely snapshots, and deletes the expired ones. begun are the
// commands that byRules proposes at the same time. Only Run calls it, once in a rulesPeriod.
func (l *Leader) everyMinute(ctx context.Context, m *state.Map, now time.Time, begun []due) {
	var others []workingVDI
	for _, d := range begun {
		others = append(others, closedBy(m, d.cmd)...)
	}
	// Deletions come half a minute after the snapshots.
	minute, period := now.Truncate(time.Minute), now.Add(-time.Minute/2).Truncate(expiryPeriod)
	l.mu.Lock()
	if !l.minutes.minute.Equal(minute) {
		l.minutes.minute, l.minutes.tried = minute, map[string]bool{}
	}
	tried, expired := l.minutes.tried, l.minutes.expired.Equal(period)
	batch := l.minutes.nextBatch(m, l.ruled, now, others)
	l.mu.Unlock()
	if len(batch) > 0 {
		l.task(ctx, "minutely snapshots", func(ctx context.Context) bool {
			done := l.propose(ctx, "minutely snapshots", closeBatch(batch, now))
			l.mu.Lock()
			defer l.mu.Unlock()
			for _, v := range batch {
				tried[v.Name] = done
			}
			return done
		})
	}
	if !expired {
		l.expireMinutely(ctx, m, period)
	}
}

// nextBatch returns whole guests that are due for a minutely snapshot, those that have waited
// longest first. It returns none while another batch is being taken (W2). A guest in a pool that
// has failed is taken alone, so that it tries the pool for the rest and fails no other guest.
// others are the VDIs that get another snapshot just now.
func (n *minutes) nextBatch(m *state.Map, ruled []*state.VDI, now time.Time, others []workingVDI) (batch []*state.VDI) {
	var guests [][]*state.VDI
	places := map[string]int{}
	for _, v := range ruled {
		if v.Minutely {
			return nil
		}
		if retain.Minutely(v.Settings[state.SnapshotsSetting]) == 0 || m.Standby(v) || m.HistoryPauses(v) {
			continue
		}
		guest := v.Settings[state.GuestSetting]
		if _, known := places[guest]; !known || guest == "" {
			places[guest], guests = len(guests), append(guests, nil)
		}
		guests[places[guest]] = append(guests[places[guest]], v)
	}
	slices.SortFunc(guests, func(a, b []*state.VDI) int {
		return cmp.Or(cmp.Compare(a[0].Gen, b[0].Gen), cmp.Compare(a[0].Name, b[0].Name))
	})
	stalls := stalledPools(m)
	isDue := func(v *state.VDI) bool {
		return !v.Unwritten && !n.tried[v.Name] && !takenIn(m, v, now.Truncate(time.Minute))
	}
	isBusy := func(v *state.VDI) bool {
		return slices.Contains(others, workingVDI{v.Vid, v.Gen}) || v.State != state.Working || v.Quiesce != nil ||
			slices.ContainsFunc(m.PoolsOf(v), stalls) || m.Owing(v.Vid) != nil || m.RulePauses(v)
	}
	for _, vdis := range guests {
		if !slices.ContainsFunc(vdis, isDue) || slices.ContainsFunc(vdis, isBusy) {
			continue
		}
		if failed, pauses := n.setbackOf(m, vdis, now); failed && !pauses && len(batch) == 0 {
			return vdis
		} else if failed {
			continue
		}
		if len(batch) > 0 && len(batch)+len(vdis) > batchMax {
			break
		}
		batch = append(batch, vdis...)
	}
	return batch
}

// stalledPools returns a function that reports whether a snapshot in a pool would have to wait.
func stalledPools(m *state.Map) func(pool uint16) bool {
	known := map[uint16]bool{}
	return func(pool uint16) bool {
		if _, ok := known[pool]; !ok {
			known[pool] = slices.ContainsFunc(m.PoolGroups(pool), func(g *state.Group) bool { return !m.TakesWrites(g) })
		}
		return known[pool]
	}
}

// takenIn reports whether a working VDI's rule has taken a snapshot in a minute.
func takenIn(m *state.Map, v *state.VDI, minute time.Time) bool {
	for s := m.VDI(v.Parent); s != nil && s.Frozen.Truncate(time.Minute).Equal(minute); s = m.VDI(s.Parent) {
		if s.ByRule && s.Disk == v.Disk {
			return true
		}
	}
	return false
}

func closeBatch(batch []*state.VDI, now time.Time) *state.Command {
	c := &state.CloseVDI{Name: batch[0].Name, Tag: ruleTag(now), ByRule: batch[0].Gen, Minutely: true}
	for _, v := range batch[1:] {
		c.Also = append(c.Also, v.Name)
	}
	return &state.Command{CloseVDI: c}
}

// expireMinutely deletes the expired snapshots of a period, or as many as one command holds.
func (l *Leader) expireMinutely(ctx context.Context, m *state.Map, period time.Time) {
	list := expiredMinutely(m, l.ruled)
	l.task(ctx, "end of minutely snapshots", func(ctx context.Context) bool {
		cmd := &state.Command{ExpireMinutely: &state.ExpireMinutely{Snapshots: list[:min(len(list), expiryMax)]}}
		done := len(list) > 0 && l.propose(ctx, "end of minutely snapshots", cmd)
		if len(list) == 0 || done && len(list) <= expiryMax {
			l.mu.Lock()
			l.minutes.expired = period
			l.mu.Unlock()
		}
		return done
	})
}

// expiredMinutely counts snapshots and reads no clock, so a wrong clock deletes none.
func expiredMinutely(m *state.Map, ruled []*state.VDI) (list []state.VidGen) {
	for _, v := range ruled {
		keep := retain.Minutely(v.Settings[state.SnapshotsSetting])
		own := slices.DeleteFunc(m.Snapshots(v.Name), func(s *state.VDI) bool { return !s.Minutely })
		for _, s := range own[:max(0, len(own)-keep)] {
			if m.ExportOf(s) == nil && !s.Protected() {
				list = append(list, state.VidGen{Vid: s.Vid, Gen: s.Gen})
			}
		}
	}
	return list
}

// Package rewind finds the snapshots that show VDIs as they were at a time. It only reads a cluster
// map. Its rule, W5, is in docs/design/rewind.md: it refuses where it would have to guess.
package rewind

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// At returns the newest snapshot up to a time, of those from which the VDI descended then. A time
// without a fraction includes its whole second, so every time that a list shows finds its snapshot.
func At(m *state.Map, name string, at time.Time) (*state.VDI, error) {
	if at.Nanosecond() == 0 {
		at = at.Add(time.Second - 1)
	}
	h := historyOf(m, name)
	var found, later, doubtful *state.VDI
	for i, s := range h.snapshots {
		own := s.Origin == "" // a restored snapshot has the time of its original
		switch {
		case s.Frozen.After(at):
			if own {
				later = s
			}
		case own && later != nil:
			return nil, refuse(state.Invalid, "the cluster's clock went back from %s to %s, so that time is ambiguous: choose a snapshot by its tag or number",
				units.Second(later.Frozen), units.Second(s.Frozen))
		case found != nil && (!own || found.Origin != "") && s.Frozen.Before(found.Frozen):
		default:
			switch absent, known := h.absent(i, at); {
			case !known:
				doubtful = s
			case !absent:
				found, doubtful = s, nil
			}
		}
	}
	switch {
	case doubtful != nil:
		return nil, refuse(state.Invalid, "%s was rolled back beyond %s, and it is not known whether that was before %s: choose a snapshot by its tag or number",
			name, doubtful.Address(), units.Second(at))
	case found != nil:
		return found, nil
	case len(h.snapshots) == 0:
		return nil, refuse(state.Missing, "%s has no snapshots", name)
	case h.snapshots[0].Frozen.After(at):
		return nil, refuse(state.Missing, "%s has no snapshot up to %s: its first is of %s", name, units.Second(at), units.Second(h.snapshots[0].Frozen))
	}
	return nil, refuse(state.Missing, "%s has no snapshot of its state at %s: the earlier ones were left by a rollback", name, units.Second(at))
}

// Altered is what to tell a person about a snapshot for which IsAltered holds.
const Altered = "a forced recovery, a rescue or an abandoned fill may have changed it since"

// IsAltered reports whether a snapshot may hold other data than its VDI had when it was taken (H8).
func IsAltered(s *state.VDI) bool { return s.Altered != 0 || state.IsAltered(s.Origin) }

// Together is At for a rollback of one or several VDIs. It refuses unless their snapshots were
// taken at one moment, and still hold what the VDIs had then.
func Together(m *state.Map, names []string, at time.Time) (list []*state.VDI, _ error) {
	for _, name := range names {
		s, err := At(m, name, at)
		if err != nil {
			return nil, err
		}
		if IsAltered(s) {
			return nil, refuse(state.Invalid, "%s was taken at %s, but %s: `sheep vdi history %s` marks such snapshots; choose an earlier time, or a snapshot by its tag or number",
				s.Address(), units.Second(s.Frozen), Altered, state.Quote(name))
		}
		if list = append(list, s); MomentOf(s) != MomentOf(list[0]) {
			return nil, refuse(state.Invalid, "the last snapshots of %s (%s) and %s (%s) were not taken together; %s",
				names[0], units.Second(list[0].Frozen), name, units.Second(s.Frozen), lastInCommon(m, names, at))
		}
	}
	return list, nil
}

// lastInCommon says which earlier moment the VDIs share.
func lastInCommon(m *state.Map, names []string, at time.Time) string {
	count := map[Moment]int{}
	for _, name := range names {
		for _, s := range m.Snapshots(name) {
			count[MomentOf(s)]++
		}
	}
	h := historyOf(m, names[0])
	for i, s := range slices.Backward(h.snapshots) {
		if absent, _ := h.absent(i, at); count[MomentOf(s)] >= len(names) && !s.Frozen.After(at) && !absent {
			return fmt.Sprintf("the last moment that all have is %s, as in %s", units.Second(s.Frozen), s.Address())
		}
	}
	return "they have no moment in common up to that time, so roll them back one by one; " + fromNowOn(m, names)
}

// fromNowOn says what the VDIs lack for snapshots that are taken together.
func fromNowOn(m *state.Map, names []string) string {
	var lacks []string
	for _, key := range []string{state.GuestSetting, state.SnapshotsSetting} {
		values := map[string]bool{}
		for _, name := range names {
			if v := m.Working(name); v != nil {
				values[v.Settings[key]] = true
			}
		}
		if len(values) != 1 || values[""] {
			lacks = append(lacks, key)
		}
	}
	if lacks == nil {
		return "their rule takes its next snapshots together"
	}
	return "to have later snapshots taken together, give them the same value of " + strings.Join(lacks, " and of ") + " with `sheep vdi set`"
}

// Moment is equal for snapshots that were taken together.
type Moment struct {
	nanoseconds int64
	tag         string
}

// MomentOf returns the moment of a snapshot.
func MomentOf(s *state.VDI) Moment { return Moment{s.Frozen.UnixNano(), s.Tag} }

// Left returns the vids of a VDI's snapshots from which it does not descend now.
func Left(m *state.Map, name string) map[uint32]bool { return historyOf(m, name).left }

// history is the snapshots of one VDI, by number.
type history struct {
	snapshots []*state.VDI
	work      *state.VDI // nil: it was deleted
	left      map[uint32]bool
}

func historyOf(m *state.Map, name string) history {
	h := history{m.Snapshots(name), m.Working(name), map[uint32]bool{}}
	for _, s := range h.snapshots {
		h.left[s.Vid] = h.work != nil || lasts(s)
	}
	for v := h.work; v != nil; v = m.VDI(v.Parent) {
		delete(h.left, v.Vid)
	}
	return h
}

// lasts reports whether a snapshot's last recorded absence has no end.
func lasts(s *state.VDI) bool {
	return len(s.Absences) > 0 && s.Absences[len(s.Absences)-1].Until.IsZero()
}

// absent reports whether the VDI had left the branch of snapshot i at a time.
func (h history) absent(i int, at time.Time) (absent, known bool) {
	s := h.snapshots[i]
	for _, a := range s.Absences {
		if !at.Before(a.From) && (at.Before(a.Until) || a.Until.IsZero() && h.left[s.Vid]) {
			return true, true
		}
	}
	if !h.left[s.Vid] || lasts(s) {
		return false, true
	}
	earliest, latest := h.leftBetween(i)
	return !at.Before(earliest), at.Before(earliest) || !at.Before(latest)
}

// leftBetween bounds the end of a branch that is not recorded, as after a restore or a rollback
// below level 5. The first layer of the next branch has the exact time, for as long as it exists.
func (h history) leftBetween(i int) (earliest, latest time.Time) {
	last, next := h.snapshots[i], h.work
	for _, v := range h.snapshots[i+1:] {
		if v.Disk != last.Disk || !h.left[v.Vid] {
			next = v
			break
		}
		last = v
	}
	if next.Disk == next.Gen && next.Origin == "" && next.Created.After(last.Frozen) {
		return next.Created, next.Created
	}
	return last.Frozen.Truncate(time.Second).Add(time.Second), next.Created
}

func refuse(code state.Code, format string, args ...any) error {
	return &state.Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

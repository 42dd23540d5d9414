package monitor

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// mirrorErrorMax bounds the characters of a reported error.
	mirrorErrorMax = 400
	// mirrorEveryMax bounds the seconds of a reported interval, which raises the limit of the lag.
	mirrorEveryMax = 24 * 3600
)

// mirrorBoard has the newest reports of the mirror's services.
type mirrorBoard struct {
	mu   sync.Mutex
	sets map[mirrorKey]mirrorNotes
}

// mirrorKey names a set in one of its roles. Reports from before a change of role do not count.
type mirrorKey struct {
	cluster, set string
	since        uint64
}

func keyOf(m *state.Map, set *state.MirrorSet) mirrorKey {
	return mirrorKey{m.Cluster, set.Name, set.Since}
}

// mirrorNotes has monotonic times, so a clock that is set later does not change the lag.
type mirrorNotes struct {
	equal      time.Time
	own, other serviceNote // by the site whose service reported
}

type serviceNote struct {
	at    time.Time
	every time.Duration
	fault string
	peers string // MirrorReport.OtherSite

	emptied bool // all VDIs have left the set
}

// current is the error of a service that still reports.
func (n serviceNote) current(now time.Time) string {
	if now.Sub(n.at) > manage.MirrorLagLimit+2*n.every {
		return ""
	}
	return n.fault
}

// NoteMirror records a report on a set of m.
func (s *Monitor) NoteMirror(m *state.Map, r manage.MirrorReport) {
	b, set, now := &s.mirrors, m.MirrorSet(r.Set), time.Now()
	if set.Since != r.Since {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sets == nil {
		b.sets = map[mirrorKey]mirrorNotes{}
	}
	maps.DeleteFunc(b.sets, func(k mirrorKey, _ mirrorNotes) bool {
		set := m.MirrorSet(k.set)
		return k.since <= m.Index && (set == nil || keyOf(m, set) != k)
	})
	notes := b.sets[keyOf(m, set)]
	if age := now.Sub(r.Equal); !r.Equal.IsZero() && age > -manage.ClockSlack {
		if equal := now.Add(-max(0, age)); equal.After(notes.equal) {
			notes.equal = equal
		}
	}
	n := serviceNote{at: now, every: time.Duration(min(max(0, r.Every), mirrorEveryMax)) * time.Second, fault: oneLine(r.Error), emptied: r.Emptied}
	if r.Site == "" || r.Site == m.Site() {
		n.peers = oneLine(r.OtherSite)
		notes.own = n
	} else {
		notes.other = n
	}
	b.sets[keyOf(m, set)] = notes
}

// oneLine makes the other site's words safe for a terminal.
func oneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, fmt.Sprintf("%.*s", mirrorErrorMax, text))
}

// Mirrors returns the status of all sets of m.
func (s *Monitor) Mirrors(m *state.Map) (list []manage.MirrorStatus) {
	b, now := &s.mirrors, time.Now()
	for _, set := range m.Mirrors {
		b.mu.Lock()
		notes := b.sets[keyOf(m, set)]
		b.mu.Unlock()
		puller, idler := notes.own, notes.other
		if set.Role == state.MirrorPrimary {
			puller, idler = idler, puller
		}
		news := manage.MirrorNews{Equal: notes.equal, Every: puller.every, Error: puller.current(now), Emptied: puller.emptied}
		if set.Role != state.MirrorStandby {
			news.Error = cmp.Or(news.Error, idler.current(now))
		}
		list = append(list, manage.MirrorStatusOf(m, set, news, now))
		list[len(list)-1].OtherSite = notes.own.peers
	}
	return list
}

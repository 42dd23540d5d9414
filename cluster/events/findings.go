package events

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// The operations of the kind Finding.
const (
	began = "findingBegan"
	ended = "findingEnded"
	// forgotten is an end that the node has missed. The others have it with the right time, so it
	// is never shown.
	forgotten = "findingForgotten"
)

// Episode is one finding from its beginning to its end. It is the same on all nodes.
type Episode struct {
	health.Key
	Since time.Time `json:"since"`
	About string    `json:"about,omitempty" description:"its subject in words"`
}

// Assessment is the cluster's findings at one time.
type Assessment struct {
	Time     time.Time
	Findings []health.Finding
	// Local says that this node does not serve. The findings are its own, and none counts as ended.
	Local bool
	// Late says that this node has missed assessments that other nodes have recorded.
	Late bool
}

// Observe records the findings that have begun or ended. It writes nothing if none has.
func (l *Log) Observe(a Assessment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	current, silent := map[health.Key]time.Time{}, map[health.Subject]bool{}
	for _, f := range a.Findings {
		current[f.Key] = f.Since
		silent[f.Subject] = silent[f.Subject] || hidesNode(f.Code)
	}
	for _, e := range l.unended() {
		f := e.Finding
		since, lasts := current[f.Key]
		onNode := f.Subject.Kind == health.KindNode || f.Subject.Kind == health.KindDrive
		unknown := a.Local || onNode && !hidesNode(f.Code) && silent[health.OfNode(f.Subject.Node)] // H2
		if lasts && since.Equal(f.Since) || !lasts && unknown {
			continue
		}
		e.Operation, e.Warning, e.Text = ended, false, title(e)+" ended"
		if span := a.Time.Sub(f.Since); span > 0 { // otherwise a clock is wrong
			e.Time = a.Time.UTC().Round(0)
			e.Text += fmt.Sprint(" after ", span.Round(time.Second))
		}
		if a.Late && e.Node == "" {
			e.Operation = forgotten
		}
		l.add(e)
	}
	for _, f := range a.Findings {
		if _, known := l.open[f.Key]; known {
			continue
		}
		since := f.Since.UTC().Round(0)
		e := Entry{Time: since, Kind: Finding, Operation: began, Finding: Episode{f.Key, since, f.About}, Warning: f.Severity != health.Info}
		if a.Local {
			e.Node = l.node
		}
		e.Text = title(e) + " began: " + f.Text
		l.add(e)
	}
}

// hidesNode is true for the codes during which a node's other findings cannot be seen.
func hidesNode(c health.Code) bool {
	return c == health.NodeDown || c == health.NodeUnknown || c == health.NodeUnusable || c == health.Maintenance
}

func title(e Entry) string {
	return findingTitle(string(e.Finding.Code), cmp.Or(e.Finding.About, e.Finding.Subject.Label(), e.Node))
}

func findingTitle(code, about string) string {
	return strings.TrimSuffix(fmt.Sprintf("Finding %s (%s)", code, about), " ()")
}

// track keeps l.open and the count of crashes current. mu is held.
func (l *Log) track(e Entry) {
	l.trackRun(e)
	if e.Operation == began {
		l.open[e.Finding.Key] = e
	} else if e.Kind == Finding {
		delete(l.open, e.Finding.Key)
	}
}

// unended returns the beginnings that have no end, oldest first. mu is held.
func (l *Log) unended() []Entry { return slices.SortedFunc(maps.Values(l.open), order) }

// Since says when the findings began that have not ended.
func (l *Log) Since() map[health.Key]time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	times := map[health.Key]time.Time{}
	for k, e := range l.open {
		times[k] = e.Finding.Since
	}
	return times
}

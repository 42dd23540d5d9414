package events

import (
	"cmp"
	"fmt"
	"time"
)

// sumFor is the period over which a node sums what it destroys.
const sumFor = time.Minute

// Note records what has happened on this node. Its text continues "Node ADDRESS". A nil log
// records nothing.
func (l *Log) Note(e Entry) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.note(e)
}

func (l *Log) note(e Entry) {
	e.Time, e.Node, e.Subject, e.Text = cmp.Or(e.Time, time.Now()).UTC(), l.node, l.node, "Node "+cmp.Or(l.node, "self")+" "+e.Text
	l.add(e)
}

// sum is one line of a minute's sums.
type sum struct {
	kind Kind
	what string
}

// total has the time of its first count, so that its entry stands beside that of the cause.
type total struct {
	count int
	first time.Time
}

// Count notes that this node has destroyed n things by itself. what continues "Node ADDRESS", and
// names the things and the ground. The sum of a minute becomes one entry. It only takes a lock that
// is never held across I/O. A nil log counts nothing.
func (l *Log) Count(k Kind, what string, n int) {
	if l == nil || n == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sums) == 0 {
		l.summing = time.AfterFunc(sumFor, l.noteSums)
	}
	t := l.sums[sum{k, what}]
	l.sums[sum{k, what}] = total{t.count + n, cmp.Or(t.first, time.Now())}
}

func (l *Log) noteSums() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.summing != nil {
		l.summing.Stop()
	}
	for s, t := range l.sums {
		l.note(Entry{Time: t.first, Kind: s.kind, Operation: "destroy", Count: t.count, Text: fmt.Sprintf("%s: %d within a minute", s.what, t.count)})
	}
	clear(l.sums)
}

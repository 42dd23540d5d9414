package events

import "time"

// A node notes when a run of it begins and ends, so that the next run knows of a crash. These
// entries are never shown.
const (
	runBegan = "runBegan"
	runEnded = "runEnded"
)

// BeginRun notes that the node has started. Call it once, after Open.
func (l *Log) BeginRun() { l.Note(Entry{Kind: Service, Operation: runBegan, Text: "started"}) }

// EndRun notes that the node stops in order. Call it before Close.
func (l *Log) EndRun() { l.Note(Entry{Kind: Service, Operation: runEnded, Text: "stopped"}) }

// trackRun keeps l.running and l.crashes current. mu is held.
func (l *Log) trackRun(e Entry) {
	if e.Operation == runBegan && l.running {
		l.crashes = last(append(l.crashes, e.Time), recentMax)
	}
	if e.Operation == runBegan || e.Operation == runEnded {
		l.running = e.Operation == runBegan
	}
}

// Crashes counts the starts within some time that followed no clean stop.
func (l *Log) Crashes(within time.Duration) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range l.crashes {
		if time.Since(at).Abs() < within {
			n++
		}
	}
	return n
}

package traffic

import (
	"context"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	Step  = 2 * time.Second // between two samples
	Steps = 60              // in a Load's history

	rateSteps = 3 // a Rate is the mean over so many steps
)

// Rate is the present traffic of one kind of request.
type Rate struct {
	Requests float64 `json:"requestsPerSec"`
	Bytes    float64 `json:"bytesPerSec"`
	Latency  float64 `json:"latencySeconds"` // the mean
}

// Plus is the rate of both together.
func (r Rate) Plus(o Rate) Rate {
	sum := Rate{Requests: r.Requests + o.Requests, Bytes: r.Bytes + o.Bytes}
	if sum.Requests > 0 {
		sum.Latency = (r.Latency*r.Requests + o.Latency*o.Requests) / sum.Requests
	}
	return sum
}

// Load is the recent traffic of a VDI.
type Load struct {
	Read  Rate `json:"read"`
	Write Rate `json:"write"`
	Flush Rate `json:"flush"`
	// Limited is the time that its requests together wait for its limits in each second.
	Limited float64 `json:"limitedSeconds,omitempty"`
	// History has the bytes per second that were read and written in each Step, oldest first.
	History [Steps]uint64 `json:"history"`
}

// Plus is the load of both together.
func (l Load) Plus(o Load) Load {
	l.Read, l.Write, l.Flush = l.Read.Plus(o.Read), l.Write.Plus(o.Write), l.Flush.Plus(o.Flush)
	l.Limited += o.Limited
	for i, n := range o.History {
		l.History[i] += n
	}
	return l
}

// Table has a node's counters, one for each VDI that it has served. The zero value is ready.
type Table struct {
	Limited Waits // of the node's own clients; may be nil

	mu   sync.Mutex
	rows map[uint64]*row // by state.VDI.Disk, which stays when a VDI gets a snapshot or a new name
}

type row struct {
	counter Counter
	name    string
	samples []sample // oldest first; at least one
	load    Load
}

type sample struct {
	at     time.Time
	counts Counts
	// limited is in microseconds.
	limited uint64
}

// Counter returns the counter of a working VDI.
func (t *Table) Counter(v *state.VDI) *Counter {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rows == nil {
		t.rows = map[uint64]*row{}
	}
	if t.rows[v.Disk] == nil {
		t.rows[v.Disk] = &row{name: v.Name, samples: []sample{{at: time.Now()}}}
	}
	return &t.rows[v.Disk].counter
}

// Run samples the counters until ctx ends.
func (t *Table) Run(ctx context.Context, agreed func() *state.Map) {
	var before, waits map[string]time.Duration
	for {
		select {
		case <-beat.After(Step):
		case <-ctx.Done():
			return
		}
		if t.Limited != nil {
			before, waits = waits, t.Limited()
		}
		t.each(agreed, func(r *row) {
			r.counter.limited.Add(uint64(max(0, waits[r.name]-before[r.name]).Microseconds()))
			r.sample()
		})
	}
}

// each calls f for the rows of living VDIs, under their present names, and drops the other rows.
func (t *Table) each(agreed func() *state.Map, f func(*row)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := agreed() // under the lock: an older map would lack the VDI of a new row
	for disk, r := range t.rows {
		v := m.Disk(r.name, disk)
		if v == nil {
			delete(t.rows, disk)
			continue
		}
		r.name = v.Name
		f(r)
	}
}

func (r *row) sample() {
	now := sample{time.Now(), r.counter.Counts(), r.counter.limited.Load()}
	first, last := &r.samples[0], &r.samples[len(r.samples)-1]
	l := &r.load
	l.Read, l.Write, l.Flush = now.since(first, Read), now.since(first, Write), now.since(first, Flush)
	l.Limited = float64(now.limited-first.limited) / 1e6 / max(now.at.Sub(first.at), Step).Seconds()
	copy(l.History[:], l.History[1:])
	l.History[Steps-1] = uint64(now.since(last, Read).Bytes + now.since(last, Write).Bytes)
	if r.samples = append(r.samples, now); len(r.samples) > rateSteps {
		r.samples = r.samples[1:]
	}
}

// since is the rate between two samples.
func (s *sample) since(old *sample, op Op) Rate {
	a, b := &old.counts[op], &s.counts[op]
	requests, seconds := float64(b.Requests()-a.Requests()), max(s.at.Sub(old.at), Step).Seconds()
	if requests == 0 {
		return Rate{}
	}
	return Rate{requests / seconds, float64(b.Bytes-a.Bytes) / seconds, float64(b.Micros-a.Micros) / 1e6 / requests}
}

// Counts returns the totals by the VDIs' names.
func (t *Table) Counts(agreed func() *state.Map) map[string]Counts {
	all := map[string]Counts{}
	t.each(agreed, func(r *row) { all[r.name] = r.counter.Counts() })
	return all
}

// Loads returns the recent traffic by the VDIs' names. It leaves idle VDIs out.
func (t *Table) Loads(agreed func() *state.Map) map[string]Load {
	all := map[string]Load{}
	t.each(agreed, func(r *row) {
		if r.load != (Load{}) {
			all[r.name] = r.load
		}
	})
	return all
}

// Package traffic counts the requests to each VDI, for the metrics and the status page.
//
//	NBD client of a node ─▶ Counter ─────────────────────────▶ Table of that node
//	sheep-nbd ────────────▶ Counter ─▶ Send: POST /v1/traffic ─▶ Table of one node
//
// Each request is in at most one node's table, so the sum over all nodes is the cluster's traffic.
// Nothing else depends on these numbers: a lost report only makes them too low.
package traffic

import (
	"sync/atomic"
	"time"
)

// Op is a kind of request.
type Op int

// The order is part of a Report.
const (
	Read Op = iota
	Write
	Flush
	Discard // trims and zeros
	ops
)

func (o Op) String() string { return [ops]string{"read", "write", "flush", "discard"}[o] }

// Bounds are the upper bounds of the latency buckets. They are few, because Prometheus keeps each
// for every VDI. They are part of a Report.
var Bounds = [...]time.Duration{250 * time.Microsecond, time.Millisecond, 4 * time.Millisecond, 16 * time.Millisecond,
	64 * time.Millisecond, 250 * time.Millisecond, time.Second, 4 * time.Second, 16 * time.Second}

// Count sums up the requests of one kind.
type Count struct {
	Buckets [len(Bounds) + 1]uint64 `json:"buckets"` // requests by latency; the last has no bound
	Micros  uint64                  `json:"micros"`  // all latencies together
	Bytes   uint64                  `json:"bytes"`   // of the requests that succeeded
	Errors  uint64                  `json:"errors"`
}

// Requests is the number of requests.
func (c *Count) Requests() (n uint64) {
	for _, b := range c.Buckets {
		n += b
	}
	return n
}

// Counts has a Count for each Op.
type Counts [ops]Count

// Counter counts the requests to one VDI. It takes no lock and allocates nothing.
type Counter struct {
	ops [ops]struct {
		buckets               [len(Bounds) + 1]atomic.Uint64
		micros, bytes, errors atomic.Uint64
	}
	limited atomic.Uint64 // the sum of Report.LimitMicros
}

// Observe counts one request.
func (c *Counter) Observe(op Op, bytes uint64, took time.Duration, failed bool) {
	o, i := &c.ops[op], 0
	for i < len(Bounds) && took > Bounds[i] {
		i++
	}
	o.buckets[i].Add(1)
	o.micros.Add(uint64(max(took.Microseconds(), 0)))
	if failed {
		o.errors.Add(1)
	} else {
		o.bytes.Add(bytes)
	}
}

// Add counts the requests that another program served.
func (c *Counter) Add(r *Report) {
	c.limited.Add(r.LimitMicros)
	for op, n := range r.Counts {
		o := &c.ops[op]
		for i, b := range n.Buckets {
			o.buckets[i].Add(b)
		}
		o.micros.Add(n.Micros)
		o.bytes.Add(n.Bytes)
		o.errors.Add(n.Errors)
	}
}

// Counts returns the totals.
func (c *Counter) Counts() Counts { return c.read((*atomic.Uint64).Load) }

// take returns the totals and sets them to zero.
func (c *Counter) take() Counts {
	return c.read(func(n *atomic.Uint64) uint64 { return n.Swap(0) })
}

func (c *Counter) read(get func(*atomic.Uint64) uint64) (counts Counts) {
	for op := range counts {
		o, n := &c.ops[op], &counts[op]
		for i := range n.Buckets {
			n.Buckets[i] = get(&o.buckets[i])
		}
		n.Micros, n.Bytes, n.Errors = get(&o.micros), get(&o.bytes), get(&o.errors)
	}
	return counts
}

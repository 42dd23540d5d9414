package doctor

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

const (
	// neighboursMax keeps the number of probes linear in the number of nodes. Up to five nodes,
	// every link is probed in both directions.
	neighboursMax = 4
	pings         = 5
	probeWait     = 3 * time.Second // for one ping or burst

	// Bursts double in size until one takes burstTime. So the requests of guests queue behind
	// test traffic for about twice that time at most, however slow the link is.
	burstBytesMin, BurstBytesMax = 64 << 10, 4 << 20
	burstTime                    = 25 * time.Millisecond
	burstRepeats                 = 2 // of the largest size, since a busy machine slows single bursts
)

// neighbours are the addresses of the nodes that follow this one in the list of nodes.
func (d *Doctor) neighbours() (addrs []string) {
	nodes := monitor.MetNodes(d.Node.Met())
	if m := d.Node.Map(); m.Formatted() {
		nodes = monitor.NodesOf(m)
	}
	self := slices.IndexFunc(nodes, func(n manage.Node) bool { return n.UUID == d.Node.UUID() })
	for i := 1; i < len(nodes) && i <= neighboursMax; i++ {
		addrs = append(addrs, nodes[(self+i)%len(nodes)].Addr())
	}
	return addrs
}

// probePaths measures each path from another node to this one.
func (d *Doctor) probePaths(ctx context.Context, addr string, throughput bool) (links []manage.LinkProbe) {
	paths := d.Paths(addr)
	if len(paths) == 0 {
		return []manage.LinkProbe{d.probeLink(ctx, d.Client(addr), addr, throughput)}
	}
	for _, p := range paths {
		c := manage.NewClientOn(p.Network, addr)
		links = append(links, d.probeLink(ctx, c, p.To, throughput))
		c.Close()
	}
	return links
}

// probeLink measures the path that a client takes, which ends at the address to.
func (d *Doctor) probeLink(ctx context.Context, c *manage.Client, to string, throughput bool) manage.LinkProbe {
	l := manage.LinkProbe{Peer: c.Addr()}
	if to != l.Peer {
		l.Path = to
	}
	roundTrip, _, err := d.ping(ctx, c)
	if err != nil {
		l.Fault = err.Error()
		return l
	}
	l.RoundTrip = roundTrip.Seconds()
	for size, repeats := burstBytesMin, 0; repeats <= burstRepeats; {
		took, err := burst(ctx, c, size)
		if err != nil {
			l.Stalls = size == burstBytesMin && repeats == 0 && errors.Is(err, context.DeadlineExceeded)
			break
		}
		if !throughput {
			break
		}
		// The request takes a round trip without data. Noise must not make that the whole time.
		sending := max(took-roundTrip, took/4, time.Microsecond)
		l.BytesPerSec = max(l.BytesPerSec, uint64(float64(size)/sending.Seconds()))
		if sending < burstTime && size < BurstBytesMax {
			size *= 2
		} else {
			repeats++
		}
	}
	if d.Machine != nil {
		l.MTU = d.Machine.MTU(ctx, to) // last: the bursts may have discovered a smaller one
	}
	return l
}

// ping returns the shortest of several round trips, and how far the other node's clock is ahead.
func (d *Doctor) ping(ctx context.Context, c *manage.Client) (roundTrip, offset time.Duration, err error) {
	for i := range pings {
		var theirs time.Time
		ctx, cancel := context.WithTimeout(ctx, probeWait)
		ours, start := d.Now(), time.Now()
		err := c.Call(ctx, http.MethodGet, "/v1/doctor/ping", nil, &theirs)
		took := time.Since(start)
		if cancel(); err != nil {
			return 0, 0, err
		}
		if i == 0 || took < roundTrip {
			roundTrip, offset = took, theirs.Sub(ours.Add(took/2))
		}
	}
	return roundTrip, offset, nil
}

// burst downloads zeros from another node, and returns how long that took.
func burst(ctx context.Context, c *manage.Client, size int) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()
	start := time.Now()
	err := c.Download(ctx, io.Discard, http.MethodGet, "/v1/doctor/zeros?bytes="+strconv.Itoa(size))
	return time.Since(start), err
}

// Now reads the clock that other nodes compare theirs with.
func (d *Doctor) Now() time.Time {
	if d.Machine != nil {
		return d.Machine.Now()
	}
	return time.Now()
}

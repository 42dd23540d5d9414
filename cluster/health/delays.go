package health

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// This file says where the time of a VDI's requests goes. Only the wait for the VDI's own limits is
// measured for each request. The rest is inferred from the slowest drive and link that its data
// depends on, since a write waits for all copies.

// Flow is the present traffic of one kind of request.
type Flow struct {
	Requests float64 `json:"requestsPerSec"`
	Bytes    float64 `json:"bytesPerSec"`
	Latency  float64 `json:"latencySeconds" description:"the mean"`
}

// Load is the present traffic of a VDI.
type Load struct {
	Read  Flow `json:"read"`
	Write Flow `json:"write"`
	Flush Flow `json:"flush"`
	// Limited is the time that its requests together wait for its limits in each second.
	Limited float64 `json:"-"`
}

// Total sums the three kinds of requests.
func (l Load) Total() Flow {
	sum := Flow{Requests: l.Read.Requests + l.Write.Requests + l.Flush.Requests, Bytes: l.Read.Bytes + l.Write.Bytes}
	if sum.Requests > 0 {
		sum.Latency = (l.Read.time() + l.Write.time() + l.Flush.time()) / sum.Requests
	}
	return sum
}

// time is what the requests of one second take together, and so also how many are under way.
func (f Flow) time() float64 { return f.Requests * f.Latency }

// Timing is what a node has lately measured.
type Timing struct {
	Drives     []DriveTiming
	RoundTrips map[state.NodeID]time.Duration // behind the data that it sends there
	Background float64                        // bytes a second
}

// DriveTiming is how long one call to a drive takes; 0: not measured.
type DriveTiming struct {
	Path, Class string
	Sync, Read  time.Duration
	Slow        bool // it has the finding DriveSlow
}

// Delay is where most of the time of a VDI's requests goes.
type Delay struct {
	Cause string `json:"cause" enum:"paused,limit,drive,link,background,nodes"`
	Text  string `json:"text" description:"a clause for people; its wording may change"`
	Next  string `json:"next,omitempty" description:"what would shorten it"`
}

const (
	// A drive or a link that takes less is never named: processors take as long.
	noticeable = time.Millisecond
	// leastShare is the part of the time that a cause must explain. It is small because a request
	// often waits for a drive or a link several times.
	leastShare = 0.2
	// backgroundLeast is the rate of one node below which background work is never named.
	backgroundLeast = 4 << 20
)

// suspect is a drive or a link, and the seconds that it explains.
type suspect struct {
	Delay
	time  float64
	fault bool // it has a finding
}

// DelayOf judges one VDI. guests is the traffic of all VDIs in bytes a second. It needs only the
// map and the waits of the facts. If the map is a tenant's view, the answer does not depend on
// timings or guests, which reflect the work of others.
func (f *Facts) DelayOf(vdi *state.VDI, l Load, timings map[state.NodeID]Timing, guests float64) Delay {
	ofTenant := f.Map.ViewerTenant() != ""
	if i := slices.IndexFunc(f.Waits, func(w Waiting) bool { return w.Disk == vdi.Name }); i >= 0 {
		d := Delay{"paused", fmt.Sprintf("requests have waited for %d s", f.Waits[i].Seconds), "`sheep status --all` says what they wait for"}
		if ofTenant {
			d.Next = askOperator
		}
		return d
	}
	total := l.Total()
	if share := min(l.Limited/total.time(), 1); share >= 0.5 && f.Map.LimitsOf(vdi) != (state.DiskLimits{}) {
		return limitDelay(f.Map, vdi, total, share)
	}
	if ofTenant {
		return tenantDelay(total)
	}
	nodes, background, most := f.nodesOf(vdi), 0.0, 0.0
	worst := suspect{Delay: nodesDelay(total), time: leastShare * total.time()}
	for _, id := range nodes {
		background, most = background+timings[id].Background, max(most, timings[id].Background)
		for _, s := range f.suspects(id, nodes, f.Map.Pools[vdi.Pool].Class, timings[id], l) {
			if s.time > worst.time {
				worst = s
			}
		}
	}
	if most >= backgroundLeast && background >= guests && total.Latency >= noticeable.Seconds() && !worst.fault {
		return Delay{"background", fmt.Sprintf("background work at %s/s, which is more than all guests move", units.Human(uint64(background))),
			"it yields to guests down to the settings recovery-floor and scrub-floor, which `sheep cluster set` can lower"}
	}
	return worst.Delay
}

// suspects lists the drives of a node, and its links to the other nodes of a VDI.
func (f *Facts) suspects(id state.NodeID, nodes []state.NodeID, class string, t Timing, l Load) (list []suspect) {
	for _, d := range t.Drives {
		if class != "" && d.Class != class {
			continue
		}
		syncs, reads := explained(d.Sync, l.Flush, l.Write), explained(d.Read, l.Read)
		call, takes := "sync", d.Sync
		if reads > syncs {
			call, takes = "read", d.Read
		}
		list = append(list, suspect{Delay{"drive", fmt.Sprintf("%s: a %s takes %s", f.name(OfDrive(id, d.Path)), call, Span(takes)),
			"check what else uses the drive; `sheep cluster doctor` compares it with the others"}, syncs + reads, d.Slow})
	}
	for _, to := range nodes {
		if takes := t.RoundTrips[to]; takes > 0 {
			list = append(list, suspect{Delay: Delay{"link", fmt.Sprintf("the link from %s to %s: a round trip takes %s", f.name(OfNode(id)), f.name(OfNode(to)), Span(takes)),
				"`sheep cluster doctor` measures the network; a node whose processors are busy looks the same"}, time: explained(takes, l.Read, l.Write, l.Flush)})
		}
	}
	return list
}

// explained is the time of some requests that a step of this duration can account for. Requests
// that are much quicker than the step evidently do not wait for it.
func explained(step time.Duration, flows ...Flow) (seconds float64) {
	for _, f := range flows {
		if step >= noticeable && f.Latency >= step.Seconds()/4 {
			seconds += f.Requests * min(f.Latency, step.Seconds())
		}
	}
	return seconds
}

func limitDelay(m *state.Map, vdi *state.VDI, total Flow, share float64) Delay {
	limits := m.LimitsOf(vdi)
	key, value, twice := "iops", fmt.Sprint(limits.IOPS), fmt.Sprint(2*limits.IOPS)
	if limits.IOPS == 0 || limits.Bandwidth > 0 && total.Bytes/float64(limits.Bandwidth) > total.Requests/float64(limits.IOPS) {
		key, value, twice = "bandwidth", units.Human(uint64(limits.Bandwidth))+"/s", fmt.Sprint(2*limits.Bandwidth>>20, "M")
	}
	whose, next := "its own", fmt.Sprintf("`sheep vdi set %s %s=` removes the limit", Quote(vdi.Name), key)
	if own := vdi.Limits(); key == "iops" && own.IOPS != limits.IOPS || key == "bandwidth" && own.Bandwidth != limits.Bandwidth {
		whose, next = "its tenant's", fmt.Sprintf("`sheep vdi set %s %s=%s` raises it for this VDI, and `sheep tenant set %s --%[2]s %[3]s` for all of the tenant's",
			Quote(vdi.Name), key, twice, Quote(state.TenantOf(vdi.Name)))
	}
	if t := m.Tenant(m.ViewerTenant()); t != nil {
		switch top := t.CeilingOf(vdi); {
		case key == "iops" && top.IOPS == limits.IOPS, key == "bandwidth" && top.Bandwidth == limits.Bandwidth:
			whose, next = "an operator's", "ask an operator for a higher ceiling"
		case key == "iops" && top.IOPS != 0:
			next = fmt.Sprintf("`sheep vdi set %s iops=%d` raises it to the ceiling", Quote(vdi.Name), top.IOPS)
		case key == "bandwidth" && top.Bandwidth != 0:
			next = fmt.Sprintf("`sheep vdi set %s bandwidth=%d` raises it to the ceiling", Quote(vdi.Name), top.Bandwidth)
		}
	}
	return Delay{"limit", fmt.Sprintf("%s limit (%s %s): %.0f %% of the time", whose, key, value, 100*share), next}
}

func nodesDelay(total Flow) Delay {
	if total.Latency < noticeable.Seconds() {
		return Delay{Cause: "nodes", Text: "processing; nothing is slow"}
	}
	return Delay{"nodes", fmt.Sprintf("processing and queues, with %.1f requests under way", total.time()),
		"check the processors of the nodes and of the guest's host, and the network between them"}
}

const askOperator = "ask an operator, who can see the cause"

// tenantDelay takes the place of the drives, the links and the background work.
func tenantDelay(total Flow) Delay {
	if total.Latency < noticeable.Seconds() {
		return nodesDelay(total)
	}
	return Delay{"nodes", fmt.Sprintf("the cluster, with %.1f requests under way", total.time()), askOperator}
}

// nodesOf lists the nodes with copies or shards of a VDI.
func (f *Facts) nodesOf(vdi *state.VDI) []state.NodeID {
	set := map[state.NodeID]bool{}
	f.anyGroup(vdi, func(id state.GroupID) bool {
		g := f.Map.Group(id)
		for _, b := range g.InSync {
			set[b.Node] = true
		}
		for _, holder := range g.Holders {
			set[holder] = true
		}
		return false
	})
	return slices.Sorted(maps.Keys(set))
}

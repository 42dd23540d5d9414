package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

const (
	// Seconds. Leases do not depend on wall clocks, but logs, snapshot rules and certificates do.
	// NTP keeps clocks well within the first limit.
	skewWarning, skewProblem = 1, 300
	// Seconds. Every write takes at least one round trip between nodes.
	roundTripWarning = 0.005
	// Bytes per second: less than half of what Gigabit Ethernet carries.
	throughputWarning = 50 << 20
)

// clocks compares each clock with the median, so that it names the node that is wrong even if that
// node took the measurements.
func (e *examiner) clocks() string {
	var all []*manage.Examination
	for _, x := range e.examined {
		all = append(all, x)
	}
	if len(all) < 2 {
		return notMeasured
	}
	slices.SortStableFunc(all, func(a, b *manage.Examination) int { return cmp.Compare(a.ClockOffset, b.ClockOffset) })
	median := all[(len(all)-1)/2]
	for _, x := range all {
		offset, direction, severity := x.ClockOffset-median.ClockOffset, "ahead of", warning
		if offset < 0 {
			offset, direction = -offset, "behind"
		}
		if offset >= skewProblem {
			severity = problem
		}
		if offset-x.ClockError-median.ClockError >= skewWarning {
			e.found(severity, "synchronize the clocks, for example with `timedatectl set-ntp true`",
				"the clock of %s is %s %s that of %s", e.label(x.Addr), span(offset), direction, e.label(median.Addr))
		}
	}
	return "they differ by " + span(all[len(all)-1].ClockOffset-all[0].ClockOffset)
}

// links iterates over the links that were probed, with the node that probed each.
func (f *Facts) links(yield func(*manage.Node, *manage.LinkProbe) bool) {
	for n, x := range f.examined {
		for i := range x.Links {
			if !yield(n, &x.Links[i]) {
				return
			}
		}
	}
}

func (e *examiner) mtu() string {
	const next = "set the same MTU on all nodes, and at least that on the switches between them"
	users := map[int][]string{}
	for n, l := range e.links {
		if l.Stalls {
			e.found(problem, next, "small packets from %s reach %s, but large ones do not", e.label(l.Peer), n.Label())
		}
		if l.MTU > 0 && !slices.Contains(users[l.MTU], n.Label()) {
			users[l.MTU] = append(users[l.MTU], n.Label())
		}
	}
	sizes := slices.Sorted(maps.Keys(users))
	if len(sizes) == 0 {
		return notMeasured
	}
	if len(sizes) > 1 {
		var groups []string
		for _, size := range sizes {
			groups = append(groups, fmt.Sprintf("%d on %s", size, list(users[size])))
		}
		e.found(warning, next, "the nodes have different MTUs: %s", strings.Join(groups, "; "))
	}
	return fmt.Sprintf("%d on all nodes, and large packets arrive", sizes[0])
}

func (e *examiner) roundTrip() string {
	responds := map[string]bool{}
	for _, x := range e.examined {
		responds[x.Addr] = true
	}
	longest, reported := -1.0, map[[2]string]bool{}
	for n, l := range e.links {
		switch {
		case l.Fault != "" && responds[l.Peer]: // otherwise the check "status" reports the peer
			e.found(problem, "check the routes and firewalls between them", "%s cannot reach %s: %s", n.Label(), e.label(l.Peer), l.Fault)
		case l.Fault != "":
		case l.RoundTrip < roundTripWarning:
			longest = max(longest, l.RoundTrip)
		case !reported[[2]string{l.Peer, n.Addr()}]:
			reported[[2]string{n.Addr(), l.Peer}] = true
			e.found(warning, "keep the nodes in one local network, and look for congestion or an overloaded machine",
				"a round trip between %s and %s takes %s, which adds to every write", n.Label(), e.label(l.Peer), span(l.RoundTrip))
		}
	}
	if longest < 0 {
		return notMeasured
	}
	return "at most " + span(longest)
}

func (e *examiner) throughput() string {
	least := uint64(math.MaxUint64)
	for n, l := range e.links {
		if l.BytesPerSec == 0 {
			continue
		}
		if least = min(least, l.BytesPerSec); l.BytesPerSec < throughputWarning {
			e.found(warning, "check the speed of both interfaces with `ethtool`, the cables, and other traffic on the link",
				"%s receives only %s/s from %s", n.Label(), units.HumanFine(l.BytesPerSec), e.label(l.Peer))
		}
	}
	if least == math.MaxUint64 {
		return notMeasured
	}
	return "at least " + units.HumanFine(least) + "/s"
}

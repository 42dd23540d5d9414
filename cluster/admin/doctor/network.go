package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"net"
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

// weightOf is the severity of a slow link. A node without data may be a distant witness on purpose.
func (f *Facts) weightOf(n *manage.Node, l *manage.LinkProbe) manage.Severity {
	if n.VNodes == 0 || slices.ContainsFunc(f.Nodes, func(o manage.Node) bool { return o.Addr() == l.Peer && o.VNodes == 0 }) {
		return note
	}
	return warning
}

func (e *examiner) mtu() string {
	const next = "set the same MTU on all nodes, and at least that on the switches between them"
	networks := map[string]map[int][]string{} // the nodes that have each MTU
	for n, l := range e.links {
		network := e.networkOf(l)
		if l.Stalls {
			e.found(problem, next, "%ssmall packets from %s reach %s, but large ones do not", network, e.label(l.Peer), n.Title())
		}
		// A witness may be behind a tunnel.
		if l.MTU == 0 || e.weightOf(n, l) == note || slices.Contains(networks[network][l.MTU], n.Title()) {
			continue
		}
		if networks[network] == nil {
			networks[network] = map[int][]string{}
		}
		networks[network][l.MTU] = append(networks[network][l.MTU], n.Title())
	}
	for _, network := range slices.Sorted(maps.Keys(networks)) {
		var groups []string
		for _, size := range slices.Sorted(maps.Keys(networks[network])) {
			groups = append(groups, fmt.Sprintf("%d on %s", size, list(networks[network][size])))
		}
		if len(groups) > 1 {
			e.found(warning, next, "%sthe nodes have different MTUs: %s", network, strings.Join(groups, "; "))
		}
	}
	return perNetwork(networks, func(users map[int][]string) string {
		return fmt.Sprintf("%d on all nodes, and large packets arrive", slices.Sorted(maps.Keys(users))[0])
	})
}

func (e *examiner) roundTrip() string {
	responds := map[string]bool{}
	for _, x := range e.examined {
		responds[x.Addr] = true
	}
	longest, reported := map[string]float64{}, map[[3]string]bool{}
	for n, l := range e.links {
		network := e.networkOf(l)
		switch {
		case l.Fault != "" && responds[l.Peer]: // otherwise the check "status" reports the peer
			_, port, _ := net.SplitHostPort(l.Peer)
			e.found(problem, "check the routes and firewalls between them, for TCP port "+port, "%s%s cannot reach %s: %s", network, n.Title(), e.label(l.Peer), l.Fault)
		case l.Fault != "":
		case l.RoundTrip < roundTripWarning:
			longest[network] = max(longest[network], l.RoundTrip)
		case !reported[[3]string{network, l.Peer, n.Addr()}]:
			reported[[3]string{network, n.Addr(), l.Peer}] = true
			severity, writes := e.weightOf(n, l), "every write"
			if severity == note {
				writes = "the writes of guests on the node without data"
			}
			e.found(severity, "keep the nodes in one local network, and look for congestion or an overloaded machine",
				"%sa round trip between %s and %s takes %s, which adds to %s", network, n.Title(), e.label(l.Peer), span(l.RoundTrip), writes)
		}
	}
	return perNetwork(longest, func(seconds float64) string { return "at most " + span(seconds) })
}

func (e *examiner) throughput() string {
	least := map[string]uint64{}
	for n, l := range e.links {
		if l.BytesPerSec == 0 {
			continue
		}
		network := e.networkOf(l)
		if least[network] = min(cmp.Or(least[network], l.BytesPerSec), l.BytesPerSec); l.BytesPerSec < throughputWarning {
			e.found(e.weightOf(n, l), "check the speed of both interfaces with `ethtool`, the cables, and other traffic on the link",
				"%s%s receives only %s/s from %s", network, n.Title(), units.Human(l.BytesPerSec), e.label(l.Peer))
		}
	}
	return perNetwork(least, func(speed uint64) string { return "at least " + units.Human(speed) + "/s" })
}

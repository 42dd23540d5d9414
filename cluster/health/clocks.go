package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// clockSlack is how far a clock may be from the others. It is well above the error of an answer
// that took seconds. The doctor measures more exactly.
const clockSlack = 10 * time.Second

// findClocks compares each node's clock with the median. If that is not this node's own, the other
// findings go by the median: a wrong clock must not make backups late, or tokens old.
func (v *View) findClocks() {
	peers := v.peers(func(r *Report) bool { return r.ClockAhead != nil })
	if len(peers) < 2 {
		return
	}
	slices.SortStableFunc(peers, func(a, b Peer) int { return cmp.Compare(*a.Report.ClockAhead, *b.Report.ClockAhead) })
	// Of two in the middle, the one nearer to this node's clock counts.
	median := slices.MinFunc(peers[(len(peers)-1)/2:len(peers)/2+1], func(a, b Peer) int {
		return cmp.Compare(a.Report.ClockAhead.Abs(), b.Report.ClockAhead.Abs())
	})
	if ahead := *median.Report.ClockAhead; ahead.Abs() >= clockSlack {
		v.Now = v.Now.Add(ahead)
	}
	for _, p := range peers {
		offset, direction := *p.Report.ClockAhead-*median.Report.ClockAhead, "ahead of"
		if offset < 0 {
			direction = "behind"
		}
		if offset.Abs() >= clockSlack {
			v.observe(Finding{Key: Key{ClockWrong, OfNode(p.ID)},
				Text:     fmt.Sprintf("the clock of %s is %s %s that of %s", p.Addr, Span(offset.Abs()), direction, median.Addr),
				Remedies: Advice("compare `date` on both, and synchronize the wrong clock, for example with `timedatectl set-ntp true`")})
		}
	}
}

package load

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// The tests of this package spell their figures out, so that a change of a threshold fails one.

const (
	ms  = time.Millisecond
	sec = time.Second
)

var start = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// node is how another node answers.
type node struct {
	sign   time.Duration // what a sign of life takes
	trial  time.Duration // what a trial takes; 0: it fails after 8 s
	rate   uint64        // of its link; 0: it does not answer that question
	drives bool          // it says that its drives hold its connections up, and ours are busy too
	detour bool
	mute   bool // nothing but its signs arrives
	away   bool // it is not connected
}

var (
	quick = node{sign: 10 * ms, trial: 50 * ms} // it takes 10 MiB a second
	crawl = node{sign: 600 * ms, trial: 5 * sec, rate: 100 << 10}
)

// court carries out the orders of a judge, which looks every 250 ms.
type court struct {
	Judge
	nodes []node
	peers [8]Peer
	lost  float64
	idle  bool
	busy  bool // a drive of the judging node is

	now     time.Duration
	answers []answer
	orders  map[string][]time.Duration // when each was given, by names such as "out 0"
}

type answer struct {
	at      time.Duration
	deliver func(time.Time)
}

func newCourt(nodes ...node) *court {
	return &court{nodes: nodes, orders: map[string][]time.Duration{}}
}

func (c *court) run(span time.Duration) *court {
	for end := c.now + span; c.now < end; c.now += 250 * ms {
		c.answers = slices.DeleteFunc(c.answers, func(a answer) bool {
			if a.at <= c.now {
				a.deliver(start.Add(a.at))
			}
			return a.at <= c.now
		})
		c.look(start.Add(c.now))
	}
	return c
}

func (c *court) look(now time.Time) {
	seen := make([]Seen, len(c.nodes))
	for i, n := range c.nodes {
		if seen[i] = (Seen{Peer: &c.peers[i], Connected: !n.away, Detour: n.detour}); !n.mute {
			seen[i].Heard = now
		}
	}
	o := c.Look(now, seen, Own{Exchanged: !c.idle, BusyDrive: c.busy, Lost: c.lost})
	c.record("out", o.Out...)
	c.record("back", o.Back...)
	c.record("tell", o.Tell...)
	c.record("dial", o.Dial...)
	c.record("sign", o.AskSign...)
	c.record("trial", o.Trial...)
	if o.SelfSlow {
		c.record("self", 0)
	}
	if o.Cede {
		c.record("cede", 0)
	}
	after := func(d time.Duration, f func(time.Time)) { c.answers = append(c.answers, answer{c.now + d, f}) }
	for _, i := range o.AskSign {
		c.BeginSign(&c.peers[i], now)
		after(c.nodes[i].sign, func(at time.Time) { c.EndSign(&c.peers[i], at, true, false) })
	}
	for _, i := range o.AskRate {
		if n := c.nodes[i]; n.rate > 0 {
			after(ms, func(at time.Time) { c.GotRate(&c.peers[i], at, n.rate, n.drives) })
		}
	}
	for _, i := range o.Trial {
		if took := c.nodes[i].trial; took > 0 {
			after(took, func(at time.Time) { c.EndTrial(now, at, true) })
		} else {
			after(8*sec, func(at time.Time) { c.EndTrial(now, at, false) })
		}
	}
}

func (c *court) record(order string, nodes ...int) {
	for _, i := range nodes {
		name := fmt.Sprint(order, " ", i)
		c.orders[name] = append(c.orders[name], c.now)
	}
}

func (c *court) expect(t *testing.T, order, times string) {
	t.Helper()
	if got := strings.Trim(fmt.Sprint(c.orders[order]), "[]"); got != times {
		t.Errorf("%q was ordered at %q, want %q", order, got, times)
	}
}

func TestR36WhichNodeIsSlow(t *testing.T) {
	late := func(sign time.Duration) node { return node{sign: sign, trial: 50 * ms, rate: 100 << 10} }
	around := func(n node) node { n.detour = true; return n }
	for _, x := range []struct {
		name  string
		nodes []node
		lost  float64
		busy  bool
		out   string // when the first node is taken out; the others never are
	}{
		{name: "all are quick", nodes: []node{quick, quick}},
		{name: "one slow link", nodes: []node{crawl, quick}, out: "1.5s"},
		{name: "all links are full", nodes: []node{crawl, crawl, crawl}},
		{name: "half of the other links are full", nodes: []node{crawl, crawl, quick}},
		{name: "signs just in time", nodes: []node{late(240 * ms), quick}},
		{name: "signs just late", nodes: []node{late(260 * ms), quick}, out: "1.25s"},
		{name: "four times as late as the others", nodes: []node{late(400 * ms), late(100 * ms)}},
		{name: "six times as late", nodes: []node{late(300 * ms), late(50 * ms)}, out: "1.25s"},

		{name: "a full link with a third of the trial's rate", nodes: []node{{sign: 600 * ms, rate: 3 << 20}, quick}},
		{name: "a link with a fifth of it", nodes: []node{{sign: 600 * ms, rate: 2 << 20}, quick}, out: "1.5s"},
		{name: "not even the rate arrives", nodes: []node{{sign: 600 * ms}, quick}, out: "2.25s"},
		{name: "the trial gets no answer", nodes: []node{crawl, {sign: 10 * ms}}},
		{name: "no rate, and no answer to the trial", nodes: []node{{sign: 600 * ms}, {sign: 10 * ms}}},
		{name: "no rate, and a trial of 2.5 s", nodes: []node{{sign: 600 * ms}, {sign: 10 * ms, trial: 2500 * ms}}},
		{name: "no rate, and a trial of 1.5 s", nodes: []node{{sign: 600 * ms}, {sign: 10 * ms, trial: 1500 * ms}}, out: "2.25s"},

		// A drive that stalls a large write stalls its connection, so the link is nearly idle.
		{name: "only its drives stall", nodes: []node{{sign: 600 * ms, rate: 1 << 20}, quick}, out: "1.5s"},
		{name: "all drives are throttled", nodes: []node{{sign: 600 * ms, rate: 1 << 20, drives: true}, quick}, busy: true},
		{name: "they stall its report too", nodes: []node{{sign: 3 * sec}, quick}, busy: true},
		{name: "a slow link beside busy drives", nodes: []node{crawl, quick}, busy: true, out: "1.5s"},

		{name: "no sign comes, but the node talks", nodes: []node{late(time.Hour), quick}, out: "1.25s"},
		{name: "the node is stopped", nodes: []node{{sign: time.Hour, mute: true}, quick}},
		{name: "this process is starved", nodes: []node{crawl, quick}, lost: 0.25},
		{name: "this process is only busy", nodes: []node{crawl, quick}, lost: 0.2, out: "1.5s"},

		{name: "two nodes, and signs of 1.9 s", nodes: []node{late(1900 * ms)}},
		{name: "two nodes, and signs of 3.5 s", nodes: []node{late(3500 * ms)}, out: "3s"},
		{name: "a detour", nodes: []node{around(late(1900 * ms)), quick, quick}},
		{name: "a detour that takes seconds", nodes: []node{around(late(3500 * ms)), quick, quick}, out: "3s"},
		{name: "the only direct path", nodes: []node{crawl, around(quick), around(quick)}},
	} {
		t.Run(x.name, func(t *testing.T) {
			c := newCourt(x.nodes...)
			c.lost, c.busy = x.lost, x.busy
			c.run(time.Minute).expect(t, "out 0", x.out)
			for _, never := range []string{"out 1", "out 2", "back 0", "self 0"} {
				c.expect(t, never, "")
			}
		})
	}
}

func TestHowOftenNodesAreAsked(t *testing.T) {
	full := node{sign: 600 * ms, rate: 10 << 20}
	for _, x := range []struct {
		name         string
		nodes        []node
		span         time.Duration
		order, times string
	}{
		{"quick signs", []node{quick}, 3 * sec, "sign 0", "0s 1.25s 2.5s"},
		{"signs take a twentieth of the time", []node{{sign: 100 * ms}}, 5 * sec, "sign 0", "0s 2.25s 4.5s"},
		{"but pause for 5 s at most", []node{crawl}, 7 * sec, "sign 0", "0s 5.75s"},
		{"four at one look", slices.Repeat([]node{quick}, 5), sec, "sign 3", "0s"},
		{"the fifth at the next", slices.Repeat([]node{quick}, 5), sec, "sign 4", "250ms"},
		{"no trial without a suspect", []node{quick, quick}, 20 * sec, "trial 1", ""},
		{"quick trials", []node{full, quick}, 9 * sec, "trial 1", "250ms 5.25s"},
		{"trials take a fortieth of the time", []node{full, {sign: ms, trial: 250 * ms}}, 15 * sec, "trial 1", "250ms 10.25s"},
		{"a slow node is told", []node{crawl, quick}, 12 * sec, "tell 0", "1.5s 6.5s 11.5s"},
		{"but not one of two", []node{{sign: 3500 * ms}}, 12 * sec, "tell 0", ""},
	} {
		t.Run(x.name, func(t *testing.T) { newCourt(x.nodes...).run(x.span).expect(t, x.order, x.times) })
	}
	c := newCourt(quick, quick)
	c.idle = true
	c.run(time.Minute).expect(t, "sign 0", "")
}

func TestNodeThatReturnsTooEarlyStaysOutLonger(t *testing.T) {
	c := newCourt(quick, quick)
	until := func(n node, slow bool) time.Duration {
		began := c.now
		for c.nodes[0] = n; c.peers[0].Slow() != slow && c.now-began < time.Hour; {
			c.run(250 * ms)
		}
		return c.now - began
	}
	const threeSigns = 2750 * ms
	for i, x := range []struct{ well, pause time.Duration }{
		{0, 10}, {110, 10}, {80, 20}, {0, 40}, {0, 80}, {0, 160}, {0, 320}, {0, 600}, {0, 600},
	} {
		c.run(x.well * sec)
		until(crawl, true)
		if out := until(quick, false); out != x.pause*sec+threeSigns {
			t.Errorf("time %d: the node was out for %v, want %v", i+1, out, x.pause*sec+threeSigns)
		}
	}
}

func TestSlowNodeIsDialed(t *testing.T) {
	c := newCourt(crawl, quick).run(5 * sec)
	c.nodes[0].away, c.nodes[1].away = true, true
	c.run(250*ms).expect(t, "dial 0", "5s")
	c.expect(t, "dial 1", "")
}

func TestNodeBelievesThatItIsSlow(t *testing.T) {
	for name, x := range map[string]struct {
		nodes []node
		self  string
	}{
		"most signs are late": {[]node{crawl, crawl}, "250ms"},
		"half of them are":    {[]node{crawl, quick}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCourt(x.nodes...)
			c.Told(start)
			if c.run(12*sec).SelfSlow() != (x.self != "") || c.run(sec).SelfSlow() {
				t.Error("another node's word does not count for 12 s")
			}
			c.expect(t, "self 0", x.self)
			c.expect(t, "cede 0", x.self)
		})
	}
}

func TestWhoMayBeResynced(t *testing.T) {
	for name, x := range map[string]struct {
		took, age                   time.Duration
		resting, restarted, ok, ask bool
	}{
		"a quick sign":              {took: ms, age: 11 * sec, ok: true},
		"an old one":                {took: ms, age: 12 * sec, ask: true},
		"one from before a restart": {took: ms, restarted: true, ask: true},
		"a late one":                {took: sec, age: sec},
		"that raised no suspicion":  {took: sec, age: 1100 * ms, ok: true},
		"the node rests":            {took: ms, resting: true},
		"it did a second ago":       {took: ms, age: sec, resting: true, ask: true},
	} {
		j, p := new(Judge), new(Peer)
		if !j.BeginSign(p, start) || j.BeginSign(p, start) || !j.EndSign(p, start.Add(x.took), true, x.resting) {
			t.Errorf("%s: two signs are under way, or this is not the first", name)
		}
		if ok, ask := j.KeepsUp(p, start.Add(x.took+x.age), x.restarted); ok != x.ok || ask != x.ask {
			t.Errorf("%s: it keeps up: %v; it is asked: %v", name, ok, ask)
		}
	}
}

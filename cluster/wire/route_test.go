package wire

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/memnet"
)

// probed drives a route with two paths, as the probes do while they hurry.
type probed struct {
	route
	now       time.Time
	due       [2]time.Time // when the answers under way arrive
	resyncing bool
}

const lost = 24 * time.Hour

func newProbed() *probed {
	x := &probed{now: time.Unix(1e9, 0)}
	x.paths = []*path{{state: PathUp}, {state: PathUp, fallback: true}}
	x.run(time.Minute, 0, 0)
	return x
}

// run lets time pass with these round trips. It returns when the current path changed, or 0.
func (x *probed) run(d time.Duration, roundTrips ...time.Duration) (switched time.Duration) {
	was := x.current()
	for i, p := range x.paths {
		if !p.asked.IsZero() && x.due[i].Sub(p.asked) == lost && roundTrips[i] != lost {
			p.asked, x.due[i] = x.now, x.now // a new connection
		}
	}
	for t := pingHurry; t <= d; t += pingHurry {
		x.now = x.now.Add(pingHurry)
		for i, p := range x.paths {
			if !p.asked.IsZero() && !x.now.Before(x.due[i]) {
				x.answer(p, p.asked, x.now)
			}
			if p.asked.IsZero() {
				p.ask(x.now)
				x.due[i] = x.now.Add(roundTrips[i])
			}
		}
		if x.judge(x.now, x.resyncing); switched == 0 && x.current() != was {
			switched = t
		}
	}
	return switched
}

func TestHoldDoublesWithEachRelapse(t *testing.T) {
	x := newProbed()
	for _, hold := range []time.Duration{30, 60, 120, 240, 480, 600, 600} {
		if at := x.run(2*time.Second, lost, 0); at == 0 || at > 500*time.Millisecond {
			t.Fatalf("left the path after %v", at)
		}
		hold *= time.Second
		if at := x.run(hold+time.Minute, 0, 0); at.Round(time.Second) != hold {
			t.Fatalf("returned after %v, want %v", at, hold)
		}
	}
	x.run(holdMax, 0, 0)
	x.run(2*time.Second, lost, 0)
	if at := x.run(holdMax, 0, 0); at.Round(time.Second) != holdMin {
		t.Errorf("after a long calm it returned after %v", at)
	}
}

func TestReturnWaitsForResyncs(t *testing.T) {
	x := newProbed()
	x.run(time.Second, lost, 0)
	x.resyncing = true
	if at := x.run(time.Hour, 0, 0); at.Round(time.Second) != holdMin+resyncWaitMax {
		t.Errorf("returned after %v", at)
	}
}

func TestRecoveringPathReplacesTheLastOne(t *testing.T) {
	x := newProbed()
	x.run(time.Second, lost, 0)
	x.run(time.Second, 0, 0)
	if at := x.run(time.Second, 0, lost); at == 0 {
		t.Error("the route stays on a dead path")
	}
}

func TestGrowingQueueAndSilenceCauseNoSwitch(t *testing.T) {
	x := newProbed()
	for _, ms := range []time.Duration{100, 300, 600, 0, 600} {
		if x.run(5*time.Second, ms*time.Millisecond, 0) != 0 {
			t.Fatalf("a switch at a round trip of %d ms", ms)
		}
	}
	x = newProbed()
	if x.run(time.Minute, lost, lost)+x.run(time.Second, 0, 0) != 0 {
		t.Error("a switch although both paths were silent")
	}
}

func TestPathsPairAddresses(t *testing.T) {
	for _, c := range []struct{ own, theirs, want string }{
		{"10.1.0.1", "", ">main"},
		{"", "10.1.0.2:7", ">main"},
		{"10.1.0.1 10.2.0.1", "10.2.0.2:7 10.1.0.2:7", "10.2.0.1>10.2.0.2:7 10.1.0.1>10.1.0.2:7 >main"},
		{"10.2.0.1", "10.1.0.2:7 10.2.0.2:7", "10.2.0.1>10.2.0.2:7 >main"},
		{"10.1.0.1 10.2.0.1", "10.2.0.2:7", "10.2.0.1>10.2.0.2:7 >main"},
		{"fd00::1", "10.1.0.2:7", ">main"},
		{"10.1.0.1 fd00::1", "[fd00::2]:7 10.1.0.2:7", "fd00::1>[fd00::2]:7 10.1.0.1>10.1.0.2:7 >main"},
		{"10.0.0.1 10.1.0.1", "10.0.0.2:7 10.1.0.2:7", "10.0.0.1>main 10.1.0.1>10.1.0.2:7"},
		// With a prefix length, an address reaches only its subnet: a cable for each pair of nodes.
		{"10.8.12.2/30 10.8.23.1/30", "10.8.12.1:7 10.8.13.1:7", "10.8.12.2>10.8.12.1:7 >main"},
		{"10.8.12.2/30", "10.8.13.1:7", ">main"},
	} {
		var own []OwnAddr
		for _, text := range strings.Fields(c.own) {
			if !strings.Contains(text, "/") {
				text += "/0"
			}
			subnet := netip.MustParsePrefix(text)
			own = append(own, OwnAddr{subnet.Addr(), subnet.Contains})
		}
		var got []string
		for _, p := range pathsTo(PathNode{Addr: "10.0.0.2:7", PeerAddrs: strings.Fields(c.theirs)}, own) {
			got = append(got, fmt.Sprint(p.from, ">", strings.Replace(p.to, "10.0.0.2:7", "main", 1)))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("from %q to %q: %q, want %q", c.own, c.theirs, got, c.want)
		}
	}
}

// A node of another cluster has the peer address of ours.
func TestStrangerIsNotTakenForANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		n.Attach("self", "10.1.0.1")
		n.Attach("stranger", "10.1.0.2")
		for host, addr := range map[string]string{"node": "node:7", "stranger": "10.1.0.2:7"} {
			l, _ := n.Host(host).Listen(addr)
			m := NewMux(l)
			m.Tag = TagOf(host, "node:7")
			frames := m.Listen(PrefaceFrames)
			go m.Serve()
			go func() {
				if nc, err := frames.Accept(); err == nil {
					io.WriteString(nc, host)
					nc.Close()
				}
			}()
			defer m.Close()
		}
		ps := NewPaths(PathsConfig{Net: n.Host("self"), Secure: func(n Network) Network { return n }})
		ps.Update([]OwnAddr{{netip.MustParseAddr("10.1.0.1"), netip.Addr.Is4}}, []PathNode{{UUID: "node", Addr: "node:7", PeerAddrs: []string{"10.1.0.2:7"}}})
		nc, err := ps.Dial("node:7", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		io.WriteString(nc, PrefaceFrames)
		if who, _ := io.ReadAll(nc); string(who) != "node" {
			t.Errorf("connected to %q", who)
		}
		guardian := Greeter{n.Host("self"), map[string]NodeTag{"10.1.0.2:7": TagOf("node", "node:7")}}
		for _, way := range []Network{ps.Info()[0].Net, guardian} {
			if _, err := way.Dial("10.1.0.2:7", time.Second); !errors.Is(err, errStranger) {
				t.Errorf("%T: %v", way, err)
			}
		}
	})
}

// The successor of a node refuses the greetings for that node, so the probes give its paths up.
func TestSuccessorIsReachedAtTheMainAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		n.Attach("self", "10.1.0.1")
		l, _ := n.Host("node").Listen("node:7")
		defer l.Close()
		ps := NewPaths(PathsConfig{Net: n.Host("self"), Secure: func(n Network) Network { return n }})
		ps.Update([]OwnAddr{{netip.MustParseAddr("10.1.0.1"), netip.Addr.Is4}}, []PathNode{{UUID: "old", Addr: "node:7", PeerAddrs: []string{"10.1.0.2:7"}}})
		r := ps.routes["node:7"]
		main := r.paths[1]
		main.fail(time.Now())
		for _, fault := range []error{errProbeOver, errStranger} {
			r.lose(main, time.Now(), fault)
			if _, err := ps.Dial("node:7", time.Second); (err == nil) != (fault == errStranger) {
				t.Errorf("after %q at the main address: %v", fault, err)
			}
		}
		time.Sleep(time.Second) // until the other attempts have ended
	})
}

func FuzzGreeting(f *testing.F) {
	own := TagOf("uuid", net.JoinHostPort("10.0.0.1", "7000"))
	f.Add(own[:])
	f.Add(own[:15])
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		var answer bytes.Buffer
		err := answerGreeting(struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(b), &answer}, own)
		if meant := bytes.HasPrefix(b, own[:]); meant != (err == nil) || meant != (answer.Len() > 0) {
			t.Errorf("%q is answered with %q: %v", b, answer.Bytes(), err)
		}
	})
}

// A node that starts goes through old maps, in which a replaced node has the address. A detour that
// was dialed then must be left like any other, and only probes bring that about.
func TestDetourOfAReplacedNodeIsWatched(t *testing.T) {
	const addr = "a:7000"
	for name, duringDial := range map[string]bool{"after the dial": false, "during the dial": true} {
		ps := NewPaths(PathsConfig{})
		replace := func() { ps.Update(nil, []PathNode{{UUID: "new", Addr: addr, Up: true}}) }
		ps.Update(nil, []PathNode{{UUID: "old", Addr: addr}})
		dialed := ps.routes[addr]
		if duringDial {
			replace()
		}
		ps.learn(dialed, &race{last: attempt{way: way{to: "b:7000", detour: true}, nc: new(closable)}}, true)
		replace()
		if len(ps.Detours()) != 1 || !ps.routes[addr].watched {
			t.Errorf("replaced %s: the detours are %v, and watched is %v", name, ps.Detours(), ps.routes[addr].watched)
		}
	}
}

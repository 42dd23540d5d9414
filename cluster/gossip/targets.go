package gossip

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/door"
	"time"
)

// warnAfter is how long a seed may fail before the log says so: nodes often start together.
const warnAfter = time.Second

// Target is an entry of Config.Join.
type Target struct {
	Addr  string
	Fault string // why no node was reached there; "": one was, perhaps this one
}

// Targets says how joining through each entry of Config.Join has fared.
func (g *Gossip) Targets() (list []Target) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, text := range g.cfg.Join {
		fault, tried := g.faults[text]
		if !tried {
			fault = "it has not answered yet"
		}
		list = append(list, Target{text, fault})
	}
	return list
}

func (g *Gossip) setFault(text, fault string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.faults == nil {
		g.faults = map[string]string{}
	}
	g.faults[text] = fault
}

// report publishes how a seed has fared. It warns once of a seed that has never answered.
func (g *Gossip) report(s *seed, started time.Time) {
	if slices.ContainsFunc(s.at, func(at netip.AddrPort) bool { return g.reached(s, at) }) {
		s.fault, s.quiet = "", true
	}
	g.setFault(s.text, s.fault)
	if !s.quiet && !s.failed && g.ctx.Err() == nil && time.Since(started) >= warnAfter {
		s.quiet = true
		g.log.Warn("cannot join through this address; the node keeps trying", "join", s.text, "why", s.fault, "next", "correct --join, or start that node")
	}
}

// explain says why a join failed. memberlist keeps only the text of its errors.
func (g *Gossip) explain(at netip.AddrPort, err error) string {
	_, own, _ := net.SplitHostPort(g.cfg.Self.Addr)
	text, port, gossip := err.Error(), strconv.Itoa(int(at.Port())), strconv.Itoa(g.cfg.Port)
	switch {
	case port == own:
		return port + " is the admin port, and --join takes the gossip port (" + gossip + " here)"
	case strings.Contains(text, "connection refused"):
		return "no node listens on port " + port + " there"
	case strings.Contains(text, door.ErrStranger.Error()):
		return door.ErrStranger.Error() + ": nodes of different users need --allow-user"
	case strings.Contains(text, "dial tcp"):
		return "the host is down, or a firewall blocks port " + port
	case g.keys.GetPrimaryKey() != nil:
		return "this node is secure, and shares no key with the node there: a new node needs a join token"
	case strings.Contains(text, "encrypt"):
		return "the node there is secure: this one needs --secure and a join token"
	}
	if g.cfg.Door.Shut() {
		return "port " + port + " is no gossip port (" + gossip + " here), or its node admits only another user"
	}
	return "port " + port + " does not answer like a gossip port (" + gossip + " here)"
}

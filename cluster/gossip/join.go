package gossip

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	joinPeriod = time.Second
	// at first: the others may be starting in the same moment
	joinFast      = 100 * time.Millisecond
	joinFastTries = 20
	resolvePeriod = 10 * time.Second // a name that was resolved is so again after this time
)

// resolve is wire.Resolve; tests have names of their own.
var resolve = wire.Resolve

// seed is one host to join through. Its name may stand for several addresses, and for others later.
type seed struct {
	text     string // as Config.Join has it
	fault    string // why the last try failed
	quiet    bool   // it has answered, or the log has said that it does not
	host     string
	port     uint16
	at       []netip.AddrPort
	resolved time.Time              // when at was found out
	failed   bool                   // the last time it was not, which was told
	joined   map[netip.AddrPort]int // where somebody answered, and how many nodes had left by then
}

// join looks for others for as long as this node runs.
func (g *Gossip) join() {
	seeds, started := g.seeds(), time.Now()
	changed := false // what this node is known by
	for try, wait := 1, joinFast; ; try++ {
		g.visitMember()
		for _, s := range seeds {
			g.visit(s)
			g.report(s, started)
		}
		g.visitSuspects(conflictPeriod)
		if try%int(resolvePeriod/joinPeriod) == 0 {
			changed = g.checkKnown(changed)
		}
		if try >= joinFastTries {
			wait = joinPeriod
		}
		select {
		case <-beat.After(wait):
		case <-g.ctx.Done():
			return
		}
	}
}

// visit joins through the addresses of a seed at which no node is known.
func (g *Gossip) visit(s *seed) {
	fresh := g.look(s)
	there := func(at netip.AddrPort) bool { return g.reached(s, at) }
	if !fresh && slices.ContainsFunc(s.at, there) {
		return // whoever is there tells of the others
	}
	for _, at := range s.at {
		if g.ctx.Err() == nil && !there(at) {
			g.tryJoin(s, at)
		}
	}
}

// seeds reads Config.Join. What is no address is told, and left out.
func (g *Gossip) seeds() (list []*seed) {
	for _, text := range g.cfg.Join {
		host, port := strings.Trim(text, "[]"), strconv.Itoa(g.cfg.Port)
		if h, p, err := net.SplitHostPort(text); err == nil {
			host, port = h, p
		}
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 || host == "" {
			g.log.Warn("this address cannot be joined", "join", text, "next", "use HOST or HOST:PORT in --join")
			g.setFault(text, "it is not of the form HOST or HOST:PORT")
			continue
		}
		list = append(list, &seed{text: text, host: host, port: uint16(n), joined: map[netip.AddrPort]int{}})
	}
	return list
}

// look finds out where a seed is, from time to time, and says whether it just did. One that is not
// found any more is looked for where it was.
func (g *Gossip) look(s *seed) bool {
	if time.Since(s.resolved) < resolvePeriod {
		return false
	}
	ips, err := g.resolveSoon(s.host)
	if err != nil {
		if !s.failed && g.ctx.Err() == nil {
			g.log.Warn("cannot resolve a name in --join; retrying", "join", s.host, "error", err,
				"next", "correct the name in --join, or add it to DNS")
		}
		s.failed, s.fault = true, "the name cannot be resolved"
		return false
	}
	s.failed, s.resolved = false, time.Now()
	s.at = s.at[:0]
	for _, ip := range ips {
		s.at = append(s.at, netip.AddrPortFrom(ip, s.port))
	}
	return true
}

// resolveSoon does not let one name hold up the other seeds. A slow lookup continues, and a later
// call gets its result.
func (g *Gossip) resolveSoon(host string) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(g.ctx, joinPeriod)
	defer cancel()
	return resolve(ctx, host)
}

// reached says whether there is nothing to join at an address: the node there is known, or somebody
// answered there, who may be known by another address, and nobody has left since.
func (g *Gossip) reached(s *seed, at netip.AddrPort) bool {
	g.mu.Lock()
	left, answered := s.joined[at]
	answered = answered && left == g.left
	g.mu.Unlock()
	return answered || g.hasMet(at)
}

// tryJoin talks to one address. That a node of another cluster answers there is told; that such a
// node talks to us is not: it may be its mistake.
func (g *Gossip) tryJoin(s *seed, at netip.AddrPort) {
	g.mu.Lock()
	g.foreign = Meta{}
	left := g.left
	g.mu.Unlock()
	_, err := g.ml.Join([]string{at.String()})
	if err == nil {
		s.joined[at] = left
		return
	}
	g.log.Debug("gossip: join", "addr", at, "err", err)
	g.mu.Lock()
	m := g.foreign
	g.mu.Unlock()
	s.fault = g.explain(at, err)
	if m.Cluster != "" {
		s.fault = "the node there belongs to another cluster"
	}
	if m.Cluster != "" && g.cfg.Refused != nil {
		g.cfg.Refused(m.Addr, m.Cluster)
	}
}

// known is the address to be known by; "": the one that gossip listens on.
func (g *Gossip) known() (string, error) {
	if g.cfg.Known == "" || g.cfg.Known == g.cfg.Host {
		return "", nil
	}
	ips, err := resolve(g.ctx, g.cfg.Known)
	own, _ := netip.ParseAddr(g.cfg.Host)
	everywhere := !own.IsValid() || own.IsUnspecified()
	switch {
	case err != nil && !everywhere: // others may know the name
		g.log.Warn("cannot resolve this node's advertised name", "name", g.cfg.Known, "gossip is at", own, "error", err,
			"next", "correct --advertise, or add the name to DNS")
		return "", nil
	case err != nil:
		return "", err
	case slices.Contains(ips, own.Unmap()):
		return "", nil
	}
	return ips[0].String(), nil
}

// checkKnown tells when the name that this node is known by stands for another address than at its
// start: memberlist keeps that one.
func (g *Gossip) checkKnown(told bool) bool {
	if g.cfg.Known == "" || g.cfg.Known == g.cfg.Host {
		return false
	}
	ips, err := g.resolveSoon(g.cfg.Known)
	if err != nil {
		return told
	}
	at := addrPort(g.ml.LocalNode()).Addr()
	if slices.Contains(ips, at) {
		return false
	}
	if !told {
		g.log.Warn("this node's name now resolves to another address, which takes effect at the next restart", "name", g.cfg.Known, "was", at, "is", ips[0],
			"next", "restart this node")
	}
	return true
}

// addrPort is a node's gossip address.
func addrPort(n *memberlist.Node) netip.AddrPort {
	ip, _ := netip.AddrFromSlice(n.Addr)
	return netip.AddrPortFrom(ip.Unmap(), n.Port)
}

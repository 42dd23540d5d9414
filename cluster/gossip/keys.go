package gossip

import (
	"bytes"
	"math/rand/v2"
	"net"
	"slices"
)

// UseKey encrypts all gossip with key from now on, and drops all other gossip. Nodes change keys
// within a moment of each other, and gossip bears the loss of some messages. members are the gossip
// addresses of the cluster's nodes: through them, nodes meet again that have lost each other.
func (g *Gossip) UseKey(key []byte, members []string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members = members
	old := g.keys.GetPrimaryKey()
	if bytes.Equal(old, key) {
		return nil
	}
	if err := g.keys.AddKey(key); err != nil || old == nil {
		return err
	}
	if err := g.keys.UseKey(key); err != nil {
		return err
	}
	return g.keys.RemoveKey(old)
}

// visitMember joins through one of the members, if some are not met.
func (g *Gossip) visitMember() {
	g.mu.Lock()
	var missing []string
	if len(g.met) <= len(g.members) { // met has this node too
		missing = slices.Clone(g.members)
		for _, p := range g.met {
			if i := slices.Index(missing, p.at.String()); i >= 0 {
				missing = slices.Delete(missing, i, i+1)
			}
		}
	}
	g.mu.Unlock()
	if len(missing) == 0 {
		return
	}
	addr := missing[rand.IntN(len(missing))]
	host, port, _ := net.SplitHostPort(addr)
	ips, err := g.resolveSoon(host) // memberlist would need DNS for a name
	for _, ip := range ips {
		if _, err = g.ml.Join([]string{net.JoinHostPort(ip.String(), port)}); err == nil {
			break
		}
	}
	if err != nil {
		g.log.Debug("gossip: join", "addr", addr, "err", err)
	}
}

package trust

import (
	"cmp"
	"context"
	"crypto/hmac"
	"net"
	"net/netip"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// Newcomer is a machine that wants to know whether it could join.
type Newcomer struct {
	UUID string // of its node; "": it has none yet
	// The token's node connects to these, unless they are "". It also sends the token's ID to
	// Gossip by UDP.
	Addr, Gossip string
}

// Preview is what the holder of a valid join token learns without using it.
type Preview struct {
	Cluster   string
	Nodes     []PreviewNode // all that were not removed
	Ping      []byte        // a datagram that their gossip ports answer
	Unreached []string      // the newcomer's addresses to which the token's node could not connect
}

// PreviewNode is a member of that cluster.
type PreviewNode struct {
	ID                       state.NodeID
	UUID, Name, Addr, Gossip string
	Up                       bool
}

// previewDatagrams are sent to a newcomer, since one may be lost.
const previewDatagrams = 3

// Preview tries the token, and changes nothing in the cluster. The error wraps state.ErrWrong if
// the cluster refuses the token.
func (t Token) Preview(ctx context.Context, network wire.Network, n Newcomer) (*Preview, error) {
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	x, err := openExchange(ctx, network, t.Addr, cmp.Or(n.UUID, "newcomer"), key, exchangeTimeout)
	if err != nil {
		return nil, err
	}
	a, err := x.ask(request{Op: opPreview, Token: t.ID, Proof: x.proof(t.secret, asker), Addr: n.Addr, Gossip: n.Gossip})
	switch {
	case a.Final:
		return nil, refuse(state.Wrong, "%v", err)
	case err != nil:
		return nil, err
	case a.Preview == nil || !hmac.Equal(a.Proof, x.proof(t.secret, answerer)):
		return nil, errNotIssuer
	}
	return a.Preview, nil
}

func (m *Member) answerPreview(x *exchange, q *request) (answer, error) {
	token, s, err := m.provenToken(x, q)
	if err != nil {
		return answer{}, err
	}
	const next = "create another with `sheep cluster token create`"
	switch k := m.Trust().Key(x.peer.Subject.CommonName); {
	case k != nil && !k.Removed && !k.Waiting.IsZero(): // an interrupted join has used the token
	case time.Now().After(token.Until):
		return answer{}, refuse(state.Wrong, "the join token has expired: "+next)
	case token.Uses < 1:
		return answer{}, refuse(state.Wrong, "the join token is used up: "+next)
	}
	p := &Preview{Cluster: m.cfg.Node.Cluster(), Unreached: m.callBack(q)}
	if m.cfg.GossipPing != nil {
		p.Ping = m.cfg.GossipPing(m.GossipKey())
	}
	for _, n := range m.cfg.Node.Map().Nodes {
		if !n.Removed {
			p.Nodes = append(p.Nodes, PreviewNode{ID: n.ID, UUID: n.UUID, Name: n.Name, Addr: n.Addr, Gossip: n.Gossip, Up: n.Up})
		}
	}
	return answer{Proof: x.proof(s, answerer), Preview: p}, nil
}

// callBack tries the ports of a newcomer, and returns those that took no connection.
func (m *Member) callBack(q *request) (unreached []string) {
	for _, addr := range []string{q.Addr, q.Gossip} {
		if addr == "" {
			continue
		}
		if c, err := m.cfg.Net.Dial(addr, askTimeout); err != nil {
			unreached = append(unreached, addr)
		} else {
			c.Close()
		}
	}
	if to, err := netip.ParseAddrPort(q.Gossip); err == nil {
		own, _ := netip.ParseAddrPort(m.cfg.Gossip) // gossip is sent from there too
		c, err := net.DialUDP("udp", &net.UDPAddr{IP: own.Addr().AsSlice()}, net.UDPAddrFromAddrPort(to))
		if err != nil { // that address is only advertised
			c, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
		}
		if err == nil {
			defer c.Close()
			for range previewDatagrams {
				c.Write([]byte(q.Token))
			}
		}
	}
	return unreached
}

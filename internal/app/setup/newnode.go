package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// checkPatience is how long a check is repeated that may have failed because of an election, or of
// a member that has just stopped.
const checkPatience = 8 * time.Second

// finalError is the result of a check that would fail again.
type finalError struct{ error }

// IsFinal reports whether repeating the same request cannot help.
func IsFinal(err error) bool {
	_, final := errors.AsType[finalError](err)
	return final
}

// checkNetwork finds out whether the node could listen, and a new one join.
func (p *Plan) checkNetwork(ctx context.Context) (err error) {
	o, token := parseOptions(p.Options), p.request.Join
	host, _, _ := net.SplitHostPort(p.Address)
	gossip := net.JoinHostPort(host, cmp.Or(o.value("--gossip-port"), gossipPort))
	var ports *standIn // nil: they are those of the machine's own node
	if unit, _ := run(ctx, "systemctl", "show", "--value", "-p", "ActiveState", "sheep"); unit == "inactive" || unit == "failed" {
		if ports, err = holdPorts(p.Address, gossip); err != nil {
			return err
		}
		defer ports.close()
	}
	switch {
	case token == nil || p.Cluster != "":
		return nil
	case token.Addr == p.Address:
		return errors.New("the token was created on this machine: use it on the others")
	}
	self := trust.PreviewNode{Name: o.nodeName(), Addr: o.advertised(p.Address), Gossip: o.advertised(gossip)}
	if trust.Loopback(self.Addr) && !trust.Loopback(token.Addr) {
		return fmt.Errorf("other machines cannot reach this one at %s: name another address with --listen", host)
	}
	if p.found.node != nil {
		self.UUID = p.found.node.UUID
	}
	for began := time.Now(); ; {
		p.Notes, err = tryToJoin(ctx, token, self, ports, ports != nil || answers(ctx, p.Address))
		if err == nil || IsFinal(err) || time.Since(began) > checkPatience || wait.Sleep(ctx, retryPause) != nil {
			return err
		}
	}
}

// tryToJoin tries the token, the name, the address and the ports. It tries this machine's TCP ports
// only if something listens there, and UDP only with a stand-in.
func tryToJoin(ctx context.Context, token *trust.Token, self trust.PreviewNode, ports *standIn, listens bool) (notes []string, err error) {
	newcomer := trust.Newcomer{UUID: self.UUID}
	if listens {
		newcomer.Addr, newcomer.Gossip = self.Addr, self.Gossip
	}
	if !answers(ctx, token.Addr) {
		return nil, fmt.Errorf("the token's node does not answer at %s: check that it runs, and that no firewall blocks that port", portName("TCP", token.Addr))
	}
	cluster, err := token.Preview(ctx, wire.TCP{}, newcomer)
	switch {
	case errors.Is(err, state.ErrWrong):
		return nil, finalError{err}
	case err != nil:
		return nil, fmt.Errorf("the node at %s cannot check the token: %w", token.Addr, err)
	}
	if notes, err = checkUnique(self, cluster.Nodes); err != nil {
		return nil, err
	}
	var closed []string
	for _, addr := range cluster.Unreached {
		closed = append(closed, portName("TCP", addr))
	}
	if host, _, _ := net.SplitHostPort(self.Gossip); ports != nil && net.ParseIP(host) != nil && !ports.received(token.ID) {
		closed = append(closed, portName("UDP", self.Gossip))
	}
	if len(closed) > 0 {
		return nil, cannotReach("the node at "+token.Addr, closed)
	}
	up := slices.DeleteFunc(cluster.Nodes, func(n trust.PreviewNode) bool { return !n.Up })
	if closed = closedPorts(ctx, up); ports != nil {
		closed = append(closed, ports.unanswered(up, cluster.Ping)...)
	}
	if len(closed) > 0 {
		return nil, cannotReach("this machine", closed)
	}
	return notes, nil
}

// checkUnique refuses a member's name, by which handovers and power-offs know a host, and a
// member's address. A machine may take both from a node that is down, since the two can never run
// together.
func checkUnique(self trust.PreviewNode, members []trust.PreviewNode) (notes []string, err error) {
	for _, n := range members {
		switch {
		case n.Addr == self.Addr && n.Up:
			return nil, fmt.Errorf("node %d of the cluster runs at %s: give this machine another address", n.ID, n.Addr)
		case n.Addr == self.Addr:
			notes = append(notes, fmt.Sprintf("node %d had this address, and is down. %s after the setup", n.ID, health.ForPredecessor(n.ID)))
		case n.Name != "" && strings.EqualFold(n.Name, self.Name):
			text := fmt.Sprintf("node %d of the cluster, at %s, is named %s too: give this machine a name of its own with `hostnamectl set-hostname NAME`", n.ID, n.Addr, n.Name)
			if !n.Up {
				text += ", unless it replaces that node, which is down. " + health.ForPredecessor(n.ID) + " on a member, and create a new token"
			}
			return nil, finalError{errors.New(text)}
		}
	}
	return notes, nil
}

// Package nodes finds the node that a program asks: in a list of addresses, or in the machine's
// configuration.
package nodes

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	defaultPort = "7000"
	// headStart is how long a node is asked alone before the next one is asked too.
	headStart = 500 * time.Millisecond
	// answerTimeout bounds the wait for one node.
	answerTimeout = 5 * time.Second
)

// Split turns "HOST[:PORT],..." into addresses with ports. A port other than 0 replaces theirs.
func Split(list string, port int) (addrs []string) {
	for word := range strings.SplitSeq(list, ",") {
		if word = strings.TrimSpace(word); word == "" {
			continue
		}
		host, p := hostPort(word)
		if port != 0 {
			p = strconv.Itoa(port)
		}
		addrs = append(addrs, net.JoinHostPort(host, p))
	}
	return addrs
}

func hostPort(word string) (host, port string) {
	host, port, err := net.SplitHostPort(word)
	if err != nil {
		return strings.Trim(word, "[]"), defaultPort
	}
	return host, port
}

// answer is what one node said.
type answer struct {
	addr   string
	serves bool // it holds its lease, so it is in touch with the cluster
	err    error
}

// Choose returns the first of some nodes that serves, or else the first that answers at all. It
// does not ask a single node: the command will. A single name may stand for several nodes.
func Choose(ctx context.Context, addrs []string) (string, error) {
	if len(addrs) == 1 {
		addr := addrs[0]
		if err := awaitName(ctx, addr); err != nil {
			return "", err
		}
		if addrs = wire.Machines(addr); addrs == nil {
			return addr, nil
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(addrs))
	var idle string
	var failure error
	for asked, heard := 0, 0; heard < len(addrs); {
		if asked < len(addrs) {
			addr := addrs[asked]
			go func() { answers <- ask(ctx, addr) }()
			asked++
		}
		select {
		case <-time.After(headStart):
		case a := <-answers:
			heard++
			switch {
			case a.serves:
				return a.addr, nil
			case a.err == nil:
				idle = cmp.Or(idle, a.addr)
			case failure == nil:
				failure = a.err
			case !strings.Contains(failure.Error(), a.err.Error()): // all refuse a token alike
				failure = fmt.Errorf("%w; %w", failure, a.err)
			}
		}
	}
	if idle == "" {
		return "", failure
	}
	return idle, nil
}

// awaitName resolves a name before any time limit begins.
func awaitName(ctx context.Context, addr string) error {
	host := wire.NameOf(addr)
	if host == "" {
		return nil
	}
	if _, err := wire.Resolve(ctx, host); err != nil {
		return &manage.ConnError{Addr: addr, Err: err}
	}
	return nil
}

func ask(ctx context.Context, addr string) answer {
	if err := awaitName(ctx, addr); err != nil {
		return answer{addr: addr, err: err}
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	a := Admin(addr)
	defer a.Close()
	n, err := a.Node(ctx)
	return answer{addr, err == nil && n.Self != nil && n.Self.Lease, err}
}

// FormatHint follows the error of a node that has no cluster. A format is wrong for a node that
// should join one.
const FormatHint = "`sheep cluster format` creates a new cluster; if this node should join one, see `sheep status`"

package wire

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// Sites reuse private subnets, so any machine may answer at a node's peer address. A connection to
// such an address therefore begins with a greeting that names the node. The caller sends nothing
// else until the node has confirmed it. TLS, or the ordinary preface, follows.
//
//	0      4            20         0     1
//	┌──────┬────────────┐          ┌─────┐
//	│ SDN1 │ NodeTag    │   ──▶    │  y  │   any other node closes the connection
//	└──────┴────────────┘          └─────┘
//
// The greeting guards against mistakes. Only TLS guards against attackers.
const (
	PrefaceGreeting = "SDN1"
	greetingOK      = 'y'
)

// NodeTag identifies a node in a greeting.
type NodeTag [16]byte

// TagOf includes the node's main address, which tells it from a restored image at another site.
func TagOf(uuid, addr string) NodeTag {
	sum := sha256.Sum256([]byte(uuid + "@" + addr))
	return NodeTag(sum[:len(NodeTag{})])
}

// errStranger means that a connection was accepted by something other than the expected node.
var errStranger = errors.New("another machine or program answers there")

// dialNode connects to addr, and returns the connection only if the node with this tag answers.
func dialNode(n Network, addr string, tag NodeTag, timeout time.Duration) (net.Conn, error) {
	end := time.Now().Add(timeout)
	nc, err := n.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	nc.SetDeadline(end)
	var answer [1]byte
	if _, err = nc.Write(append([]byte(PrefaceGreeting), tag[:]...)); err == nil {
		_, err = io.ReadFull(nc, answer[:])
	}
	if err == io.EOF || err == nil && answer[0] != greetingOK {
		err = errStranger
	}
	if err != nil {
		nc.Close()
		return nil, fmt.Errorf("greet %s: %w", addr, err)
	}
	nc.SetDeadline(time.Time{})
	return nc, nil
}

// answerGreeting reads what follows PrefaceGreeting, and confirms it if it is the node's own tag.
func answerGreeting(nc io.ReadWriter, own NodeTag) error {
	var tag NodeTag
	if _, err := io.ReadFull(nc, tag[:]); err != nil {
		return err
	}
	if tag != own {
		return errors.New("the greeting is for another node")
	}
	_, err := nc.Write([]byte{greetingOK})
	return err
}

// Greeter is a Network that greets the addresses in Tags, for a process that has no Paths.
type Greeter struct {
	Network
	Tags map[string]NodeTag
}

// Dial implements Network.
func (g Greeter) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	if tag, ok := g.Tags[addr]; ok {
		return dialNode(g.Network, addr, tag, timeout)
	}
	return g.Network.Dial(addr, timeout)
}

package node

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// ErrExposed refuses to open a node to other machines unless somebody has asked for that.
var ErrExposed = errors.New("any machine that can reach it could read and delete every VDI")

// Door guards the ports of a private node until its cluster requires credentials. It is nil if the
// node is not private.
func (n *Node) Door() *door.Door { return n.door }

// openDoor decides who gets in without credentials, before the node listens.
//
//	node                                  on loopback   on a network
//	Config.Insecure                       everybody     everybody
//	new, or created on loopback           the door      refused, unless it requires TLS
//	created on a network, or by 0.11.1    everybody     everybody
//
// The last row keeps existing nodes and their guests running. Config.Users closes it on loopback.
func (n *Node) openDoor() error {
	if _, real := n.cfg.Net.(wire.TCP); !real {
		return nil
	}
	id, loopback := n.dir.get(), trust.Loopback(n.cfg.Listen)
	isNew := id.Cluster == "" && !id.Replacing
	mode, networked := n.trust.Mode(), !loopback && !n.cfg.Insecure
	switch {
	case networked && isNew && mode == state.SecurityOff:
		return fmt.Errorf("it would listen on %s, and %w: use --secure, or --insecure to accept the risk", n.cfg.Listen, ErrExposed)
	case networked && id.Private && mode < state.RequireTLS:
		return fmt.Errorf("it would listen on %s, and %w: first secure its cluster on loopback, up to `sheep cluster secure require`, "+
			"or use --insecure to accept the risk", n.cfg.Listen, ErrExposed)
	}
	// Once it is on a network, a step back to prefer must not keep it from starting.
	settles := isNew || id.Replacing || networked
	if settles && id.Private != loopback {
		if err := n.dir.change(func(id *identity) { id.Private = loopback }); err != nil {
			return err
		}
	}
	private := n.dir.get().Private || len(n.cfg.Users) > 0
	if private && loopback && !n.cfg.Insecure {
		n.door = &door.Door{Users: n.cfg.Users, Logger: n.log, Applies: func() bool { return n.trust.Mode() < state.RequireTLS }}
	}
	return nil
}

// doorGate keeps strangers from raft and from detours. The servers of the other protocols ask the
// door themselves, so that they can answer with the reason.
type doorGate struct {
	wire.Gate
	door *door.Door
}

func (g doorGate) Admit(nc net.Conn, preface string) bool {
	nodesOnly := preface == wire.PrefaceRaft || preface == wire.PrefaceThrough
	if nodesOnly && g.door.Admit(nc.RemoteAddr(), nc.LocalAddr()) != nil {
		return false
	}
	return g.Gate.Admit(nc, preface)
}

// doorNetwork sends nothing to a stranger who listens at the address of a node that is down.
type doorNetwork struct {
	wire.Network
	*membership
}

func (d doorNetwork) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	nc, err := d.Network.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	if err := d.door.AdmitDialed(nc); err != nil {
		return nil, err
	}
	return nc, nil
}

// stranger answers the frames of a caller that the door has refused.
type stranger struct {
	*control
	refusal error
}

func (k *control) connectStranger(nc net.Conn, refusal error) *wire.Conn {
	nc.SetReadDeadline(time.Now().Add(strangerTimeMax))
	return wire.NewConn(limitedConn{nc, io.LimitReader(nc, strangerBytesMax)}, stranger{k, refusal})
}

// Frame ends a client that starts, with the reason. A running client's guest waits until it is let
// in again, as with access.Gate.Frame.
func (s stranger) Frame(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	status := wire.StatusInvalid
	if f.Kind == wire.KindWatch {
		status = wire.StatusDenied
	}
	reply(c, f.Header, status, []byte(s.refusal.Error()), b)
}

package nodes

import (
	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Network is a program's way to one cluster. If this machine's node is among home (host:port), or
// is dialled, root gets a certificate from it.
func Network(home ...string) wire.Network { return trust.NewDialer(trust.DialerConfig{Home: home}) }

// Home is where the machine's configuration has its node.
func Home() []string {
	if own := Configured().Own; own != Loopback {
		return Split(own, 0)
	}
	return nil
}

// Admin returns a client of the node at addr.
func Admin(addr string) *admin.Client { return admin.NewClientOn(Network(Home()...), addr) }

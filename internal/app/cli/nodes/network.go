package nodes

import (
	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Network is a program's way to one cluster, as the user of a token. Without a token root gets a
// certificate from this machine's node, if that is among home (host:port) or is dialled.
func Network(token *access.Token, home ...string) wire.Network {
	if token != nil {
		return &userNetwork{token: token}
	}
	return trust.NewDialer(trust.DialerConfig{Home: home, Own: Configured().OwnNode()})
}

// Home is where the machine's configuration has its node.
func Home() []string {
	if own := Configured().Own; own != Loopback {
		return Split(own, 0)
	}
	return nil
}

// Admin returns a client of the node at addr, with the environment's token.
func Admin(addr string) *manage.Client {
	token, err := Token()
	if err != nil {
		return manage.NewClientOn(noNetwork{err}, addr)
	}
	return manage.NewClientOn(CommandNetwork(token), addr)
}

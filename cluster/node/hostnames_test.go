package node

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

func TestClientsAreNotSentToTheirOwnLoopback(t *testing.T) {
	ip := netip.MustParseAddr
	known := wire.Names{Hosts: map[string][]netip.Addr{"own": {ip("127.0.1.1")}, "peer": {ip("10.0.0.2")}, "no-node": {ip("10.0.0.3")}}}
	for here, want := range map[string]string{
		"127.0.0.1": "map[own:[127.0.1.1] peer:[10.0.0.2]]",
		"10.0.0.1":  "map[own:[10.0.0.1] peer:[10.0.0.2]]",
	} {
		told := namesSeenFrom(ip(here), "own", []string{"own", "peer", "unresolved"}, known)
		if got := fmt.Sprint(told.Hosts); got != want {
			t.Errorf("at %s: got %s, want %s", here, got, want)
		}
	}
}

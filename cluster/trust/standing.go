package trust

import (
	"context"
	"errors"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Standing is what a node is to another one.
type Standing int

const (
	StandingUnknown  Standing = iota // the other node did not answer
	StandingMember                   // both are in one cluster
	StandingRemoved                  // the other node's cluster has removed it
	StandingStranger                 // the other node belongs to another cluster
)

// Removed reports whether the node has learnt of its removal.
func (k *SavedKeys) Removed() bool {
	t := k.member.Trust()
	if t == nil {
		return false
	}
	own := t.Key(k.member.cfg.UUID)
	return own != nil && own.Removed
}

// StandingAt asks the node at an address about the node with these keys, which need not run.
func (k *SavedKeys) StandingAt(ctx context.Context, network wire.Network, addr string) Standing {
	m, t := k.member, k.member.Trust()
	if t == nil {
		return StandingStranger
	}
	x, err := openExchange(ctx, network, addr, m.cfg.UUID, m.held.Load().key, exchangeTimeout)
	if err != nil {
		return StandingUnknown
	}
	a, err := x.ask(request{Op: opStatus})
	switch peer := checkListed(t, x.peer); {
	case err == nil:
		return StandingMember
	case a.Final && (a.Index == 0 || a.Index >= t.Index): // as in fetch
		return StandingRemoved
	case a.Final || a.Error == "" || errors.Is(peer, ErrRemoved):
		return StandingUnknown
	case peer == nil: // its list is older than this node's admission
		return StandingMember
	}
	return StandingStranger
}

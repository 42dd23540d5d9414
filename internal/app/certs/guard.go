package certs

import (
	"context"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// Guard returns the backend for a TCP port. It asks admit about each client that the flags do not
// let in by themselves.
func (s *Security) Guard(b nbd.Backend, admit func(nbd.Peer) error) nbd.Backend {
	if s.Insecure || s.limited { // an access file has decided already
		return b
	}
	return guarded{b, admit}
}

type guarded struct {
	backend nbd.Backend
	admit   func(nbd.Peer) error
}

func (g guarded) check(ctx context.Context) error {
	peer, _ := nbd.PeerFromContext(ctx)
	if peer.TLS != nil && len(peer.TLS.VerifiedChains) > 0 {
		return nil
	}
	return g.admit(peer)
}

func (g guarded) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	if err := g.check(ctx); err != nil {
		return nil, err
	}
	return g.backend.List(ctx)
}

func (g guarded) Info(ctx context.Context, name string) (nbd.ExportInfo, error) {
	if err := g.check(ctx); err != nil {
		return nbd.ExportInfo{}, err
	}
	return g.backend.Info(ctx, name)
}

func (g guarded) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	if err := g.check(ctx); err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	return g.backend.Open(ctx, name)
}

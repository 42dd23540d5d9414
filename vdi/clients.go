package vdi

import (
	"context"

	"github.com/sheepdog-go/sheepdog/nbd"
)

type clientKey struct{}

// WithClient tells a Backend which program has made the connection of ctx, where the caller knows
// that better than nbd.Peer.Client. Connections with the same name write as one client.
func WithClient(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, clientKey{}, name)
}

// clientOf names the program that has made the connection of ctx, or returns "". An address or a
// certificate is not enough, since two guests on one host have the same.
func clientOf(ctx context.Context) string {
	if name, ok := ctx.Value(clientKey{}).(string); ok {
		return name
	}
	peer, _ := nbd.PeerFromContext(ctx)
	if peer.Conn() != nil && peer.Process() == 0 {
		return ""
	}
	return peer.Client()
}

package daemon

import (
	"context"
	"crypto/rand"
	"log/slog"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// connect gives an operation of the HTTP API a client of its own. With the gateway's client it
// would share sessions with the node's guests, and so it would not exclude them from a VDI that
// shrinks.
func (g *gateway) connect(ctx context.Context, f func(*client.Client) error) error {
	id, log := "sheep-"+rand.Text(), slog.New(slog.DiscardHandler)
	connecting, cancel := context.WithTimeout(ctx, openWaitMax)
	defer cancel()
	w, err := client.Watch(connecting, client.WatchConfig{Nodes: []string{g.node.Addr()}, Net: g.node.Net(), ID: id, Logger: log})
	if err != nil {
		return err
	}
	defer w.Close()
	cl, err := client.New(client.Config{Maps: w, Net: g.node.Net(), Propose: w.Propose, Latest: w.Latest, ID: id,
		Owner: "the HTTP API of " + g.node.Addr(), RetainBytesMax: 16 << 20, Logger: log})
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(cl)
}

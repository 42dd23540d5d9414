// Package example runs a real one-node cluster on the loopback interface, for the runnable examples
// of other packages. A program of yours uses the address of one of your nodes instead.
package example

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Log discards everything.
var Log = slog.New(slog.DiscardHandler)

// Cluster is a formatted cluster with one empty VDI of 8 MiB, named "demo".
type Cluster struct {
	Addr string // of its node

	node *daemon.Node
	dir  string
}

// Start returns once the cluster is running. It panics on errors.
func Start() *Cluster {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	free := must(net.Listen("tcp", "127.0.0.1:0"))
	free.Close()
	c := &Cluster{Addr: free.Addr().String(), dir: must(os.MkdirTemp("", "sheep-example-"))}
	c.node = must(daemon.Start(ctx, daemon.Options{Node: node.Config{Dirs: []string{c.dir}, Listen: c.Addr, VNodes: 64,
		Store:  objstore.Config{SegmentBytes: 4 << 20, ReserveBytes: 4 << 20},
		Finder: func(gossip.Meta, func()) (node.Finder, error) { return alone{}, nil }}}, Log))
	a := manage.NewClient(c.Addr)
	defer a.Close()
	check(a.Format(ctx, manage.FormatRequest{Copies: 1, PGs: 4}))
	for must(a.Condition(ctx)).Is != manage.Running {
		time.Sleep(20 * time.Millisecond)
	}
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "demo", Size: 8 << 20}})
	return c
}

// Snapshot returns once a VDI has a snapshot with this tag.
func (c *Cluster) Snapshot(name, tag string) {
	begun := c.do(state.Command{CloseVDI: &state.CloseVDI{Name: name, Tag: tag}})
	for m := c.node.Map(); m.Index < begun.Index || m.VDI(begun.Vid).State != state.Frozen; m = c.node.Map() {
		check(c.node.WaitApplied(context.Background(), m.Index+1))
	}
}

func (c *Cluster) do(cmd state.Command) state.Result {
	cmd.ID, cmd.Time = rand.Text(), time.Now()
	result := must(c.node.Propose(context.Background(), &cmd))
	check(result.Err())
	return result
}

// Connect returns a client, as the example of package client builds one, and its source of maps.
// Close both.
func (c *Cluster) Connect() (*client.Client, *client.Watcher) {
	id := rand.Text()
	w := must(client.Watch(context.Background(), client.WatchConfig{Nodes: []string{c.Addr}, Net: wire.TCP{}, ID: id, Logger: Log}))
	return must(client.New(client.Config{Maps: w, Net: wire.TCP{}, Propose: w.Propose, Latest: w.Latest, ID: id, Logger: Log})), w
}

// Stop stops the node and deletes its data.
func (c *Cluster) Stop() {
	defer os.RemoveAll(c.dir)
	check(c.node.Stop(context.Background()))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// alone replaces gossip, which would need a second port.
type alone struct{}

func (alone) Met() []gossip.Meta            { return nil }
func (alone) Addr(string) string            { return "" }
func (alone) Update(gossip.Meta)            {}
func (alone) UseKey([]byte, []string) error { return nil }
func (alone) Clones() []string              { return nil }
func (alone) Targets() []gossip.Target      { return nil }
func (alone) Close()                        {}

package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/page"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/internal/membudget"
	"github.com/sheepdog-go/sheepdog/internal/version"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/portal"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog/server"
)

// drainTimeout bounds how long NBD clients are still served when the node stops: what is under way,
// and the last flush of disks they had open.
const drainTimeout = 10 * time.Second

// Node is a running daemon: a node (frames and raft; see cluster/node) with its NBD servers and its
// admin API.
type Node struct {
	*node.Node
	options  *Options
	given    Options // as Start got them
	gateway  *gateway
	nbd      nbdServers
	sheepdog *server.Server
	admin    *admin.Server
	log      *slog.Logger
	started  time.Time

	told     chan struct{} // closed when the admin API says stop
	tellOnce sync.Once
	broken   chan error // a server that ended by itself
	serving  sync.WaitGroup
	settling sync.WaitGroup // what is done in the background
	unsettle context.CancelFunc
	stopOnce sync.Once
	stopErr  error
}

// roomPause is how long a start waits before it is tried again on a full file system.
const roomPause = time.Second

// Start starts a node with all its servers. It returns when clients can connect; whatever is in the
// way (a port, a directory) is an error here, but for a full file system: it waits for room, until
// ctx ends.
func Start(ctx context.Context, options Options, log *slog.Logger) (*Node, error) {
	o := options.complete(log)
	for said := false; ; said = true {
		n, err := start(ctx, o, log)
		if err == nil {
			n.given = options
		}
		if !vfs.NoRoom(err) {
			return n, err
		}
		if !said {
			log.Error("no space to start; waiting for free space", "directories", o.Node.Dirs, "err", err,
				"next", "free space on that file system")
		}
		if wait.Sleep(ctx, roomPause) != nil {
			return nil, err
		}
	}
}

func start(ctx context.Context, o *Options, log *slog.Logger) (*Node, error) {
	n := &Node{options: o, log: log, started: time.Now(), told: make(chan struct{}), broken: make(chan error, 5)}
	if err := o.resolve(ctx); err != nil {
		return nil, err
	}
	if err := o.checkBefore(ctx); err != nil {
		return nil, err
	}
	// first: a node that cannot serve its clients shall not join the cluster
	listeners, err := o.listenNBD(ctx, log)
	if err != nil {
		return nil, err
	}
	port, err := o.listenNVMe(ctx)
	if err != nil {
		closeAll(listeners)
		return nil, err
	}
	cfg, err := o.nodeConfig(listeners)
	if err == nil {
		cfg.Events = true
		n.Node, err = node.Start(cfg)
	}
	if err != nil {
		closeAll(listeners)
		port.close()
		return nil, err
	}
	n.gateway = newGateway(n.Node, o, log)
	requests := newRequestCounters()
	n.nbd, err = newNBDServers(o, o.nbdConfig(log, requests, n.gateway), n.gateway, listeners)
	if err = cmp.Or(err, n.checkDoor()); err != nil {
		closeAll(listeners)
		port.close()
		return nil, errors.Join(err, n.Node.Stop(ctx))
	}
	n.gateway.keepClaims(listeners)
	local := &localNode{n.Node, n}
	n.admin = admin.New(local, admin.Config{Features: local.features(), Network: n.AdminNet(), Logger: log, Traffic: &n.gateway.traffic, Page: page.Serve, Gate: n.Gate(), Door: n.Door(),
		Data: &image.Mover{Connect: n.gateway.connect}, Connections: o.Node.Connections,
		Metrics: append(append(n.nbd.metrics(), n.gateway.portalMetrics()...), requests.all(), admin.Limits(n.Map, n.gateway.limited))})
	n.serve(func() error { return n.admin.Serve(n.HTTP()) })
	for _, l := range listeners {
		n.serve(func() error { return n.nbd.behind(l).Serve(o.Node.Connections.Listen(l)) })
	}
	if n.gateway.portal != nil {
		n.serve(func() error { return n.gateway.portal.Serve(o.Node.Connections.Listen(n.guardNVMe(port.listener))) })
	}
	n.sheepdog = n.serveSheepdog()
	settle, cancel := context.WithCancel(context.Background())
	n.unsettle = cancel
	n.settling.Go(func() { n.joinByToken(settle) })
	n.settling.Go(func() { n.revive(settle) })
	n.settling.Go(func() { n.paceScrub(settle) })
	if o.MemoryBytes != 0 {
		n.settling.Go(func() { membudget.Share(settle, o.Node.Store.Memory, log) })
	}
	n.settling.Go(func() {
		if err := n.checkAfter(settle); err != nil {
			n.broken <- err
		}
	})
	n.settling.Go(func() {
		if n.registered(settle) {
			n.gateway.open(n.sheepdog.Start)
			n.gateway.serveDirect(requests)
			n.warnOfWeaknesses()
			portal.Announce(settle, nodeMaps{n.Node}, port.addr)
		}
	})
	log.Info("node started", "version", version.String(), "address", n.Addr(), "directories", o.Node.Dirs, "nbd", o.Node.NBD, "socket", o.Socket.Path, "uuid", n.UUID())
	n.warnOfSecurity()
	return n, nil
}

// serve runs a server until it ends; if that is by itself, the node stops.
func (n *Node) serve(f func() error) {
	n.serving.Go(func() {
		if err := f(); err != nil {
			n.broken <- err
		}
	})
}

// Wait returns when ctx ends or the admin API says so, or with an error when the node cannot go on.
func (n *Node) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.told:
		return nil
	case err := <-n.broken:
		return err
	case <-n.Done():
		return n.Err()
	}
}

// tell makes Wait return.
func (n *Node) tell() { n.tellOnce.Do(func() { close(n.told) }) }

// Stop ends everything in the order in which it depends on each other. It may be called more than
// once.
func (n *Node) Stop(ctx context.Context) error {
	n.stopOnce.Do(func() {
		n.unsettle()
		n.settling.Wait()
		drain, cancel := context.WithTimeout(ctx, n.drainTime())
		defer cancel()
		n.gateway.claims.Stop()
		var closing sync.WaitGroup
		closing.Go(func() { n.sheepdog.Close(drain) })
		closing.Go(func() { n.gateway.stopPortal(drain) })
		closing.Go(func() { n.gateway.stopDirect(drain) })
		if err := n.nbd.Shutdown(drain); err != nil {
			n.log.Warn("some NBD requests were still pending at shutdown", "err", err,
				"next", "check the guests that used this node")
		}
		closing.Wait()
		n.gateway.close(drain)
		n.admin.Shutdown(drain)
		n.stopErr = n.Node.Stop(ctx)
		n.sheepdog.Wait()
		n.serving.Wait()
		n.log.Info("node stopped", "address", n.Addr())
	})
	return n.stopErr
}

// Crash ends everything as a kill does, for simulations: nobody is told but by its connections.
func (n *Node) Crash() {
	n.stopOnce.Do(func() {
		n.unsettle()
		now, cancel := context.WithCancel(context.Background())
		cancel()
		n.sheepdog.Close(now)
		n.Node.Crash()
		n.nbd.Shutdown(now)
		n.gateway.close(now)
		n.admin.Shutdown(now)
		n.settling.Wait()
		n.gateway.stopPortal(now)
		n.gateway.stopDirect(now)
		n.sheepdog.Wait()
		n.serving.Wait()
	})
}

// Client is what the node serves its NBD clients with; nil until the node has its number.
func (n *Node) Client() *client.Client {
	if s := n.gateway.ready.Load(); s != nil {
		return s.client
	}
	return nil
}

// rootCause is the errno in what package net says at length.
func rootCause(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		return op.Err
	}
	return err
}

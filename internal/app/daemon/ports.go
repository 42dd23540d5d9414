package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// nbdServers are a node's two ways to the same exports: TCP, with TLS and the list of who may open
// what as the flags say, and unix sockets, which their file modes guard.
type nbdServers struct {
	tcp, local *nbd.Server
	tls        *tls.Config // of tcp; nil without
}

func newNBDServers(o *Options, cfg nbd.Config, b *gateway, listeners []net.Listener) (s nbdServers, err error) {
	if s.local, err = nbd.NewServer(cfg, b); err != nil {
		return s, err
	}
	if cfg, err = o.Security.Apply(cfg, cfg.Logger); err != nil {
		return s, err
	}
	s.tls = cfg.TLS
	if o.Security.OfCluster {
		cfg.TLS, cfg.Authorize = b.node.Trust().ServerConfig(), b.usersOnly
		if slices.ContainsFunc(listeners, beyondLoopback) {
			cfg.TLSMode = nbd.TLSRequired
		}
	}
	if cfg.TLSMode == nbd.TLSOff { // users' certificates count as soon as the cluster is secured
		member := b.node.Trust()
		cfg.TLS, cfg.OfferTLS = member.ServerConfig(), func() bool { return !member.NotAfter().IsZero() }
	}
	s.tcp, err = nbd.NewServer(cfg, o.Security.Guard(b, b.atDoor))
	return s, err
}

// atDoor refuses the strangers at a private node's NBD port. A user of a cluster that is being
// secured is no stranger.
func (g *gateway) atDoor(p nbd.Peer) error {
	door := g.node.Door()
	if !door.Shut() || p.TLS != nil && g.node.Gate().NBDCaller(p.Addr, p.LocalAddr(), p.TLS, false).Kind == trust.Client {
		return nil
	}
	return door.Admit(p.Addr, p.LocalAddr())
}

// usersOnly guards a port with the cluster's certificates while the gate still admits strangers.
// That port may be on another network than the nodes.
func (g *gateway) usersOnly(p nbd.Peer, _ string) error {
	gate := g.node.Gate()
	if p.TLS != nil && gate.Security() < state.RequireTLS && gate.NBDCaller(p.Addr, p.LocalAddr(), p.TLS, false).Kind != trust.Client {
		return &access.Denial{Why: "this port needs a certificate from `sheep access certificate`"}
	}
	return nil
}

func beyondLoopback(l net.Listener) bool {
	at, ok := l.Addr().(*net.TCPAddr)
	return ok && !at.IP.IsLoopback()
}

// metrics are those that only a node with TLS has.
func (s nbdServers) metrics() []admin.Metrics {
	if s.tls == nil {
		return nil
	}
	return []admin.Metrics{admin.CertificateExpiry(func() time.Time { return certs.NotAfter(s.tls) })}
}

// behind is the server for a listener.
func (s nbdServers) behind(l net.Listener) *nbd.Server {
	if l.Addr().Network() == "unix" {
		return s.local
	}
	return s.tcp
}

// Shutdown drains both.
func (s nbdServers) Shutdown(ctx context.Context) error {
	local := make(chan error, 1)
	go func() { local <- s.local.Shutdown(ctx) }()
	return errors.Join(s.tcp.Shutdown(ctx), <-local)
}

// listenNBD opens the ports for NBD clients: those that systemd passed, or else those that the
// flags name.
func (o *Options) listenNBD(ctx context.Context, log *slog.Logger) (list []net.Listener, err error) {
	if _, err := o.Security.Apply(nbd.Config{}, slog.New(slog.DiscardHandler)); err != nil {
		return nil, err // before the node joins
	}
	list, err = nbd.SystemdListeners()
	if err != nil {
		return nil, err
	}
	if len(list) > 0 {
		return list, o.checkPassed(ctx, list)
	}
	if o.nbd != "" {
		if o.Node.Net == nil {
			if err := o.Security.Check(ctx, o.nbd); err != nil {
				return nil, err // a name may stand for something else than when the flags were read
			}
		}
		l, err := o.network().Listen(o.nbd)
		if err != nil {
			return nil, fmt.Errorf("listen for NBD clients on %s: %w", o.Node.NBD, rootCause(err))
		}
		list = append(list, l)
	}
	if o.Socket.Path != "" {
		l, err := o.listenUnix(o.Socket, log)
		if err != nil {
			closeAll(list)
			return nil, err
		}
		list = append(list, l)
	}
	return list, nil
}

// checkPassed refuses ports from systemd that the flags would not open.
func (o *Options) checkPassed(ctx context.Context, list []net.Listener) error {
	for _, l := range list {
		if l.Addr().Network() == "unix" {
			continue
		}
		if err := o.Security.Check(ctx, l.Addr().String()); err != nil {
			closeAll(list)
			return fmt.Errorf("socket from systemd: %w", err)
		}
	}
	return nil
}

func closeAll(list []net.Listener) {
	for _, l := range list {
		l.Close()
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/bind"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// parseSecurity checks the flags that say who may connect by TCP.
func parseSecurity(c *cli.Context, o *options) (err error) {
	if o.users, err = cliflags.AllowedUsers(c); err != nil {
		return usageError{err}
	}
	if o.security, err = certs.FromFlags(c, ""); err == nil {
		o.security.OneVDI = true
	}
	if err == nil && o.socket.Path == "" && !o.device.wanted {
		if err = o.security.Check(c.Context, o.bind); wire.Unanswered(err) {
			err = nil // it is asked again before it counts
		}
	}
	if err == nil && (o.socket.Path != "" || o.device.wanted) && (o.security.Mode != nbd.TLSOff || o.security.Insecure) {
		return usageError{errors.New("TLS requires -b HOST: a unix socket is protected by its mode")}
	}
	if errors.Is(err, certs.ErrUsage) {
		return usageError{err}
	}
	return err
}

// ports are the listeners, each with the server behind it: one for TCP, with TLS as the flags say,
// and one for unix sockets, which their modes guard.
type ports struct {
	list       []net.Listener
	tcp, local *nbd.Server
}

// openPorts opens the sockets that systemd passed, or else the one that the flags ask for. private
// says whether strangers are refused there.
func openPorts(ctx context.Context, o *options, b nbd.Backend, private func() bool, r *routing, observe nbd.Observer, log *slog.Logger) (*ports, error) {
	cfg := bounded(nbd.Config{Logger: log, Observe: observe, QuietDrain: true, HandshakeTimeout: o.shaking})
	cfg = limit(cfg, o.clients)
	local, err := nbd.NewServer(r.configure(cfg), b)
	if err != nil {
		return nil, err
	}
	if cfg, err = o.security.Apply(cfg, log); err != nil {
		return nil, err
	}
	d := &door.Door{Users: o.users, Applies: private, Logger: log}
	tcp, err := nbd.NewServer(cfg, o.security.Guard(b, func(p nbd.Peer) error { return d.Admit(p.Addr, p.LocalAddr()) }))
	if err != nil {
		return nil, err
	}
	p := &ports{tcp: tcp, local: local}
	if p.list, err = systemdListeners(); err != nil {
		return nil, err
	}
	for _, l := range p.list {
		if l.Addr().Network() == "unix" {
			continue
		}
		if r != nil {
			p.close()
			return nil, usageError{errors.New("--direct works only with unix sockets, but systemd has passed another")}
		}
		if err := o.security.Check(ctx, l.Addr().String()); err != nil {
			p.close()
			return nil, fmt.Errorf("socket from systemd: %w", err)
		}
	}
	if len(p.list) == 0 {
		l, err := listen(ctx, o, log)
		if err != nil {
			return nil, err
		}
		p.list = []net.Listener{l}
	}
	if err := p.route(o, r); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// route puts the listeners behind --direct, and adds that of --plain-socket.
func (p *ports) route(o *options, r *routing) error {
	if r == nil {
		return nil
	}
	for i, l := range p.list {
		p.list[i] = r.Listener(l, func(c net.Conn) bool { return r.node.keeper.Stays(c, !o.unasked) })
	}
	if o.plain == "" {
		return nil
	}
	socket := o.socket
	socket.Path = o.plain
	l, err := listenUnix(socket)
	if err == nil {
		p.list = append(p.list, r.Plain(l))
	}
	return err
}

func listenUnix(socket nbd.UnixSocket) (net.Listener, error) {
	if err := bind.MakeSocketDir(filepath.Dir(socket.Path)); err != nil { // /run may be empty
		return nil, fmt.Errorf("create a directory for the socket: %w", err)
	}
	return nbd.ListenUnix(socket)
}

// listen opens the socket that the flags ask for.
func listen(ctx context.Context, o *options, log *slog.Logger) (net.Listener, error) {
	if o.socket.Path != "" {
		return listenUnix(o.socket)
	}
	at, err := bind.Address(ctx, o.bind, log)
	if err == nil {
		err = o.security.Check(ctx, at)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for NBD clients: %w", err)
	}
	l, err := net.Listen("tcp", at)
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w; a node may have that port: use a unix socket with -k PATH, or another port with -p", err)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for NBD clients: %w", err)
	}
	return l, nil
}

func (p *ports) close() {
	for _, l := range p.list {
		l.Close()
	}
}

// serve serves all of them; the first that ends is told.
func (p *ports) serve() <-chan error {
	served := make(chan error, len(p.list))
	for _, l := range p.list {
		server := p.tcp
		if l.Addr().Network() == "unix" {
			server = p.local
		}
		go func() { served <- server.Serve(l) }()
	}
	return served
}

// shutdown drains.
func (p *ports) shutdown(ctx context.Context) error {
	local := make(chan error, 1)
	go func() { local <- p.local.Shutdown(ctx) }()
	return errors.Join(p.tcp.Shutdown(ctx), <-local)
}

package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const joinPause = time.Second

// joinByToken tries until the cluster answers. A node that has a cluster ignores its token.
func (n *Node) joinByToken(ctx context.Context) {
	for said := ""; n.options.JoinToken != nil; {
		switch err := n.Join(ctx, *n.options.JoinToken); {
		case err == nil || errors.Is(err, fs.ErrExist) || ctx.Err() != nil:
			return
		case errors.Is(err, state.ErrWrong):
			n.broken <- fmt.Errorf("it cannot join: %w", err)
			return
		case err.Error() != said:
			said = err.Error()
			n.log.Warn("cannot join with the token; the node keeps trying", "err", err, "next", "start that node, or name another with --join")
		}
		wait.Sleep(ctx, joinPause)
	}
}

// checkDoor fails if a private node would refuse everybody, itself included.
func (n *Node) checkDoor() error {
	if n.Door().Shut() && !trust.KernelNamesOwners(n.options.Node.Listen) {
		return errors.New("the kernel does not report the owners of sockets, so the node cannot tell its own user from others: " +
			"run `modprobe tcp_diag`, or use --insecure to admit all local users")
	}
	return nil
}

// warnOfSecurity says at the start if anybody may do everything, or nobody anything.
func (n *Node) warnOfSecurity() {
	if n.options.Node.Net != nil {
		return // nobody reaches a simulation
	}
	if sec := n.admin.Security(); sec.Warning != "" {
		n.log.Warn(sec.Warning, "next", sec.Next)
	}
	openToLocals := trust.Loopback(n.options.Node.Listen) && n.Door() == nil && n.Trust().Mode() == state.SecurityOff
	if openToLocals && !n.options.Node.Insecure {
		n.log.Warn("every local user has full access to this node", "next", "restart it with --allow-user root, or with the users of its guests")
	}
	if n.options.Node.Secure && n.Cluster() == "" && !trust.KernelNamesOwners(n.options.Node.Listen) {
		n.log.Warn("the kernel does not report the owners of sockets, so this new node refuses root too", "next", "run `modprobe tcp_diag`, and allow this daemon AF_NETLINK")
	}
	if n.options.APICert != "" && n.Trust().Mode() == state.SecurityOff {
		n.log.Warn("--api-cert has no effect yet: an open cluster does not answer https", "next", "secure the cluster with `sheep cluster secure`")
	}
	if n.options.Node.Secure && n.Trust().Mode() == state.SecurityOff {
		n.log.Warn("--secure has no effect: this node belongs to an open cluster", "next", "secure the cluster with `sheep cluster secure`")
	}
}

// warnOfWeaknesses logs the notes of a secure cluster's status. It needs the cluster map.
func (n *Node) warnOfWeaknesses() {
	for _, note := range n.admin.Security().Notes {
		n.log.Warn(note.Text, "next", note.Next)
	}
}

// nodeConfig completes Options.Node with the operator's certificate, and with an NBD port that
// systemd has passed: the status warns of the ports that the cluster map lists.
func (o *Options) nodeConfig(listeners []net.Listener) (cfg node.Config, err error) {
	cfg = o.Node
	cfg.CheckNewDrive = o.checkNewDrive
	cfg.OpenProtocol = o.Sheepdog == ReachAll
	for _, l := range listeners {
		if cfg.NBD == "" && l.Addr().Network() == "tcp" {
			cfg.NBD = l.Addr().String()
		}
	}
	if o.APICert != "" {
		cfg.APICertificate, err = certs.Pair(o.APICert, o.APIKey, cfg.Logger)
	}
	return cfg, err
}

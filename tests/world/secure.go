package world

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// User is the user that programs and guests of a secure cluster act as. It has the role client, and
// may write every VDI, unless Options.Tenant is set.
const User = "guests"

// joinPause is the time between two attempts to join a blank node to a secure cluster.
const joinPause = 50 * time.Millisecond

// formatSecure founds a secure cluster on the first machine, which is the only one that runs, and
// creates User.
func (w *World) formatSecure(q manage.FormatRequest) error {
	founder := w.Machine(0)
	n := founder.Node()
	// A blank node trusts the owner of a real socket, which a simulated network does not have.
	if err := n.FormatWith(w.Ctx, q.Command(), nil); err != nil {
		return err
	}
	authority := n.Trust().Authority()
	token, err := access.NewToken(User, trust.Fingerprint(authority.PublicKey))
	if err != nil {
		return err
	}
	create := &state.Command{SetUser: &state.SetUser{Name: User, Create: true, Tenant: w.options.Tenant, AddToken: &state.UserToken{Key: token.Fingerprint()}}}
	commands := []*state.Command{create, {SetGrants: &state.SetGrants{User: User, Grant: []state.Grant{{Pattern: "*", Write: true}}}}}
	if w.options.Tenant != "" {
		commands = []*state.Command{{SetTenant: &state.SetTenant{Tenant: w.options.Tenant, Create: true}}, create}
	}
	for _, cmd := range commands {
		if _, err := w.Try(time.Minute, cmd); err != nil {
			return fmt.Errorf("create the user %s: %w", User, err)
		}
	}
	signed, err := founder.Admin().Login(w.Ctx, token)
	if err != nil {
		return fmt.Errorf("log in as %s: %w", User, err)
	}
	cert := &tls.Certificate{Certificate: [][]byte{signed.Certificate}, PrivateKey: token.Key}
	w.user.Store(&trust.DialerConfig{Authority: authority, Certificate: cert})
	return nil
}

// asUser returns a network on which a client has User's credentials; nil in an open cluster.
func (w *World) asUser(n wire.Network) *trust.Dialer {
	user := w.user.Load()
	if user == nil {
		return nil
	}
	cfg := *user
	cfg.Net = n
	return trust.NewDialer(cfg)
}

// JoinToken creates a token for one node, on any node that has a quorum.
func (w *World) JoinToken(ctx context.Context) (token trust.Token, err error) {
	err = errors.New("no node of the cluster runs")
	for _, m := range w.Machines() {
		if _, serves := m.Serves(); !serves {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		var made manage.JoinToken
		made, err = m.Admin().CreateJoinToken(ctx, manage.JoinTokenRequest{})
		cancel()
		if err == nil {
			return trust.ParseToken(made.Token)
		}
	}
	return token, err
}

// admit joins a blank node to the secure cluster, as an operator does with `sheep cluster join`. It
// retries until the node is a member or its process ends.
func (w *World) admit(p *process, signalled context.Context) {
	node := func() *daemon.Node { // a restart replaces it
		w.mu.Lock()
		defer w.mu.Unlock()
		return p.Node
	}
	for signalled.Err() == nil && w.Ctx.Err() == nil && node().Cluster() == "" && node().Trust().Trust() == nil {
		if token, err := w.JoinToken(signalled); err == nil && node().Join(signalled, token) == nil {
			return
		}
		select {
		case <-p.ended:
			return
		case <-time.After(joinPause):
		}
	}
}

// root is the network of root's `sheep` on a machine. In a secure cluster it gets its certificate
// from the machine's node, with or without a quorum.
type root struct{ m *Machine }

func (r root) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	network, n := r.m.w.Net.Host("admin"), r.m.Node()
	if n == nil || n.Trust().Credentials() == nil {
		return network.Dial(addr, timeout)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := n.Trust().SignLocal(key.Public())
	if err != nil {
		return nil, err
	}
	cert := &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	return trust.NewDialer(trust.DialerConfig{Authority: n.Trust().Authority(), Certificate: cert, Net: network}).Dial(addr, timeout)
}

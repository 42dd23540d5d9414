package trust

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// stepWait is how long a step waits for all nodes to have finished the one before.
const stepWait = 10 * time.Second

// Found saves an authority's key and a first secret, and returns what the cluster has to agree on.
// With a nil pair it makes a new authority.
func (m *Member) Found(pair *AuthorityPair) (_ *state.Founding, err error) {
	if pair == nil {
		// An earlier try may still be agreed on, so its key must stay.
		pair = m.held.Load().Proposed
	}
	if pair == nil {
		if pair, err = newAuthorityPair(); err != nil {
			return nil, err
		}
	}
	if _, err := pair.openValid(); err != nil {
		return nil, err
	}
	s := newSecret()
	err = m.change(func(r *record) {
		r.Proposed, r.Locked = pair, r.Locked || m.cfg.Locked
		r.remember(s)
	})
	if err != nil {
		return nil, err
	}
	return &state.Founding{Authority: pair.Cert, Secret: s.id(), Founder: m.ownKey()}, nil
}

// Step takes a cluster that serves to another step. pair is an authority to take over at AcceptTLS,
// or nil. force goes on to RequireTLS although that cuts clients off.
func (m *Member) Step(ctx context.Context, to state.Security, pair *AuthorityPair, force bool) error {
	m.stepMu.Lock()
	defer m.stepMu.Unlock()
	switch from := m.Mode(); {
	case to == state.SecurityOff:
		return refuse(state.Invalid, "security cannot be switched off again: `sheep cluster secure prefer` admits clients without TLS")
	case to == state.AcceptTLS && (from == state.SecurityOff || from == to && force):
		founding, err := m.Found(pair)
		if err == nil {
			err = m.propose(ctx, state.TrustChange{Found: founding})
		}
		if err != nil {
			return err
		}
		return m.Save()
	case pair != nil && (m.Trust() == nil || !bytes.Equal(pair.Cert, m.Trust().Authority)):
		return refuse(state.Invalid, "an authority is taken over at step accept only; -f replaces the one of that step")
	case to == from+1 && !(force && to == state.RequireTLS):
		if err := m.awaitReady(ctx, to); err != nil {
			return err
		}
	}
	if to == state.RequireTLS && m.loopbackUndecided() {
		if err := m.SetLoopback(ctx, false, force); err != nil {
			return err
		}
	}
	return m.propose(ctx, state.TrustChange{Mode: to})
}

// loopbackUndecided says that the step RequireTLS is possible, and has to close the NBD ports on
// loopback: no administrator has opened or closed them.
func (m *Member) loopbackUndecided() bool {
	return m.Mode() >= state.PreferTLS && m.Trust().Loopback == ""
}

// awaitReady returns nil once no node and no client would be cut off by a step.
func (m *Member) awaitReady(ctx context.Context, to state.Security) error {
	for end := time.Now().Add(stepWait); ; {
		var err error
		var plain []string
		for _, r := range m.Reports(ctx) {
			plain = append(plain, r.Plain...)
			if r.Fault != "" {
				err = refuse(state.Busy, "node %s is not ready (%s): start it; if it is permanently lost, remove it, which gives up its copies", r.Addr, r.Fault)
			}
		}
		if slices.Sort(plain); err == nil && to == state.RequireTLS && len(plain) > 0 {
			err = refuse(state.Busy, "clients on %s are connected without TLS: give them credentials, or use -f to cut them off",
				strings.Join(slices.Compact(plain), ", "))
		}
		if err == nil || time.Now().After(end) || wait.Sleep(ctx, 2*retryPause) != nil {
			return err
		}
	}
}

// Report is how far a node is with TLS.
type Report struct {
	Addr  string
	Key   string    // its Fingerprint
	Until time.Time // when its certificate expires
	Plain []string  // hosts that are connected to it without TLS
	Fault string    // why it is not ready for the next step; "": it is

	Authority string    // Fingerprint of the one that has signed its certificate; "": no answer
	Next      string    // Fingerprint of the next authority, if the node is ready to sign with it
	APIUntil  time.Time // when the operator's certificate expires
	Clients   []NBDClient

	OpenProtocol bool // see Config
}

// Reports asks all nodes, also those that are admitted and have not registered.
func (m *Member) Reports(ctx context.Context) []Report {
	t := m.Trust()
	if t == nil {
		return nil
	}
	list := m.reportsOf(ctx, t, func(k state.NodeKey) bool { return !k.Removed })
	for _, n := range m.cfg.Node.Map().Nodes {
		if !n.Removed && t.Key(n.UUID) == nil {
			list = append(list, Report{Addr: n.Addr, Fault: "it has no key yet"})
		}
	}
	return list
}

// reportsInService asks this node, and the nodes that are in service.
func (m *Member) reportsInService(ctx context.Context) []Report {
	now := m.cfg.Node.Map()
	return m.reportsOf(ctx, m.Trust(), func(k state.NodeKey) bool {
		n := now.NodeByUUID(k.UUID)
		return k.UUID == m.cfg.UUID || !k.Removed && n != nil && n.Up
	})
}

func (m *Member) reportsOf(ctx context.Context, t *state.Trust, ask func(state.NodeKey) bool) []Report {
	keys := slices.DeleteFunc(slices.Clone(t.Keys), func(k state.NodeKey) bool { return !ask(k) })
	list := make([]Report, len(keys))
	var wg sync.WaitGroup
	for i, k := range keys {
		wg.Go(func() {
			list[i].Addr = k.Addr
			if err := m.report(ctx, t, &list[i]); err != nil {
				list[i].Fault = err.Error()
			}
		})
	}
	wg.Wait()
	return list
}

func (m *Member) report(ctx context.Context, t *state.Trust, r *Report) error {
	key := m.held.Load().key
	if key == nil {
		return errNoCertificate
	}
	x, err := openExchange(ctx, m.cfg.Net, r.Addr, m.cfg.UUID, key, askTimeout)
	if err == errNoTLS {
		return refuse(state.Busy, "it has no certificate yet")
	}
	if err != nil {
		return err
	}
	a, err := x.ask(request{Op: opStatus})
	if err == nil {
		err = checkNode(authorityOf(t), t, x.peer)
	}
	if err != nil {
		return err
	}
	r.Key, r.Until, r.Plain = Fingerprint(x.peer.PublicKey), x.peer.NotAfter, a.Plain
	r.Next, r.APIUntil, r.Clients, r.OpenProtocol = a.Next, a.APIUntil, a.Clients, a.OpenProtocol
	chain := x.ConnectionState().PeerCertificates
	r.Authority = Fingerprint(chain[len(chain)-1].PublicKey)
	if a.Index < t.Index {
		return refuse(state.Busy, "it has not saved the last change yet")
	}
	return nil
}

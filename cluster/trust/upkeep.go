package trust

import (
	"bytes"
	"context"
	"crypto/hmac"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	upkeepPeriod = 2 * time.Second
	retryPause   = 100 * time.Millisecond // doubled with each failure, up to upkeepPeriod
	// secretLife keeps a gossip key far below the 2^32 messages that AES-GCM allows.
	secretLife = 30 * 24 * time.Hour
	// waitingMax is how long an admitted node may take to register. Until then `node list` does not
	// show it, and nobody can remove it.
	waitingMax = time.Hour
	// fetchesMax is how many listed nodes are asked in one round.
	fetchesMax = 4
)

var (
	errOtherSide       = errors.New("it is on the other side of a rescue")
	errRemovedByRescue = fmt.Errorf("%w after a rescue", ErrRemoved)
)

// Run keeps the node's certificate, list and secrets current until ctx ends. It returns an error if
// it learns that the node was removed.
func (m *Member) Run(ctx context.Context) error {
	for retry := retryPause; ; {
		var later <-chan time.Time // an open cluster needs no upkeep
		if m.Trust() != nil {
			err := m.upkeep(ctx)
			m.tellGossip()
			switch {
			case errors.Is(err, errRemovedByRescue):
				return errors.New("this node was removed from the cluster after a rescue. If the rescue was a mistake, " +
					"stop the rescued nodes and start this one again, which loses nothing. Otherwise " + state.AfterRemoval)
			case errors.Is(err, ErrRemoved):
				return errors.New("this node was removed from the cluster: " + state.AfterRemoval)
			case err == nil:
				later, retry = beat.After(upkeepPeriod), retryPause
			default:
				if retry == upkeepPeriod && ctx.Err() == nil && m.refusals.isNews("upkeep") {
					m.cfg.Logger.Warn("cannot update this node's keys", "err", err, "next", "see `sheep cluster secure`")
				}
				later, retry = time.After(retry), min(2*retry, upkeepPeriod)
			}
		}
		select {
		case <-later:
		case <-m.wake:
		case <-ctx.Done():
			return nil
		}
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// upkeep does what is due.
func (m *Member) upkeep(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*exchangeTimeout)
	defer cancel()
	if err := m.renew(); err != nil {
		return err
	}
	t := m.Trust()
	if h := m.held.Load(); t != h.Trust || len(h.FormerKeys) > 0 && m.isAgreed(t) {
		if err := m.Save(); err != nil {
			return err
		}
	}
	switch own := t.Key(m.cfg.UUID); {
	case own == nil:
		return m.propose(ctx, state.TrustChange{Admit: &state.Admission{Node: m.ownKey()}})
	case own.Removed:
		wait.Sleep(ctx, farewell)
		return ErrRemoved
	}
	if err := m.catchUp(ctx); err != nil {
		return err
	}
	if m.cfg.Node.Leader() == m.cfg.UUID && m.held.Load().authority != nil {
		if err := m.lead(ctx); err != nil {
			return err
		}
	}
	if m.lacks() {
		return errors.New("no reachable node has the cluster's secrets")
	}
	return nil
}

// renew signs a new certificate when half of the old one's life is over. It needs no other node,
// and no disk.
func (m *Member) renew() error {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	h := m.held.Load()
	if h.cert == nil || time.Until(h.cert.Leaf.NotAfter) > nodeLife/2 {
		return nil
	}
	h, err := m.hold(h.record)
	if err == nil {
		m.use(h)
		m.cfg.Logger.Info("renewed this node's certificate", "until", m.NotAfter())
	}
	return err
}

// lacks says whether the list names a key that this node does not have.
func (m *Member) lacks() bool {
	h, t := m.held.Load(), m.Trust()
	return !is(h.authority, t.Authority) || t.Next != nil && !is(h.next, t.Next.To) || h.lacksSecret(t)
}

// gains says whether an answer may have a key that this node lacks.
func (m *Member) gains(a *answer) bool {
	h := m.held.Load()
	r := h.record
	r.Trust = m.Trust()
	r.keepKeys(a.AuthorityKey, a.NextKey)
	return !bytes.Equal(r.AuthorityKey, h.AuthorityKey) || !bytes.Equal(r.NextKey, h.NextKey) || h.lacksSecret(r.Trust)
}

// catchUp asks other nodes if this one lacks a key, or if raft may fail for want of a newer list.
func (m *Member) catchUp(ctx context.Context) error {
	leader, stranger := m.cfg.Node.Leader(), m.stranger.Swap(nil)
	if leader != "" && stranger == nil && !m.lacks() {
		return nil
	}
	var addrs []string
	if stranger != nil {
		addrs = append(addrs, *stranger)
	}
	if k := m.Trust().Key(leader); k != nil {
		addrs = append(addrs, k.Addr)
	}
	others := m.others()
	for _, i := range rand.Perm(len(others))[:min(len(others), fetchesMax)] {
		addrs = append(addrs, others[i].Addr)
	}
	addrs = append(addrs, m.cfg.Seeds...)
	for i, addr := range addrs {
		if addr == m.cfg.Addr || slices.Contains(addrs[:i], addr) {
			continue
		}
		switch err := m.fetch(ctx, addr); {
		case errors.Is(err, ErrRemoved):
			return err
		case err != nil:
			m.cfg.Logger.Debug("fetch the cluster's keys", "node", addr, "err", err)
		case !m.lacks():
			return nil
		}
	}
	return nil
}

// others are the listed nodes but this one.
func (m *Member) others() []state.NodeKey {
	return slices.DeleteFunc(slices.Clone(m.Trust().Keys), func(k state.NodeKey) bool { return k.Removed || k.UUID == m.cfg.UUID })
}

// fetch believes a listed node. It also believes one that joined while this node was away, if that
// one knows the secret of our list: no node that the list calls removed does.
func (m *Member) fetch(ctx context.Context, addr string) error {
	x, err := openExchange(ctx, m.cfg.Net, addr, m.cfg.UUID, m.held.Load().key, askTimeout)
	if err != nil {
		return err
	}
	a, err := x.ask(request{Op: opFetch, Secret: m.Trust().Secret.ID})
	t := m.Trust()
	unlisted := checkListed(t, x.peer)
	switch {
	// A cluster that was rescued by mistake must not stop the old one by removing its nodes.
	case a.Final && unlisted == nil && a.Index/state.RescueFloor(1) > t.Index/state.RescueFloor(1):
		if m.cfg.Node.HasServed(ctx) {
			return errOtherSide
		}
		return errRemovedByRescue
	// An older list is that of the nodes which a rescue has given up.
	case a.Final && unlisted == nil && a.Index >= t.Index:
		return ErrRemoved
	case err != nil:
		return err
	case state.Related(a.Cluster, m.cfg.Node.Cluster()):
		return errOtherSide
	case unlisted != nil && !hmac.Equal(a.Proof, x.proof(m.secret(t), answerer)):
		return fmt.Errorf("its response is invalid: %v", unlisted)
	case newer(t, a.Trust) == t && !m.gains(&a):
		return nil
	}
	return m.take(&a)
}

// lead does the leader's part. A secret that got lost with its maker is replaced like a spent one.
func (m *Member) lead(ctx context.Context) error {
	t := m.Trust()
	for _, k := range t.Keys {
		if !k.Removed && !k.Waiting.IsZero() && time.Since(k.Waiting) > waitingMax {
			return m.propose(ctx, state.TrustChange{Expel: k.UUID})
		}
	}
	if m.secret(t) != nil && time.Since(t.Secret.Made) < secretLife {
		return nil
	}
	// Agreed first, shared later: a node that is removed in between must not get it.
	s := newSecret()
	if err := m.propose(ctx, state.TrustChange{Secret: s.id()}); err != nil {
		return err
	}
	m.cfg.Logger.Info("the cluster has a new gossip key", "secret", s.id())
	return m.change(func(r *record) { r.remember(s) })
}

func (m *Member) tellGossip() {
	if key := m.GossipKey(); key != nil {
		var addrs []string
		for _, k := range m.others() {
			addrs = append(addrs, k.Gossip)
		}
		m.cfg.Node.UseGossipKey(key, addrs)
	}
}

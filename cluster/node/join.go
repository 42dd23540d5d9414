package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	joinTimeout = time.Second

	// A format waits while nodes come into service, or write their journals, which takes long on a
	// busy drive. After that it waits inviteTimeout for nodes that have not joined, and
	// joinedTimeout for those that have.
	inviteTimeout = 10 * time.Second
	joinedTimeout = 30 * time.Second
	gatherTimeout = 3 * time.Minute // for all of that
	formatTimeout = gatherTimeout + 20*time.Second
	formatPeriod  = 20 * time.Millisecond
)

// errRefused is a member's word that this node may not join.
var errRefused = errors.New("refused")

// joiner has the node belong to a cluster. It finds one or founds one, asks to be let in,
// registers, and takes a new incarnation when the last one has ended.
type joiner struct {
	*membership
	cfg     *Config
	life    *lifetime
	log     *slog.Logger
	peers   *wire.Callers
	stores  *stores
	service *service
	rescuer *rescuer
	levels  *levels
	latest  func(context.Context) (uint64, error) // Node.Latest
	gossip  Finder                                // set by Start

	wake        chan struct{} // has live look at what has changed
	joinMu      sync.Mutex    // held while the node's cluster is decided
	formatMu    sync.Mutex
	formatting  atomic.Bool
	preparing   atomic.Bool              // wire.Who.Preparing
	hadLatest   atomic.Bool              // see awaitLatest
	registering *registration            // without an outcome yet; live's own
	mapCurrent  time.Time                // since when a replacement has a current map; live's own
	refused     atomic.Pointer[string]   // says which node of another cluster was met
	farewell    atomic.Pointer[farewell] // the incarnation that is to end (reincarnate.go)
	vnodes      atomic.Int64             // of SetVNodes; 0: those of cfg
	sayFarewell func(*farewell)
	record      record // room for what the node keeps of itself
	expiries    expiries
}

func newJoiner(n *Node) *joiner {
	return &joiner{membership: n.membership, cfg: &n.cfg, life: n.life, log: n.log, peers: n.port.peers, stores: n.stores, service: n.service,
		sayFarewell: n.sayFarewell, rescuer: n.rescuer, levels: &n.levels, latest: n.Latest, wake: make(chan struct{}, 1)}
}

// poke has live look at what has changed.
func (j *joiner) poke() {
	select {
	case j.wake <- struct{}{}:
	default:
	}
}

// meetCluster joins the cluster that a blank node meets by gossip.
func (j *joiner) meetCluster() {
	if j.trust.Mode() != state.SecurityOff && j.trust.Trust() == nil {
		return // it waits for a token
	}
	for _, m := range j.gossip.Met() {
		if m.Cluster != "" {
			if err := j.adopt(m.Cluster); err != nil {
				j.log.Info("join the discovered cluster", "node", m.Addr, "cluster", m.Cluster, "err", err)
			}
			return
		}
	}
}

// adopt makes this node one of a cluster, durably. It fails if the node belongs to another cluster.
func (j *joiner) adopt(cluster string) error {
	j.joinMu.Lock()
	defer j.joinMu.Unlock()
	switch own := j.Cluster(); {
	case cluster == "" || len(cluster) > 64:
		return fmt.Errorf("%q names no cluster", cluster)
	case own == cluster:
		return nil
	case own != "":
		return fmt.Errorf("this node belongs to cluster %s", own)
	}
	if _, _, err := j.stores.check(cluster); err != nil {
		return err
	}
	if err := j.dir.change(func(id *identity) { id.Cluster = cluster }); err != nil {
		return err
	}
	j.setCluster(cluster)
	j.poke()
	j.life.spawn(func() { j.gossip.Update(j.meta(cluster)) })
	return nil
}

// admission asks members to let this node in, until raft's leader is heard of. A refusal that lasts
// is final.
func (j *joiner) admission(refusedSince *time.Time) error {
	if uuid, _ := j.cons.Leader(); uuid != "" || j.cons.Fork() != nil {
		*refusedSince = time.Time{}
		return nil
	}
	err := j.askToJoin()
	if r := j.refused.Load(); err == nil && r != nil && len(j.sameCluster()) == 0 {
		err = fmt.Errorf("%w: directory %s belongs to cluster %s; %s", errRefused, j.dir.path, j.Cluster(), *r)
	}
	if !errors.Is(err, errRefused) {
		*refusedSince = time.Time{}
		return nil
	}
	if refusedSince.IsZero() {
		*refusedSince = time.Now()
	}
	if time.Since(*refusedSince) < refusalMax {
		return nil
	}
	return fmt.Errorf("this node cannot join: %w", err)
}

// sameCluster lists the nodes of this cluster that gossip knows.
func (j *joiner) sameCluster() (list []gossip.Meta) {
	for _, m := range j.gossip.Met() {
		if m.Cluster == j.Cluster() {
			list = append(list, m)
		}
	}
	return list
}

// askToJoin asks members one after the other, until one has passed the question to the leader.
func (j *joiner) askToJoin() (last error) {
	w := wire.Who{UUID: j.UUID(), Addr: j.addr, Cluster: j.Cluster(), Level: state.NewestLevel}
	for _, m := range j.sameCluster() {
		ctx, cancel := context.WithTimeout(j.life.ctx, joinTimeout)
		h, meta, err := j.peers.Do(ctx, m.Addr, wire.Header{Kind: wire.KindJoin}, w.Append(nil))
		cancel()
		switch {
		case err != nil:
			last = err
		case h.Status == wire.StatusInvalid:
			return fmt.Errorf("%w by %s: %s", errRefused, m.Addr, meta)
		case h.Status == wire.StatusOK:
			return nil
		default:
			last = fmt.Errorf("%s: %s", m.Addr, h.Status)
		}
	}
	return last
}

// format makes a cluster: see Node.Format.
func (j *joiner) format(ctx context.Context, f state.Format, authority *trust.AuthorityPair) (err error) {
	if !j.formatMu.TryLock() {
		return fmt.Errorf("this node is already formatting: %w", syscall.EBUSY)
	}
	defer j.formatMu.Unlock()
	if j.Map().Formatted() {
		if f.Force {
			return errors.New("formatting again is not supported: " + health.StartOver)
		}
		return &state.Error{Code: state.Formatted, Text: "the cluster is formatted already"}
	}
	if id := j.dir.get(); id.member() {
		return &state.Error{Code: state.Formatted, Text: "this node holds data of a cluster and is waiting for its other nodes"}
	}
	if _, err := j.firstLevel(); err != nil { // before anything is changed
		return err
	}
	j.formatting.Store(true)
	defer j.formatting.Store(false)
	if f.Secure, err = j.founding(authority); err != nil {
		return err
	}
	if j.Cluster() == "" {
		if err := f.Check(j.storing()); err != nil {
			return err
		}
	}
	// An earlier call may have chosen a cluster's name, and got no further.
	if j.Cluster() == "" || j.cons.Blank() && j.othersBlank(ctx) {
		if err := j.bootstrap(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, formatTimeout)
	defer cancel()
	if err := j.gather(ctx); err != nil {
		return err
	}
	f.Cluster, f.Force = j.Cluster(), false
	if f.Level, err = j.firstLevel(); err != nil {
		return err
	}
	res, err := j.Propose(ctx, &state.Command{Time: time.Now(), Format: &f})
	if err == nil && f.Secure != nil {
		err = j.trust.Save()
	}
	if err != nil {
		return err
	}
	return res.Err()
}

// Formatting reports whether the node is formatting a cluster now.
func (n *Node) Formatting() bool { return n.joiner.formatting.Load() }

// blank says whether this node never took part in raft, and is not forming a cluster.
func (j *joiner) blank() bool {
	if !j.cons.Blank() || !j.formatMu.TryLock() {
		return false
	}
	j.formatMu.Unlock()
	return true
}

// othersBlank says whether all other nodes of this cluster that gossip knows are blank. Then the
// cluster is only a name: the node that chose it was interrupted after it had told the others. Any
// of them may found the cluster.
func (j *joiner) othersBlank(ctx context.Context) bool {
	return !slices.ContainsFunc(j.sameCluster(), func(m gossip.Meta) bool { return !j.who(ctx, m.Addr).Blank })
}

// bootstrap begins a new cluster with this node alone.
func (j *joiner) bootstrap() error {
	if j.Cluster() == "" {
		if err := j.adopt(newUUID()); err != nil {
			return err
		}
	}
	return j.cons.Bootstrap()
}

// gather invites every blank node that gossip knows and waits for all to be in service.
func (j *joiner) gather(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	cluster, began := j.Cluster(), time.Now()
	invited := map[string]bool{}
	for most, progress, asked := 0, began, began; waiting.Err() == nil; wait.Sleep(waiting, formatPeriod) {
		for _, m := range j.gossip.Met() {
			if m.Cluster == "" && !invited[m.UUID] {
				invited[m.UUID] = j.invite(waiting, m, cluster)
			}
		}
		in, joined, others := j.census(cluster, invited)
		if len(joined)+others == 0 {
			return nil
		}
		if err := j.life.why(); err != nil {
			return fmt.Errorf("format: this node cannot continue: %w", err)
		}
		if in > most {
			most, progress = in, time.Now()
		}
		if time.Since(asked) >= joinTimeout {
			if j.anyPrepares(waiting, joined) {
				progress = time.Now()
			}
			asked = time.Now()
		}
		if idle := time.Since(progress); idle >= joinedTimeout || len(joined) == 0 && idle >= inviteTimeout {
			break
		}
	}
	if j.Self().Node == state.NoNode {
		return fmt.Errorf("format: this node is not registered after %s: see its log, and run the command again", time.Since(began).Round(time.Second))
	}
	j.log.Warn("the cluster was formatted without some nodes, which did not answer",
		"next", "see `sheep node list`, and the logs of the missing nodes")
	return nil
}

func (j *joiner) invite(ctx context.Context, m gossip.Meta, cluster string) bool {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	w := wire.Who{UUID: j.UUID(), Addr: j.addr, Cluster: cluster, Level: state.NewestLevel}
	h, meta, err := j.peers.Do(ctx, m.Addr, wire.Header{Kind: wire.KindJoin, Flags: wire.FlagInvite}, w.Append(nil))
	if err != nil || h.Status != wire.StatusOK {
		j.log.Info("invite to the cluster", "node", m.Addr, "status", h.Status, "answer", string(meta), "err", err)
		return false
	}
	return true
}

// census sorts this node and all others met: those in service, the addresses of those that have
// joined the cluster and are not in service yet, and the others.
func (j *joiner) census(cluster string, invited map[string]bool) (in int, joined []string, others int) {
	m := j.Map()
	if m.InService(j.Self()) {
		in++
	} else {
		joined = append(joined, j.addr)
	}
	for _, g := range j.gossip.Met() {
		switch x := m.NodeByUUID(g.UUID); {
		case x != nil && x.Up:
			in++
		case !g.Gone && (invited[g.UUID] || g.Cluster == cluster):
			joined = append(joined, g.Addr)
		default:
			others++
		}
	}
	return in, joined, others
}

// anyPrepares reports whether one of these nodes is still setting up its drives.
func (j *joiner) anyPrepares(ctx context.Context, addrs []string) bool {
	return j.preparing.Load() || slices.ContainsFunc(addrs, func(addr string) bool {
		return addr != j.addr && j.who(ctx, addr).Preparing
	})
}

// who is what a node says of itself; it is zero if the node does not answer.
func (j *joiner) who(ctx context.Context, addr string) (w wire.Who) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	h, meta, err := j.peers.Do(ctx, addr, wire.Header{Kind: wire.KindWho}, nil)
	if err != nil || h.Status != wire.StatusOK || w.Parse(meta) != nil {
		return wire.Who{}
	}
	return w
}

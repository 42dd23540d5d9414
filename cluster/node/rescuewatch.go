package node

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// What a node does when it meets the other side of a rescue. A node of the old cluster that has
// served since the rescue has outlived it: the rescue was a mistake, and this side may have the
// newest writes. It continues, and reports a split (N6). Any other old node is superseded.

// RescueSplit is nil unless the other side of a rescue runs apart from this node's.
func (n *Node) RescueSplit() *rescue.Split { return n.rescuer.split.Load() }

// watch asks the nodes that are out of service whether they have continued without this one.
func (r *rescuer) watch(ctx context.Context) (err error) {
	began, leased := time.Now(), r.n.Leased()
	var split *rescue.Split
	note := func(rep *rescue.Report, record *state.Rescue, by *rescue.Successor) {
		if split == nil {
			split = &rescue.Split{Time: record.Time, Successor: by}
		}
		if !slices.Contains(split.Others, rep.Addr) {
			split.Others = append(split.Others, rep.Addr)
		}
	}
	for rep := range r.otherSides(ctx) {
		if record := r.replacedBy(rep); record != nil {
			switch {
			case r.outlived(record.Time), r.servedSince(record, rep):
			case r.n.cons.End().Index != 0 || r.dir.get().Formatted:
				return r.supersede(rep, record)
			case !r.othersOutlived(ctx, record.Time): // a new node that met an old one first
				return r.switchTo(&raftSwitch{Cluster: rep.Cluster}, false, nil)
			}
			err = r.outlive(record.Time)
			note(rep, record, r.successorOf(rep, record))
		} else if record := r.rescuedFrom(rep); record != nil && (rep.Lease || rep.HasOutlived(record.Time)) {
			note(rep, record, nil)
		}
	}
	if split != nil {
		slices.Sort(split.Others)
	}
	r.split.Store(split)
	// Only a lease that has lasted through a whole search counts. Otherwise lost nodes that are
	// switched on together could elect a leader before they find the rescued cluster.
	if leased && r.n.Leased() {
		r.served.Store(&began)
	}
	return err
}

// otherSides yields the reports of nodes that belong to another history of this cluster, as they
// arrive. A healthy cluster sends nothing for this.
func (r *rescuer) otherSides(ctx context.Context) iter.Seq[*rescue.Report] {
	return func(yield func(*rescue.Report) bool) {
		m, leased := r.n.Map(), r.n.Leased()
		if leased && !slices.ContainsFunc(m.Nodes, func(n *state.Node) bool { return !n.Up && !n.Removed }) {
			return
		}
		peers := r.peers(m)
		if leased {
			serving := map[string]bool{}
			for _, n := range m.Nodes {
				serving[n.Addr] = serving[n.Addr] || n.Up
			}
			peers = slices.DeleteFunc(peers, func(p rescue.Peer) bool { return serving[p.Addr] })
		}
		// Each peer on its own: one that is silent must not delay the news from another.
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		answers := make(chan []rescue.Report, len(peers))
		for _, p := range peers {
			wg.Go(func() {
				reports, _ := r.collectIf(ctx, []rescue.Peer{p}, 0, func(cluster string) bool { return state.Related(cluster, r.n.Cluster()) })
				answers <- reports
			})
		}
		for range peers {
			if reports := <-answers; len(reports) > 0 && !yield(&reports[0]) {
				return
			}
		}
	}
}

// replacedBy returns the rescue by which a node's cluster has replaced this node's, or nil. It
// ignores a node that is in service on this side too: that is a copy, as in a drill.
func (r *rescuer) replacedBy(rep *rescue.Report) *state.Rescue {
	if n := r.n.Map().NodeByUUID(rep.UUID); n != nil && n.Up && r.n.Leased() || !state.Related(rep.Cluster, r.n.Cluster()) {
		return nil
	}
	return state.RescueFrom(rep.Rescues, r.n.Cluster())
}

// rescuedFrom returns the rescue by which this node's cluster has replaced another node's, or nil.
func (r *rescuer) rescuedFrom(rep *rescue.Report) *state.Rescue {
	return state.RescueFrom(r.n.Map().Rescues, rep.Cluster)
}

// successor finds a node whose cluster has replaced this node's by a rescue that this node has not
// outlived.
func (r *rescuer) successor(reports []rescue.Report) (*rescue.Report, *state.Rescue) {
	for i := range reports {
		if record := r.replacedBy(&reports[i]); record != nil && !r.outlived(record.Time) {
			return &reports[i], record
		}
	}
	return nil, nil
}

func (r *rescuer) successorOf(by *rescue.Report, record *state.Rescue) *rescue.Successor {
	covered := record.Covers(r.n.cons.End()) && by.History().Contains(r.n.cons.Committed())
	return &rescue.Successor{Cluster: by.Cluster, Addr: by.Addr, Time: record.Time, Diverged: !covered}
}

// servedSince reports whether this node has been in service after a rescue. It compares ages, so
// the clocks of the two sides may differ.
func (r *rescuer) servedSince(record *state.Rescue, by *rescue.Report) bool {
	served, now := r.served.Load(), by.Now
	return served != nil && (r.n.Leased() || time.Since(*served) < now.Sub(record.Time))
}

func (r *rescuer) outlived(rescuedAt time.Time) bool {
	return slices.ContainsFunc(r.file.Load().Outlived, rescuedAt.Equal)
}

// outlive makes it durable that a rescue does not supersede this node, even after a restart.
func (r *rescuer) outlive(rescuedAt time.Time) error {
	if r.outlived(rescuedAt) {
		return nil
	}
	return r.change(func(f *rescueFile) error {
		f.outlive(rescuedAt)
		return nil
	})
}

// ownSide returns the reports of the nodes that have this node's identity, its own among them.
func (r *rescuer) ownSide(ctx context.Context) []rescue.Report {
	reports, _ := r.collectIf(ctx, r.peers(r.n.Map()), 0, func(cluster string) bool { return cluster == r.n.Cluster() })
	return reports
}

func (r *rescuer) othersOutlived(ctx context.Context, rescuedAt time.Time) bool {
	return slices.ContainsFunc(r.ownSide(ctx), func(rep rescue.Report) bool { return rep.HasOutlived(rescuedAt) })
}

// followOwnSide ends the wait of a superseded node whose own cluster has outlived the rescue. The
// node was down or cut off when the others decided that.
func (r *rescuer) followOwnSide(ctx context.Context, by *rescue.Successor) error {
	if !r.parked || !r.othersOutlived(ctx, by.Time) {
		return nil
	}
	r.log.Info("the old cluster has continued in spite of the rescue: returning to it")
	return r.cancel()
}

// HasServed implements trust.Cluster.
func (t trusting) HasServed(ctx context.Context) bool {
	return slices.ContainsFunc(t.rescuer.ownSide(ctx), func(rep rescue.Report) bool {
		return !rep.Served.IsZero() || len(rep.Outlived) > 0
	})
}

// supersede stops this node's service until an administrator decides.
func (r *rescuer) supersede(by *rescue.Report, record *state.Rescue) error {
	s := r.successorOf(by, record)
	err := r.change(func(f *rescueFile) error {
		if f.Switch == nil {
			f.Pending = rescue.Pending{Successor: s}
		}
		return nil
	})
	if err != nil { // it must not serve, even if it cannot remember why
		r.n.service.fail(fmt.Errorf("the cluster was rescued without this node: %w", err))
		return nil
	}
	r.log.Warn("the cluster was rescued without this node: it stops serving and keeps its data", "rescued node", by.Addr, "rescued at", record.Time,
		"next", s.Advice())
	if !r.parked {
		r.restart("superseded by a rescue")
	}
	return nil
}

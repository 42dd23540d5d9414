package erasure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// A primary rebuilds the shards that holders and successors lack. It copies a shard that another
// node has, and computes the others from K shards. Every shard is compared with the hash in its
// record before it is used or stored. A stripe with fewer than K good shards is salvaged
// (salvage.go). Rebuilds share the speed of resyncs.

// rebuilder works on the surveys of one census, and keeps their lists current.
type rebuilder struct {
	*survey                        // of the present object
	failed  map[state.NodeID]error // not nil for nodes that took no shard; they get no more
	stalled error                  // why the replicas took no evacuated blocks
	stored  int
}

// run fills the gaps of a survey.
func (r *rebuilder) run(ctx context.Context, s *survey) (err error) {
	r.survey = s
	for _, rec := range slices.Clone(s.stripes) { // a salvage may free one
		if !r.hasWork(rec) {
			continue
		}
		if failed := r.stripe(ctx, rec); failed != nil {
			err = fmt.Errorf("stripe %v: %w", rec.Name, failed)
		}
		if ctx.Err() != nil || endsRebuild(err) {
			break
		}
	}
	return err
}

// endsRebuild reports whether other stripes would meet the same error.
func endsRebuild(err error) bool {
	return errors.Is(err, replica.ErrNotPrimary) || errors.Is(err, holder.ErrDown)
}

// stripe fills the gaps of one stripe.
func (r *rebuilder) stripe(ctx context.Context, rec *stripe.Record) (err error) {
	gaps := slices.DeleteFunc(r.fillable(rec), func(g gap) bool { return r.failed[g.node] != nil })
	if len(gaps) == 0 && !r.needsSalvage(rec) {
		return nil
	}
	// K shards, and for each gap the shard and its copy on the way. A salvage has each shard twice.
	svc, buffers := r.pg.svc, rec.Code.K+2*len(gaps)
	if r.needsSalvage(rec) {
		buffers = 2 * rec.Code.Shards()
	}
	release, err := svc.rt.Holder.Reserve(ctx, int64(buffers*rec.ShardSize()))
	if err != nil {
		return err
	}
	defer release()
	shards := make([][]byte, rec.Code.Shards())
	for _, g := range gaps {
		if failed := r.obtain(ctx, rec, shards, g.index); failed != nil {
			err = failed
		} else if failed := r.store(ctx, rec, g, shards[g.index]); failed != nil {
			err, r.failed[g.node] = failed, failed
		}
	}
	if r.needsSalvage(rec) { // perhaps only since those reads
		if failed := r.salvage(ctx, rec); failed != nil || errors.Is(err, stripe.ErrTooFew) {
			err = failed
		}
	}
	return err
}

// obtain fills shards[index], and other elements if it needs them.
func (r *rebuilder) obtain(ctx context.Context, rec *stripe.Record, shards [][]byte, index int) (err error) {
	tried := make([]bool, len(shards))
	for want := []int{index}; len(want) > 0; {
		for _, i := range want {
			tried[i] = true
		}
		if failed := r.fetch(ctx, rec, shards, want); failed != nil {
			err = failed
		}
		if shards[index] != nil {
			return nil
		}
		lacking := rec.Code.K
		for _, s := range shards {
			if s != nil {
				lacking--
			}
		}
		if lacking <= 0 {
			shards[index], err = rec.Rebuild(shards, index)
			return err
		}
		want = nil
		for i := 0; i < len(shards) && len(want) < lacking; i++ {
			if shards[i] == nil && !tried[i] && len(r.sources(holder.ShardID(r.pg.id, rec, i))) > 0 {
				want = append(want, i)
			}
		}
	}
	return errors.Join(stripe.ErrTooFew, err)
}

// fetch reads whole shards at once, as far as nodes have them. It leaves out those that fail.
func (r *rebuilder) fetch(ctx context.Context, rec *stripe.Record, shards [][]byte, want []int) error {
	errs := make([]error, len(want))
	answers := make([]map[state.NodeID]error, len(want))
	var wg sync.WaitGroup
	for n, i := range want {
		sources := r.sources(holder.ShardID(r.pg.id, rec, i))
		if shards[i] != nil || len(sources) == 0 {
			continue
		}
		if errs[n] = r.pg.rt.Pay(ctx, rec.ShardSize()); errs[n] != nil {
			break
		}
		answers[n] = map[state.NodeID]error{}
		wg.Go(func() {
			data := make([]byte, rec.ShardSize())
			for _, node := range sources {
				if errs[n] = r.fetchWhole(ctx, node, rec, i, data); errs[n] == nil {
					shards[i] = data
					return
				}
				answers[n][node] = errs[n]
			}
		})
	}
	wg.Wait()
	for n, i := range want {
		for node, err := range answers[n] {
			r.correctList(node, holder.ShardID(r.pg.id, rec, i), err)
		}
	}
	return errors.Join(errs...)
}

// fetchWhole reads a node's shard into dst, and compares it with the record.
func (r *rebuilder) fetchWhole(ctx context.Context, node state.NodeID, rec *stripe.Record, index int, dst []byte) error {
	if err := r.pg.rt.ReadShard(ctx, node, holder.ShardID(r.pg.id, rec, index), 0, dst); err != nil {
		return err
	}
	err := rec.CheckShard(index, dst)
	if err != nil {
		r.verifyOn(ctx, node, rec, index) // so that its next list has it as corrupt
	}
	return err
}

// correctList enters the error of fetchWhole into a node's list.
func (r *rebuilder) correctList(node state.NodeID, id shard.ID, err error) {
	switch {
	case errors.Is(err, shard.ErrCorrupt), errors.Is(err, stripe.ErrCorrupt):
		r.lists[node].good[id] = false
	case errors.Is(err, shard.ErrMissing):
		delete(r.lists[node].good, id)
	}
}

// store puts a shard on the node that lacks it.
func (r *rebuilder) store(ctx context.Context, rec *stripe.Record, g gap, data []byte) error {
	id, list := holder.ShardID(r.pg.id, rec, g.index), r.lists[g.node]
	o := order{to: list.Member, kind: wire.KindShardPut, flags: wire.FlagRebuilt, hash: rec.Hashes[g.index], ids: []shard.ID{id}, data: data}
	_, corrupt := list.good[id]
	if held, _ := r.count(rec); corrupt || held <= rec.Code.K && held < rec.Code.Shards() {
		o.flags |= wire.FlagUrgent
	}
	if _, err := r.pg.order(ctx, r.sg, o); err != nil {
		return err
	}
	list.good[id] = true
	r.stored++
	r.pg.rt.Board.Progress(r.pg.rebuildTask())
	r.pg.rt.Stats.ShardsRebuilt.Add(1)
	r.pg.rt.Stats.ShardBytesRebuilt.Add(int64(len(data)))
	return nil
}

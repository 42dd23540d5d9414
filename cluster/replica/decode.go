package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

const (
	// hedgeAfter is how long a holder may be silent before its bytes are decoded from other shards.
	hedgeAfter = 50 * time.Millisecond
	// runsMax is how many runs of encoded blocks one read fetches at once.
	runsMax = 16
)

var (
	// errShardsAway says that a stripe cannot be decoded now. The reader waits and tries again.
	errShardsAway = stall.For(health.ForCopies, errors.New("too few shards are available"))
	// errStripeLost says that waiting does not help: more than M shards are corrupt in one place,
	// or a forced recovery has given up the shards that a stripe lacks.
	errStripeLost = errors.New("too many shards are lost")
)

// corruptShardError is one of those errors if a holder has found a bad page in the range.
type corruptShardError struct{ error }

func (e corruptShardError) Unwrap() error { return e.error }

// MetCorruptShard reports whether a read failed, and a holder has found a bad page in its range.
func MetCorruptShard(err error) bool { return errors.As(err, new(corruptShardError)) }

// readBlocks is objstore.Group.Read for blocks that may be encoded. It waits for drives and for the
// network, so no lock is held. crcs may be nil.
func (g *group) readBlocks(ctx context.Context, data *objstore.Group, key objstore.Key, chain []objstore.VidGen, first int, dst []byte, crcs []uint32) error {
	_, err := g.readRuns(ctx, data, key, chain, first, dst, crcs)
	return err
}

// readRuns is readBlocks, and also returns where the encoded blocks were.
func (g *group) readRuns(ctx context.Context, data *objstore.Group, key objstore.Key, chain []objstore.VidGen, first int, dst []byte, crcs []uint32) ([]objstore.EncodedRun, error) {
	locate := func() ([]objstore.EncodedRun, error) {
		defer g.e.awaitReader(data, chain)()
		return data.ReadAround(key, chain, first, len(dst)/objstore.BlockSize, dst, crcs, false)
	}
	runs, err := locate()
	for err == nil {
		failed := g.decodeRuns(ctx, runs, first, dst)
		if failed == nil {
			return runs, nil
		}
		// A stripe may have been freed since its cells were read (store rule 12).
		before := runs
		if runs, err = locate(); err == nil && slices.EqualFunc(runs, before, sameRun) {
			return nil, failed
		}
	}
	return nil, err
}

// sameRun says that two runs begin with the same bytes, since stripes never change (E1).
func sameRun(a, b objstore.EncodedRun) bool {
	return a.First == b.First && a.Place == b.Place && a.Record.Name == b.Record.Name
}

// decodeRuns fills the encoded parts of dst, which begins with block first.
func (g *group) decodeRuns(ctx context.Context, runs []objstore.EncodedRun, first int, dst []byte) error {
	m := g.e.agreed()
	return inParallel(len(runs), func(i int) error {
		run := &runs[i]
		d := decoder{g: g, ctx: ctx, sg: m.Group(g.id), rec: run.Record}
		return d.read(run.Place, dst[(run.First-first)*objstore.BlockSize:][:len(run.CRCs)*objstore.BlockSize], run.CRCs)
	})
}

// inParallel calls f for 0 to n-1, and returns the first error when all calls have ended.
func inParallel(n int, f func(i int) error) error {
	if n == 1 {
		return f(0)
	}
	var all errgroup.Group
	all.SetLimit(runsMax)
	for i := range n {
		all.Go(func() error { return f(i) })
	}
	return all.Wait()
}

// decoder reads from one stripe.
type decoder struct {
	g   *group
	ctx context.Context
	sg  *state.Group
	rec *stripe.Record
	// mayBeFreed says that the record is an older copy's, so nothing rebuilds a missing shard.
	mayBeFreed bool

	scratch scratch // of read
}

// scratch holds pooled buffers. Allocating them took a seventh of the CPU time of sequential reads
// (bench coded-read). What a late answer adds after release is left to the garbage collector.
type scratch struct {
	mu   sync.Mutex
	bufs []*wire.Buf
}

// concat is slices.Concat, but its result is valid only until release.
func (s *scratch) concat(parts ...[]byte) []byte {
	n := 0
	for _, p := range parts {
		n += len(p)
	}
	buf := wire.GetBuf(n)
	all := buf.B[:0]
	for _, p := range parts {
		all = append(all, p...)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bufs = append(s.bufs, buf)
	return all
}

func (s *scratch) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.bufs {
		b.Release()
	}
	s.bufs = nil
}

// read decodes neighbouring blocks. They match the checksums of their cells, or it fails (E5).
func (d *decoder) read(place int, dst []byte, crcs []uint32) error {
	if d.sg == nil || len(d.sg.Holders) != d.rec.Code.Shards() {
		return fmt.Errorf("stripe %v: the cluster map names no holders: %w", d.rec.Name, errShardsAway)
	}
	d.g.e.Stats.EncodedReads.Add(1)
	defer d.scratch.release()
	ranges := d.rec.Ranges(place, len(crcs))
	parts := make([][]byte, len(ranges))
	err := inParallel(len(ranges), func(i int) (err error) {
		parts[i], err = d.fetchPages(ranges[i])
		return err
	})
	if err != nil {
		return err
	}
	packed := parts[0]
	if len(parts) > 1 {
		packed = d.scratch.concat(parts...)
	}
	if d.rec.Unpack(place, packed, dst, crcs) == nil {
		return nil
	}
	return d.readVerified(place, ranges, dst, crcs)
}

// readVerified is read after a holder has sent wrong bytes. It uses only complete shards that match
// the record's hashes.
func (d *decoder) readVerified(place int, ranges []stripe.Range, dst []byte, crcs []uint32) error {
	var packed []byte
	for _, r := range ranges {
		all, err := d.fetch(stripe.Range{Shard: r.Shard, Len: d.rec.ShardSize()}, d.rec.CheckShard)
		if err != nil {
			return err
		}
		packed = append(packed, all[r.Off:][:r.Len]...)
	}
	if err := d.rec.Unpack(place, packed, dst, crcs); err != nil {
		return fmt.Errorf("stripe %v does not hold the blocks that point to it: %w: %w", d.rec.Name, err, errStripeLost)
	}
	return nil
}

// fetchPages is fetch for a range that may have bad pages in more than M shards. It fails only if
// some page is in fewer than K shards (E7).
func (d *decoder) fetchPages(r stripe.Range) ([]byte, error) {
	data, err := d.fetch(r, nil)
	if err == nil || !MetCorruptShard(err) || shard.Pieces(r.Off, r.Len) == nil {
		return data, err
	}
	for _, p := range shard.Pieces(r.Off, r.Len) {
		piece, err := d.fetchPages(stripe.Range{Shard: r.Shard, Off: p.Off, Len: p.Len})
		if err != nil {
			return nil, err
		}
		data = append(data, piece...)
	}
	return data, nil
}

// shardPart is a holder's answer.
type shardPart struct {
	shard int
	data  []byte
	err   error
	final bool // no successor may have the bytes instead
}

// fetch returns a range of a shard. If its holder fails or is silent, the same range of K other
// shards replaces it. If one of those is silent too, all holders are asked. check may be nil.
func (d *decoder) fetch(r stripe.Range, check func(shard int, data []byte) error) ([]byte, error) {
	code, order := d.rec.Code, d.order(r.Shard)
	answers := make(chan shardPart, len(order))
	parts := make([][]byte, len(order))
	timer := time.NewTimer(hedgeAfter)
	defer timer.Stop()
	var failures []shardPart
	asked, got, silences := 0, 0, 0
	for want := 1; ; {
		for ; asked < min(want, len(order)); asked++ {
			d.ask(order[asked], r, answers)
		}
		if got+len(failures) == len(order) {
			return nil, d.undecodable(r, failures)
		}
		select {
		case <-d.ctx.Done():
			return nil, fmt.Errorf("stripe %v: %w: %w", d.rec.Name, context.Cause(d.ctx), errShardsAway)
		case <-timer.C:
			if silences++; silences > 2 {
				return nil, d.undecodable(r, failures)
			}
			if want = max(want, 1+code.K); silences == 1 {
				timer.Reset(hedgeAfter)
			} else {
				want = len(order)
				timer.Reset(syncSilenceMax)
			}
		case p := <-answers:
			if p.err == nil && check != nil {
				p.err = check(p.shard, p.data)
			}
			switch {
			case p.err != nil:
				d.report(p)
				failures = append(failures, p)
				if p.shard != order[0] {
					want++
				}
				want = max(want, 1+code.K)
			case p.shard == order[0]:
				return p.data, nil
			default:
				if parts[p.shard], got = p.data, got+1; got == code.K {
					d.g.e.Stats.DegradedReads.Add(1)
					return code.Reconstruct(parts, order[0])
				}
			}
		}
	}
}

// order lists the shards as they are asked for: first the wanted one, then the one on this node.
// With one data shard all shards are equal, and this node's is the first.
func (d *decoder) order(wanted int) []int {
	n := d.rec.Code.Shards()
	order := make([]int, n)
	for i := range order {
		order[i] = (wanted + i) % n
	}
	own := slices.IndexFunc(order, func(shard int) bool { return d.holder(shard) == d.g.node() })
	if at := min(1, d.rec.Code.K-1); own > at {
		order[at], order[own] = order[own], order[at]
	}
	return order
}

func (d *decoder) holder(shard int) state.NodeID {
	return d.sg.Holders[d.rec.Name.Position(shard, len(d.sg.Holders))]
}

// ask requests the range from the holder of another shard. If that finds it corrupt, its successor
// is asked, which may have got the shard in time. answers has room for the answer.
func (d *decoder) ask(index int, r stripe.Range, answers chan<- shardPart) {
	node, next := d.holder(index), d.sg.Successor(d.rec.Name.Position(index, len(d.sg.Holders)))
	if node == state.NoNode {
		answers <- shardPart{shard: index, err: errNoHolder, final: true}
		return
	}
	e, id := d.g.e, holder.ShardID(d.g.id, d.rec, index)
	var b wire.Batch
	e.readShard(node, id, r.Off, r.Len, &b, func(data []byte, err error, b *wire.Batch) {
		if next == state.NoNode || !errors.Is(err, shard.ErrCorrupt) {
			answers <- shardPart{index, d.scratch.concat(data), err, next == state.NoNode}
			return
		}
		e.readShard(next, id, r.Off, r.Len, b, func(data []byte, again error, _ *wire.Batch) {
			if again == nil {
				answers <- shardPart{shard: index, data: d.scratch.concat(data)}
			} else {
				answers <- shardPart{index, nil, err, errors.Is(again, shard.ErrMissing) || errors.Is(again, shard.ErrCorrupt)}
			}
		})
	})
	b.End()
}

var errNoHolder = errors.New("its holder has left the cluster")

// report has a shard checked and rebuilt that its holder lacks, or has with wrong bytes.
func (d *decoder) report(p shardPart) {
	if errors.Is(p.err, shard.ErrMissing) || errors.Is(p.err, stripe.ErrCorrupt) {
		d.g.e.holder.Suspect(holder.ShardID(d.g.id, d.rec, p.shard))
	}
}

// undecodable explains a fetch that failed.
func (d *decoder) undecodable(r stripe.Range, failures []shardPart) error {
	corrupt, absent, badPage, last := 0, 0, false, errors.New("holders do not answer")
	for _, p := range failures {
		last = fmt.Errorf("shard %d: %w", p.shard, p.err)
		bad := errors.Is(p.err, shard.ErrCorrupt)
		badPage = badPage || bad
		switch {
		case !p.final:
		case errors.Is(p.err, stripe.ErrCorrupt), bad && shard.Pieces(r.Off, r.Len) == nil:
			corrupt++
		case bad, errors.Is(p.err, shard.ErrMissing), p.err == errNoHolder:
			absent++
		}
	}
	verdict := errShardsAway
	if d.rec.Code.Lost(corrupt, absent, d.mayBeFreed || d.rec.Name.Term < d.sg.GaveUp) {
		verdict = errStripeLost
	}
	err := fmt.Errorf("stripe %v (group %d): %w (%v)", d.rec.Name, d.g.id, verdict, last)
	if badPage {
		return corruptShardError{err}
	}
	return err
}

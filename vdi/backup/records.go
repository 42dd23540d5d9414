package backup

import (
	"cmp"
	"context"
	"io"
	"iter"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// This file serves targets that store the records of objects individually instead of in streams.

// Record holds changes of one object. Its Body is valid only during the call that delivers it.
type Record struct {
	Index uint32
	Body  []byte // as in a stream; nil if Complete and there is nothing to store
	// Complete means that the record replaces all earlier records of the object.
	Complete bool
}

// ParseHead parses and validates a Head in JSON.
func ParseHead(b []byte) (*Head, error) { return parseHead(b) }

// Records calls use for each changed object from index from on, in order. For an object that
// complete selects, it reads a complete record instead of the changes. Both functions are called
// on the caller's goroutine.
func (s *Source) Records(ctx context.Context, from uint64, complete func(index uint32) (bool, error), use func(Record) error) error {
	q, err := newRecordQueue(ctx, use)
	if err != nil {
		return err
	}
	defer q.close()
	var failed error
	err = s.changes.each(ctx, from, func(index uint32, runs []run) bool {
		var all bool
		if all, failed = complete(index); failed == nil && all {
			failed = q.start(func(ctx context.Context) (Record, error) { return s.complete(ctx, q.enc, index) })
		} else if failed == nil {
			failed = q.start(func(ctx context.Context) (Record, error) { return s.record(ctx, q.enc, index, runs) })
		}
		return failed == nil
	})
	if failed != nil {
		return failed
	}
	if err != nil {
		return err
	}
	return cmp.Or(q.finish(), s.checkUnaltered())
}

// CompleteRecords calls use with a complete record of each of the objects.
func (s *Source) CompleteRecords(ctx context.Context, indexes []uint32, use func(Record) error) error {
	q, err := newRecordQueue(ctx, use)
	if err != nil {
		return err
	}
	defer q.close()
	for _, index := range indexes {
		if err := q.start(func(ctx context.Context) (Record, error) { return s.complete(ctx, q.enc, index) }); err != nil {
			return err
		}
	}
	return cmp.Or(q.finish(), s.checkUnaltered())
}

func (s *Source) record(ctx context.Context, z *zstd.Encoder, index uint32, runs []run) (Record, error) {
	blocks := 0
	for _, r := range runs {
		blocks += int(r.blocks)
	}
	rec := Record{Index: index, Complete: blocks == blocksIn(s.Head.Size, index)}
	if blocks == 0 {
		return rec, nil
	}
	c := changed{index: index, runs: runs}
	if err := c.read(ctx, s.changes.d); err != nil {
		return rec, err
	}
	rec.Body = c.pack(z)
	recycle(c.memory)
	return rec, nil
}

// complete reads all that distinguishes an object from the head's Parent, or from zeros.
func (s *Source) complete(ctx context.Context, z *zstd.Encoder, index uint32) (Record, error) {
	since := changes{d: s.changes.d, clean: s.parentChain()}
	var runs []run
	begin := uint64(index) * client.ObjectSize
	err := since.in(ctx, begin, min(begin+client.ObjectSize, since.d.Size()), func(_ uint32, found []run) bool {
		runs = found
		return false
	})
	if err != nil {
		return Record{}, err
	}
	if s.Head.Parent != "" && len(since.clean) == 0 { // the parent may have data where this has holes
		runs = fillWithZeros(runs, blocksIn(s.Head.Size, index))
	}
	rec, err := s.record(ctx, z, index, runs)
	rec.Complete = true
	return rec, err
}

// parentChain is the chain of the head's Parent, or nil if the cluster no longer has it.
func (s *Source) parentChain() []state.VidGen {
	if s.Head.Parent == "" {
		return nil
	}
	m := s.client.Map()
	chain := m.Chain(s.changes.d.Vid())
	at := slices.IndexFunc(chain, func(a state.VidGen) bool {
		v := m.VDI(a.Vid)
		return v != nil && v.State == state.Frozen && m.OriginOf(v) == s.Head.Parent
	})
	if at < 0 {
		return nil
	}
	return chain[at:]
}

// fillWithZeros adds runs of zeros so that the runs cover all blocks.
func fillWithZeros(runs []run, blocks int) (all []run) {
	next := uint16(0)
	for _, r := range runs {
		if r.first > next {
			all = append(all, run{first: next, blocks: r.first - next})
		}
		all, next = append(all, r), r.first+r.blocks
	}
	if int(next) < blocks {
		all = append(all, run{first: next, blocks: uint16(blocks) - next})
	}
	return all
}

// Assemble writes a stream from the stored records of the objects that indexes yields in rising
// order.
func Assemble(ctx context.Context, out io.Writer, h *Head, indexes iter.Seq2[uint32, error], stored Records) error {
	w, err := NewWriter(out, h)
	if err != nil {
		return err
	}
	dec, err := newDecoder(inFlight)
	if err != nil {
		return err
	}
	defer dec.Close()
	q, err := newRecordQueue(ctx, func(r Record) error {
		if r.Body == nil {
			return nil
		}
		return w.object(r.Index, r.Body)
	})
	if err != nil {
		return err
	}
	defer q.close()
	for index, err := range indexes {
		if err == nil {
			err = q.start(func(ctx context.Context) (Record, error) { return combine(ctx, q.enc, dec, h, stored, index) })
		}
		if err != nil {
			return err
		}
	}
	if err := q.finish(); err != nil {
		return err
	}
	return w.End()
}

// combine makes one record of all stored records of an object.
func combine(ctx context.Context, enc *zstd.Encoder, dec *zstd.Decoder, h *Head, stored Records, index uint32) (Record, error) {
	rec := Record{Index: index}
	bodies, err := stored.Load(ctx, index)
	if err != nil || len(bodies) == 0 {
		return rec, err
	}
	if len(bodies) == 1 {
		rec.Body = bodies[0]
		return rec, nil
	}
	l := new(layers)
	if err := l.addRecords(dec, index, bodies, h, h.storedSize()); err != nil {
		return rec, err
	}
	rec.Body = l.drain(index).pack(enc)
	return rec, nil
}

// addRecords adds older records of an object, given newest first.
func (l *layers) addRecords(dec *zstd.Decoder, index uint32, bodies [][]byte, h *Head, limit uint64) error {
	for _, body := range bodies {
		c, err := unpack(dec, index, body, h)
		if err != nil {
			return err
		}
		l.beneath(c, limit)
		recycle(c.memory)
	}
	return nil
}

// recordQueue produces up to inFlight records concurrently, and delivers them in order.
type recordQueue struct {
	enc     *zstd.Encoder
	ctx     context.Context
	cancel  context.CancelFunc
	use     func(Record) error
	pending []chan recordResult
}

type recordResult struct {
	Record
	err error
}

func newRecordQueue(ctx context.Context, use func(Record) error) (*recordQueue, error) {
	enc, err := newEncoder(inFlight)
	if err != nil {
		return nil, err
	}
	q := &recordQueue{enc: enc, use: use}
	q.ctx, q.cancel = context.WithCancel(ctx)
	return q, nil
}

func (q *recordQueue) start(produce func(context.Context) (Record, error)) error {
	if len(q.pending) == inFlight {
		if err := q.deliver(); err != nil {
			return err
		}
	}
	done := make(chan recordResult, 1)
	q.pending = append(q.pending, done)
	go func() {
		r, err := produce(q.ctx)
		done <- recordResult{r, err}
	}()
	return nil
}

func (q *recordQueue) deliver() error {
	r := <-q.pending[0]
	if q.pending = q.pending[1:]; r.err != nil {
		return r.err
	}
	defer recycle(r.Body)
	return q.use(r.Record)
}

func (q *recordQueue) finish() error {
	for len(q.pending) > 0 {
		if err := q.deliver(); err != nil {
			return err
		}
	}
	return context.Cause(q.ctx)
}

// close abandons the records that were not delivered.
func (q *recordQueue) close() {
	q.cancel()
	for _, done := range q.pending {
		<-done
	}
	q.enc.Close()
}

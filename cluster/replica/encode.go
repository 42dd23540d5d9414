package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

var (
	errNoEncoding  = errors.New("a holder is down or is being replaced")
	errDeparts     = errors.New("the VDI is moving to another pool")
	errInterrupted = fmt.Errorf("the object or its group changed meanwhile: %w", errLater)
)

// attempt makes one stripe. The steps and the invariants are those of docs/design/erasure.md:
//
//	1 note changes, read ─▶ 2 put all shards ─▶ 3 read back, decode ─▶ 4 number record and cells
//
// Step 5 frees the records that no cell names. The sweep then deletes their shards (sweep.go).
type attempt struct {
	l     *leading
	key   objstore.Key
	data  *objstore.Group
	group *state.Group // as it was at the beginning

	// The group's mu guards these.
	changed map[objstore.Vid]*objstore.Blocks // by entries since the beginning
	void    bool                              // layers changed as a whole
	name    stripe.Name                       // of the stripe that is in flight; zero: none
}

// note remembers what an entry changes (E3). a may be nil. mu is held.
func (a *attempt) note(en *objstore.Entry) {
	if a == nil || en.Key != a.key {
		return
	}
	if en.Count == 0 { // a merge or a deletion
		a.void = true
		return
	}
	set := a.changed[en.Vid]
	if set == nil {
		set = new(objstore.Blocks)
		a.changed[en.Vid] = set
	}
	for i := range en.Count {
		set[en.First+i] = true
	}
}

// withAttempt calls f while the changes of an object are noted. The caller has the group's turn.
func (l *leading) withAttempt(key objstore.Key, f func(*attempt) error) error {
	l.mu.Lock()
	if !l.serves() || l.local.data == nil {
		l.mu.Unlock()
		return errNotPrimary
	}
	a := &attempt{l: l, key: key, data: l.local.data, group: l.agree,
		changed: map[objstore.Vid]*objstore.Blocks{}, void: l.isPaused(key)}
	l.encoding.attempt = a
	l.mu.Unlock()

	err := f(a)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.encoding.attempt = nil
	return err
}

// examine makes stripes of an object until it has passed all blocks once. It returns the bytes that
// it has encoded, and the blocks that stay plain.
func (l *leading) examine(ctx context.Context, key objstore.Key) (bytes int64, left []layerBlocks, err error) {
	for at, done := (blockPlace{}), false; !done && err == nil; {
		err = l.withAttempt(key, func(a *attempt) error {
			survey, err := a.freeStripes(ctx)
			if err != nil {
				return err
			}
			blocks, err := a.choose(&survey, at)
			if err != nil {
				return err
			}
			index, ok := survey.FreeIndex()
			if done = !ok || !a.worthwhile(blocks); done {
				left, err = a.plainBlocks(&survey)
				return errors.Join(err, l.e.payCopy(ctx, objstore.BlockSize))
			}
			at = blocks[len(blocks)-1].next()
			n, err := a.encode(ctx, blocks, index)
			bytes += int64(n) * objstore.BlockSize
			return err
		})
	}
	return bytes, left, err
}

// encode takes steps 1 to 4, with the record in block index. It returns how many blocks are encoded
// in the new stripe.
func (a *attempt) encode(ctx context.Context, blocks []candidate, index int) (int, error) {
	l, code := a.l, a.l.encoding.code
	l.mu.Lock()
	err := a.mayEncode()
	l.mu.Unlock()
	if err != nil {
		return 0, err
	}
	buf := wire.GetBuf(len(blocks) * objstore.BlockSize)
	defer buf.Release()
	if blocks, err = a.read(ctx, blocks, buf.B); err != nil || !a.worthwhile(blocks) {
		return 0, err
	}
	data := buf.B[:len(blocks)*objstore.BlockSize]
	name := stripe.Name{Key: uint64(a.key), Term: a.group.Term, N: l.e.encoder.stripes.Add(1)}
	rec, shards, err := stripe.Encode(name, stripe.Code{K: code.Data, M: code.Parity}, a.codec(blocks), data)
	if err != nil {
		return 0, err
	}
	// Compressed copies have to save an eighth.
	if code.Data == 1 && rec.PackedSize() > len(data)/8*7 && !slices.ContainsFunc(blocks, candidate.repacked) {
		return 0, nil
	}
	return a.publish(ctx, rec, shards, data, blocks, index)
}

// publish takes steps 2 to 4. The sweep leaves the stripe's shards alone meanwhile (E4).
func (a *attempt) publish(ctx context.Context, rec *stripe.Record, shards [][]byte, data []byte, blocks []candidate, index int) (n int, err error) {
	l := a.l
	l.mu.Lock()
	a.name = rec.Name
	holders := l.holdersDigest()
	l.mu.Unlock()
	if err = l.distribute(ctx, a.group.Holders, rec, shards, data); err == nil {
		a.loadTables()
		err = a.whenNumbering(ctx, func(b *wire.Batch) (err error) {
			n, err = a.commit(rec, index, blocks, b)
			return err
		})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.name = (stripe.Name{}); n == 0 { // there may be shards without a record
		l.sweepSoon()
	}
	if l.holdersDigest() != holders { // the survey for that change may have missed this stripe
		l.shards.doubt()
	}
	return n, err
}

// inFlight says that a stripe is between steps 2 and 4 (E4). mu is held.
func (l *leading) inFlight(name stripe.Name) bool {
	return l.encoding != nil && l.encoding.attempt != nil && l.encoding.attempt.name == name
}

// mayEncode says whether the map still allows the stripe (E6, R25). mu is held.
func (a *attempt) mayEncode() error {
	l, m := a.l, a.l.e.agreed()
	if t := m.TransferOf(a.key.Root()); t != nil && t.From == l.id.Pool() {
		return errDeparts
	}
	if !m.MayEncode(l.agree) || l.agree.HoldersAt != a.group.HoldersAt {
		return errNoEncoding
	}
	return nil
}

// distribute takes steps 2 and 3. When it returns nil, every holder has its shard durably, and the
// blocks were decoded from what the holders sent back (E2).
func (l *leading) distribute(ctx context.Context, holders []state.NodeID, rec *stripe.Record, shards [][]byte, blocks []byte) error {
	n := len(shards)
	nodeOf := func(i int) state.NodeID { return holders[rec.Name.Position(i, n)] }
	err := inParallel(n, func(i int) error { return l.putShard(ctx, nodeOf(i), holder.ShardID(l.id, rec, i), shards[i]) })
	if err != nil {
		return err
	}
	back, skipped := make([][]byte, n), min(rec.Code.K, rec.Code.M) // all parity, and K in all
	err = inParallel(n-skipped, func(i int) error {
		i += skipped
		back[i] = make([]byte, rec.ShardSize())
		return l.e.Runtime().ReadShard(ctx, nodeOf(i), holder.ShardID(l.id, rec, i), 0, back[i])
	})
	if err != nil {
		return err
	}
	return rec.Verify(back, blocks)
}

// loadTables brings all tables of the object into memory, as an entry for a record needs (R29).
func (a *attempt) loadTables() { a.l.load(&objstore.Entry{Key: a.key, Vid: objstore.RecordVid}) }

// whenNumbering calls f with mu held, as soon as entries for the object can get numbers. f is
// called again if it has to wait for a replica's report of its free space.
func (a *attempt) whenNumbering(ctx context.Context, f func(*wire.Batch) error) error {
	l := a.l
	try := func() error {
		var b wire.Batch
		defer b.End()
		l.mu.Lock()
		defer l.mu.Unlock()
		switch {
		case !l.serves():
			return errNotPrimary
		case a.void || l.local.data != a.data || l.term != a.group.Term:
			return errInterrupted
		case l.low():
			return errLow
		case l.postpones(a.key) || l.pressure(false, false).Wait:
			return errLater
		}
		return f(&b)
	}
	for end := time.Now().Add(syncSilenceMax); ; {
		if err := try(); err != errLater && err != errAsked {
			return err
		}
		if time.Now().After(end) {
			return errLater
		}
		if err := wait.Sleep(ctx, collectSoon); err != nil {
			return err
		}
	}
}

// commit takes step 4. Any prefix of its entries is correct. mu is held.
func (a *attempt) commit(rec *stripe.Record, index int, blocks []candidate, b *wire.Batch) (encoded int, err error) {
	l := a.l
	if err := a.mayEncode(); err != nil || !slices.ContainsFunc(blocks, a.unchanged) {
		return 0, err
	}
	en := a.entry(objstore.KindWrite, objstore.VidGen{Vid: objstore.RecordVid}, index, 1)
	buf := wire.GetBuf(stripe.RecordSize)
	copy(buf.B, rec.Marshal())
	en.Data, en.owner = buf.B, buf
	en.SumData()
	if err := l.tryNumber(en, nil, b); err != nil {
		return 0, err
	}
	l.e.Stats.Stripes.Add(1)
	for place, n := 0, 0; place < len(blocks); place += n {
		if n = 1; !a.unchanged(blocks[place]) {
			continue
		}
		for place+n < len(blocks) && blocks[place+n].follows(blocks[place+n-1]) && a.unchanged(blocks[place+n]) {
			n++
		}
		run := blocks[place : place+n]
		en := a.entry(objstore.KindEncoded, run[0].layer(), run[0].block, n)
		en.Encoded = objstore.MakePointer(index, place, rec)
		for _, c := range run {
			en.CRCs = append(en.CRCs, c.crc)
		}
		if err := l.tryNumber(en, nil, b); err != nil {
			return encoded, fmt.Errorf("encode blocks in stripe %v: %w", rec.Name, err)
		}
		encoded += n
		l.noteEncoded(run)
	}
	return encoded, nil
}

// unchanged says that no entry has changed a block since before it was read (E3). mu is held.
func (a *attempt) unchanged(c candidate) bool {
	set := a.changed[c.vid]
	return set == nil || !set[c.block]
}

// entry begins one of the encoder's entries. They change no byte that a client reads.
func (a *attempt) entry(kind objstore.EntryKind, layer objstore.VidGen, first, count int) *entry {
	en := getEntry()
	en.Kind, en.Key, en.Vid, en.Gen = kind, a.key, layer.Vid, layer.Gen
	en.First, en.Count, en.renews = uint16(first), uint16(count), true
	return en
}

func (l *leading) noteEncoded(run []candidate) {
	l.e.Stats.EncodedBytes.Add(int64(len(run)) * objstore.BlockSize)
	if run[0].repacked() {
		l.e.Stats.Repacked.Add(int64(len(run)))
	}
	l.e.encoder.gained.set()
	l.encoding.gained.set()
}

// freeStripes takes step 5, and returns the survey from before. Only the encoder makes cells name a
// stripe, so one that is dead stays dead.
func (a *attempt) freeStripes(ctx context.Context) (objstore.Survey, error) {
	survey, err := a.data.Survey(a.key)
	if bad, ok := errors.AsType[*objstore.BlockError](err); ok {
		return survey, a.repairRecords(ctx, bad)
	}
	for _, s := range survey.Stripes {
		if err == nil && s.Live == 0 {
			err = a.freeRecord(ctx, s.Index)
		}
	}
	return survey, err
}

func (a *attempt) freeRecord(ctx context.Context, index int) error {
	l := a.l
	return a.whenNumbering(ctx, func(b *wire.Batch) error {
		if err := l.tryNumber(a.entry(objstore.KindFree, objstore.VidGen{Vid: objstore.RecordVid}, index, 1), nil, b); err != nil {
			return err
		}
		l.e.Stats.StripesFreed.Add(1)
		l.sweepSoon()
		return nil
	})
}

// repairRecords repairs what a survey could not read, and returns why the attempt ends. A record
// that is bad on all replicas is freed, unless the store refuses that because cells name it.
func (a *attempt) repairRecords(ctx context.Context, bad *objstore.BlockError) error {
	err := a.l.heal(bad)
	if errors.Is(err, errNoCopy) && bad.Vid == objstore.RecordVid && !errors.Is(bad, objstore.ErrDamaged) {
		err = a.freeRecord(ctx, bad.Block)
	}
	if err != nil {
		return errors.Join(bad, err)
	}
	return errInterrupted
}

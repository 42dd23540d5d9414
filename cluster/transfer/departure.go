package transfer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

const (
	// catchUpsMax is how often changed blocks are sent before requests have to wait for the rest.
	catchUpsMax = 8
	// sealMax is how long they wait for that at most. A flush may take as long on a slow drive.
	sealMax = 8 * time.Second
	// runMax is how many blocks are read at once.
	runMax = 32
)

var (
	errOvertaken = stall.For(health.ForTurn, errors.New("one of the two groups has another term, or the transfer was reversed"))
	errTooFew    = stall.For(health.ForCopies, errors.New("the new group has too few copies in sync"))
	errOwed      = stall.For(health.ForTurn, errors.New("a client has yet to send its unflushed writes again"))
)

// departure is one attempt to take a group's share of a family to its new group (R25):
//
//	send all ─▶ send what changed … ─▶ seal ─▶ send what changed ─▶ flush both ─▶ switch
//	                                   └────────── the family's requests wait ──────────┘
//
// An attempt that fails leaves the family where it was. The next one starts again.
type departure struct {
	s       *Service
	tenure  *replica.Tenure
	root    objstore.Vid
	attempt wire.Attempt
	to      *state.Group // as it was when the attempt began
	unwatch func()
	unseal  func() // nil: the family is not sealed

	heads, data []byte // entries that wait to be sent
	unpaid      int    // bytes that were sent and not yet charged to the node's speed limit
	catchingUp  bool   // with the clients: it sends at full speed, and pays afterwards

	mu      sync.Mutex
	changed map[layerID]*objstore.Blocks // since they were read
}

// layerID names what one VDI wrote to an object.
type layerID struct {
	key objstore.Key
	objstore.VidGen
}

// note remembers the blocks that an entry changes. The collector leaves the family alone, so no
// entry changes a layer as a whole.
func (d *departure) note(en *objstore.Entry) {
	if en.Count == 0 || en.Key.Root() != d.root || en.Vid == objstore.RecordVid {
		return
	}
	id := layerID{en.Key, objstore.VidGen{Vid: en.Vid, Gen: en.Gen}}
	d.mu.Lock()
	defer d.mu.Unlock()
	set := d.changed[id]
	if set == nil {
		set = new(objstore.Blocks)
		d.changed[id] = set
	}
	for i := range en.Count {
		set[en.First+i] = true
	}
}

// depart begins an attempt. It returns nil if none is needed, or none can succeed now.
func (s *Service) depart(tenure *replica.Tenure, t *state.Transfer) (*departure, error) {
	now, i := tenure.State(), tenure.ID().Index()
	m := now.Map
	switch t = current(m, t); {
	case t == nil || t.Switched.Has(i) || !now.Serves:
		return nil, nil
	case !m.MaySwitch(t, i):
		return nil, errTooFew
	case owed(m, t.Root, now.Group):
		return nil, errOwed
	}
	d := &departure{s: s, tenure: tenure, root: t.Root, attempt: wire.Attempt{ID: t.ID, Term: now.Term, Try: s.tries.Add(1)},
		to: m.Group(state.NewGroupID(t.To, i)), changed: map[layerID]*objstore.Blocks{}}
	d.unwatch = tenure.Watch(d.note) // before the first block is read
	return d, nil
}

// end lets the requests continue that have waited.
func (d *departure) end() {
	d.unwatch()
	if d.unseal != nil {
		d.unseal()
	}
}

// copyAndSwitch makes one attempt. The map says afterwards whether the group has switched.
func (s *Service) copyAndSwitch(tenure *replica.Tenure, t *state.Transfer) error {
	s.copiers <- struct{}{}
	d, err := s.depart(tenure, t)
	if d == nil {
		<-s.copiers
		return err
	}
	ctx, cancel := context.WithCancelCause(s.rt.Ctx)
	defer cancel(nil)
	s.rt.Go(func() { d.watch(ctx, t, cancel) })
	err = d.copyAhead(ctx)
	<-s.copiers
	if err == nil {
		err = d.finish(ctx)
	}
	if err == nil {
		step := state.TransferStep{Transfer: t.ID, Index: tenure.ID().Index(), FromTerm: d.attempt.Term, ToTerm: d.to.Term}
		if err := s.report(step); err != nil {
			return err // the outcome is unknown, so the seal stays
		}
	}
	d.end()
	if vfs.NoRoom(err) { // guests need the room that the unfinished copy takes
		d.heads, d.data = nil, nil
		want := stall.Want{Job: health.Transfer, Group: d.to.ID, Bytes: d.size(), Root: d.root, Urgent: urgent(s.rt.Map(), t)}
		return stall.Needs(stall.On(errors.Join(err, d.send(ctx, wire.TransferBegin)), d.to.InSyncNodes()...), want)
	}
	return errors.Join(err, d.pay(s.rt.Ctx))
}

// watch cancels an attempt that raft would refuse.
func (d *departure) watch(ctx context.Context, t *state.Transfer, cancel context.CancelCauseFunc) {
	for wait.Sleep(ctx, pollPause) == nil {
		now := d.tenure.State()
		if current(now.Map, t) == nil || now.Map.Group(d.to.ID).Term != d.to.Term || !now.Serves || now.Term != d.attempt.Term {
			cancel(errOvertaken)
		}
	}
}

// copyAhead sends all objects while clients use them.
func (d *departure) copyAhead(ctx context.Context) error {
	if err := d.send(ctx, wire.TransferBegin); err != nil {
		return err
	}
	if !d.s.rt.Map().FamilyLives(d.root) {
		return nil // no client will read the family again
	}
	return d.tenure.Layers(ctx, ofFamily(d.root), func(layer replica.Layer) error {
		var all objstore.Blocks
		for _, bl := range layer.Blocks {
			all[bl.Block] = true
		}
		return d.addLayer(ctx, layer, &all)
	})
}

// pay waits until the node's speed limit allows what was sent.
func (d *departure) pay(ctx context.Context) error {
	n := d.unpaid
	if n == 0 {
		return nil
	}
	d.unpaid = 0
	return d.s.rt.Pay(ctx, n)
}

// finish catches up with the clients, seals the family, and makes both groups equal and durable.
func (d *departure) finish(ctx context.Context) error {
	if err := d.flushThere(ctx); err != nil { // the long sync, for which no request waits
		return err
	}
	d.catchingUp = true
	for range catchUpsMax {
		before := d.unpaid
		if _, err := d.addChanged(ctx); err != nil {
			return err
		}
		if d.unpaid-before <= replica.TransferBytes {
			break
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sealMax)
	defer cancel()
	d.unseal = d.tenure.Seal(d.root)
	err := d.tenure.Flush(ctx)
	for more := true; more && err == nil; { // a block that had to be repaired comes again
		more, err = d.addChanged(ctx)
	}
	if err != nil {
		return err
	}
	return d.flushThere(ctx)
}

func (d *departure) flushThere(ctx context.Context) error {
	if len(d.heads) > 0 {
		if err := d.send(ctx, wire.TransferEntries); err != nil {
			return err
		}
	}
	return d.send(ctx, wire.TransferFlush)
}

// addChanged sends the blocks that changed since they were read, and says whether there were any.
func (d *departure) addChanged(ctx context.Context) (bool, error) {
	d.mu.Lock()
	changed := d.changed
	d.changed = map[layerID]*objstore.Blocks{}
	d.mu.Unlock()
	for id, blocks := range changed {
		now := d.tenure.State()
		if !now.Serves || now.Data == nil {
			return false, replica.ErrNotPrimary
		}
		if err := now.Store.Commit(); err != nil {
			return false, err
		}
		u, _, err := now.Data.Part(id.key, objstore.Range{After: id.Vid - 1, To: id.Vid, Blocks: objstore.BlocksPerObject})
		if err == nil && u != nil && len(u.Versions) == 1 { // a trim makes no layer
			err = d.addLayer(ctx, replica.Layer{UnitVersion: u.Versions[0], Key: id.key, Data: now.Data}, blocks)
		}
		if err != nil {
			return false, err
		}
	}
	return len(changed) > 0, context.Cause(ctx)
}

// kindFor is the kind of entry that gives a block each state.
var kindFor = [...]objstore.EntryKind{
	objstore.Absent: objstore.KindFree, objstore.Zero: objstore.KindZero, objstore.Present: objstore.KindWrite, objstore.Bad: objstore.KindBad,
}

// addLayer sends some blocks of a layer, as one entry for each run of equal states.
func (d *departure) addLayer(ctx context.Context, layer replica.Layer, blocks *objstore.Blocks) error {
	var states [objstore.BlocksPerObject]objstore.State
	for _, bl := range layer.Blocks {
		states[bl.Block] = bl.State
	}
	for first, n := 0, 0; first < len(blocks); first += n {
		if n = 1; !blocks[first] {
			continue
		}
		for n < runMax && first+n < len(blocks) && blocks[first+n] && states[first+n] == states[first] {
			n++
		}
		en := objstore.Entry{Kind: kindFor[states[first]], Key: layer.Key, Vid: layer.Vid, Gen: layer.Gen, First: uint16(first), Count: uint16(n)}
		err := d.addRun(ctx, layer, en)
		if err == nil && len(d.heads)+len(d.data) >= replica.TransferBytes {
			err = d.send(ctx, wire.TransferEntries)
		}
		if err == nil && !d.catchingUp {
			err = d.pay(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addRun gathers an entry with its data. If the run cannot be read at once, it goes block by block.
func (d *departure) addRun(ctx context.Context, layer replica.Layer, en objstore.Entry) (err error) {
	data := d.data
	switch en.Kind {
	case objstore.KindWrite:
		data, en.CRCs = append(data, make([]byte, en.DataLen())...), make([]uint32, en.Count)
		err = d.read(ctx, layer, int(en.First), data[len(d.data):], en.CRCs)
	case objstore.KindBad: // another replica may have it
		err = &objstore.BlockError{Group: layer.Data.ID(), Key: en.Key, Vid: en.Vid, Block: int(en.First), Err: objstore.ErrChecksum}
	}
	switch {
	case err == nil:
		d.heads, d.data = en.AppendHead(d.heads), data
		return nil
	case en.Count == 1:
		return d.addUnreadable(en, err)
	}
	for i := range en.Count {
		one := en
		one.First, one.Count = en.First+i, 1
		if err := d.addRun(ctx, layer, one); err != nil {
			return err
		}
	}
	return nil
}

// read reads blocks of a layer. It fails with objstore.ErrStale for a plain block that has been
// freed since the layer was described.
func (d *departure) read(ctx context.Context, layer replica.Layer, first int, dst []byte, crcs []uint32) error {
	err := layer.Data.ReadSlotsOf(layer.Key, layer.Vid, first, len(crcs), dst, crcs)
	if errors.Is(err, objstore.ErrEncoded) {
		err = d.tenure.Read(ctx, layer, first, dst, crcs)
	}
	return err
}

// addUnreadable deals with a block that could not be read. It is read again later if it has changed
// or could be repaired. If no replica has a good copy, it travels as bad (store rule 13).
func (d *departure) addUnreadable(en objstore.Entry, err error) error {
	var bad *objstore.BlockError
	if errors.As(err, &bad) && !errors.Is(err, objstore.ErrDamaged) {
		err = d.tenure.Repair(bad)
	}
	switch {
	case errors.Is(err, replica.ErrStripeLost):
		// Its shards may be on drives that return, and the transfer would delete them.
		return fmt.Errorf("block %d of object %v cannot be read; overwrite it, or delete its snapshot: %w", en.First, en.Key, err)
	case errors.Is(err, replica.ErrNoCopy) && d.mayBeRepaired():
		return fmt.Errorf("block %d of object %v is bad, and a node that is not in sync may have it; start or remove that node, or overwrite the block: %w",
			en.First, en.Key, err)
	case errors.Is(err, replica.ErrNoCopy):
		// KindBad alone makes no layer.
		for _, en.Kind = range []objstore.EntryKind{objstore.KindZero, objstore.KindBad} {
			d.heads = en.AppendHead(d.heads)
		}
	case err == nil || errors.Is(err, objstore.ErrStale):
		d.note(&en)
	default:
		return err
	}
	return nil
}

// mayBeRepaired reports whether the map names an older copy of the group. It can repair a bad block
// only as long as the block is in this group (R34).
func (d *departure) mayBeRepaired() bool {
	now := d.tenure.State()
	return !now.Serves || len(now.Group.Old) > 0
}

// send has the new group's primary take a step, with the entries that are gathered.
func (d *departure) send(ctx context.Context, step wire.TransferStep) error {
	data := d.data
	m := wire.Transfer{Attempt: d.attempt, Root: d.root, Step: step, Heads: d.heads}
	d.unpaid += len(d.heads) + len(data)
	d.heads, d.data = nil, nil
	d.s.progress()
	if step == wire.TransferBegin {
		data = replica.AppendSize(d.size())
	}
	if d.to.Primary == d.s.rt.Self() {
		return d.s.arrive(ctx, d.to.ID, d.to.Term, &m, data)
	}
	h := wire.Header{Kind: wire.KindTransfer, Group: uint32(d.to.ID), Term: d.to.Term}
	a, err := d.s.rt.Call(ctx, d.to.Primary.Node, true, h, m.Append(nil), data)
	switch {
	case a.Status == wire.StatusNoSpace:
		return fmt.Errorf("group %d: %w", d.to.ID, syscall.ENOSPC)
	case a.Status != wire.StatusOK: // it is taking the group over, or waits for members
		err = stall.For(health.ForTurn, err)
	case ctx.Err() == nil:
		err = stall.For(health.ForNode, err)
	}
	return stall.On(err, d.to.Primary.Node)
}

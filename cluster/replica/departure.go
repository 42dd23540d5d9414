package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// catchUpsMax is how often changed blocks are sent before requests have to wait for the rest.
const catchUpsMax = 8

var errOvertaken = errors.New("one of the two groups has another term, or the transfer was reversed")

// departure is one attempt to take a group's share of a family to its new group (R25):
//
//	send all ─▶ send what changed … ─▶ seal ─▶ send what changed ─▶ flush both ─▶ switch
//	                                   └────────── the family's requests wait ──────────┘
//
// An attempt that fails leaves the family where it was. The next one begins anew.
type departure struct {
	l       *leading
	root    uint32
	attempt wire.Attempt
	to      *state.Group // as it was when the attempt began

	// The group's mu guards these two.
	changed map[layerID]*blockSet // since they were read
	sealed  bool

	heads, data []byte // entries that wait to be sent
	unpaid      int    // bytes that were sent and not yet charged to the node's pace
	hurries     bool   // it has to catch up with the clients, and pays afterwards
}

// layerID names what one VDI wrote to an object.
type layerID struct {
	key objstore.Key
	objstore.VidGen
}

type blockSet [objstore.BlocksPerObject]bool

// note remembers the blocks that an entry changes. The collector leaves the family alone, so no
// entry changes a layer as a whole. mu is held.
func (d *departure) note(en *objstore.Entry) {
	if d == nil || en.Count == 0 || en.Key.Root() != d.root || en.Vid == objstore.RecordVid {
		return
	}
	id := layerID{en.Key, objstore.VidGen{Vid: en.Vid, Gen: en.Gen}}
	set := d.changed[id]
	if set == nil {
		set = new(blockSet)
		d.changed[id] = set
	}
	for i := range en.Count {
		set[en.First+i] = true
	}
}

// seals says that requests to a family have to wait. mu is held.
func (d *departure) seals(root uint32) bool {
	return d != nil && d.sealed && d.root == root
}

// depart begins an attempt; nil if none is needed, or none can succeed now.
func (l *leading) depart(t *state.Transfer, try uint64) *departure {
	l.mu.Lock()
	defer l.mu.Unlock()
	m, i := l.e.agreed(), l.id.Index()
	if t = current(m, t); t == nil || t.Switched.Has(i) || !m.MaySwitch(t, i) {
		return nil
	}
	if !l.serves() || owed(m, t.Root, l.agree) {
		return nil
	}
	l.departure = &departure{l: l, root: t.Root, attempt: wire.Attempt{ID: t.ID, Term: l.term, Try: try},
		to: m.Group(state.NewGroupID(t.To, i)), changed: map[layerID]*blockSet{}}
	return l.departure
}

// end lets the requests go on that waited.
func (d *departure) end() {
	d.l.mu.Lock()
	d.l.departure = nil
	d.l.mu.Unlock()
	var b wire.Batch
	d.l.unpark(&b)
	b.End()
}

// copyAndSwitch makes one attempt. The map says afterwards whether the group has switched.
func (x *transferrer) copyAndSwitch(l *leading, t *state.Transfer) error {
	x.copiers <- struct{}{}
	d := l.depart(t, x.tries.Add(1))
	if d == nil {
		<-x.copiers
		return nil
	}
	ctx, cancel := context.WithCancelCause(x.e.ctx)
	defer cancel(nil)
	x.e.wg.Go(func() { d.watch(ctx, t, cancel) })
	err := d.copyAhead(ctx)
	<-x.copiers
	if err == nil {
		err = d.finish(ctx)
	}
	if err == nil {
		step := state.TransferStep{Transfer: t.ID, Index: l.id.Index(), FromTerm: d.attempt.Term, ToTerm: d.to.Term}
		if err := x.report(step); err != nil {
			return err // the outcome is unknown, so the seal stays
		}
	}
	d.end()
	if isNoSpace(err) { // guests need the room that the unfinished copy takes
		d.heads, d.data = nil, nil
		return errors.Join(err, d.send(ctx, wire.TransferBegin))
	}
	return errors.Join(err, d.pay(x.e.ctx))
}

// watch cancels an attempt that raft would refuse.
func (d *departure) watch(ctx context.Context, t *state.Transfer, cancel context.CancelCauseFunc) {
	for wait.Sleep(ctx, tickInterval) == nil {
		if m := d.l.e.agreed(); current(m, t) == nil || m.Group(d.to.ID).Term != d.to.Term || !d.l.under(d.attempt.Term) {
			cancel(errOvertaken)
		}
	}
}

// copyAhead sends all objects while clients use them.
func (d *departure) copyAhead(ctx context.Context) error {
	if err := d.send(ctx, wire.TransferBegin); err != nil {
		return err
	}
	if !slices.ContainsFunc(d.l.e.agreed().VDIs, func(v *state.VDI) bool { return v.Root == d.root && !v.Dead() }) {
		return nil // nobody will read the family again
	}
	return d.l.eachLayer(ctx, d.root, func(o *objectHere, v objstore.UnitVersion) error {
		var all blockSet
		for _, bl := range v.Blocks {
			all[bl.Block] = true
		}
		return d.addLayer(ctx, o, v, &all)
	})
}

// pay waits until the node's pace allows what was sent.
func (d *departure) pay(ctx context.Context) error {
	n := d.unpaid
	if n == 0 {
		return nil
	}
	d.unpaid = 0
	return d.l.e.payCopy(ctx, n)
}

// finish catches up with the clients, seals the family, and makes both groups equal and durable.
func (d *departure) finish(ctx context.Context) error {
	if err := d.flushThere(ctx); err != nil { // the long sync, for which no request waits
		return err
	}
	d.hurries = true
	for range catchUpsMax {
		before := d.unpaid
		if _, err := d.addChanged(ctx); err != nil {
			return err
		}
		if d.unpaid-before <= copyFrame {
			break
		}
	}
	ctx, cancel := context.WithTimeout(ctx, syncSilenceMax)
	defer cancel()
	d.l.mu.Lock()
	d.sealed = true
	d.l.mu.Unlock()
	err := d.l.makeDurable(ctx)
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
	d.l.mu.Lock()
	changed := d.changed
	d.changed = map[layerID]*blockSet{}
	d.l.mu.Unlock()
	for id, blocks := range changed {
		o, _, err := d.l.object(ctx, id.key)
		if err != nil {
			return false, err
		}
		u, _, err := o.part(objstore.Range{After: id.Vid - 1, To: id.Vid, Blocks: objstore.BlocksPerObject})
		if err == nil && u != nil && len(u.Versions) == 1 { // a trim makes no layer
			err = d.addLayer(ctx, o, u.Versions[0], blocks)
		}
		if err != nil {
			return false, err
		}
	}
	return len(changed) > 0, context.Cause(ctx)
}

// makes is the kind of entry that gives a block each state.
var makes = [...]objstore.EntryKind{
	objstore.Absent: objstore.KindFree, objstore.Zero: objstore.KindZero, objstore.Present: objstore.KindWrite, objstore.Bad: objstore.KindBad,
}

// addLayer sends some blocks of a layer, as one entry for each run of equal states.
func (d *departure) addLayer(ctx context.Context, o *objectHere, v objstore.UnitVersion, blocks *blockSet) error {
	var states [objstore.BlocksPerObject]objstore.State
	for _, bl := range v.Blocks {
		states[bl.Block] = bl.State
	}
	for first, n := 0, 0; first < len(blocks); first += n {
		if n = 1; !blocks[first] {
			continue
		}
		for n < copyRun && first+n < len(blocks) && blocks[first+n] && states[first+n] == states[first] {
			n++
		}
		en := objstore.Entry{Kind: makes[states[first]], Key: o.key, Vid: v.Vid, Gen: v.Gen, First: uint16(first), Count: uint16(n)}
		err := d.addRun(ctx, o, en)
		if err == nil && len(d.heads)+len(d.data) >= copyFrame {
			err = d.send(ctx, wire.TransferEntries)
		}
		if err == nil && !d.hurries {
			err = d.pay(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addRun gathers an entry with its data. If the run cannot be read at once, it goes block by block.
func (d *departure) addRun(ctx context.Context, o *objectHere, en objstore.Entry) (err error) {
	data := d.data
	switch en.Kind {
	case objstore.KindWrite:
		data, en.CRCs = append(data, make([]byte, en.DataLen())...), make([]uint32, en.Count)
		err = d.l.readLayer(ctx, o, objstore.VidGen{Vid: en.Vid, Gen: en.Gen}, int(en.First), data[len(d.data):], en.CRCs)
	case objstore.KindBad: // another replica may have it
		err = &objstore.BlockError{Group: o.data.ID(), Key: en.Key, Vid: en.Vid, Block: int(en.First), Err: objstore.ErrChecksum}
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
		if err := d.addRun(ctx, o, one); err != nil {
			return err
		}
	}
	return nil
}

// addUnreadable deals with a block that could not be read. It is read again later if it has changed
// or could be repaired. If no replica has a good copy, it travels as bad (store rule 13).
func (d *departure) addUnreadable(en objstore.Entry, err error) error {
	var bad *objstore.BlockError
	if errors.As(err, &bad) && !errors.Is(err, objstore.ErrDamaged) {
		err = d.l.heal(bad)
	}
	switch {
	case errors.Is(err, errStripeLost):
		// Its shards may be on drives that return, and the transfer would delete them.
		return fmt.Errorf("block %d of object %v cannot be read; overwrite it, or delete its snapshot: %w", en.First, en.Key, err)
	case errors.Is(err, errNoCopy):
		// KindBad alone makes no layer.
		for _, en.Kind = range []objstore.EntryKind{objstore.KindZero, objstore.KindBad} {
			d.heads = en.AppendHead(d.heads)
		}
	case err == nil || errors.Is(err, objstore.ErrStale):
		d.l.mu.Lock()
		d.note(&en)
		d.l.mu.Unlock()
	default:
		return err
	}
	return nil
}

// send has the new group's primary take a step, with the entries that are gathered.
func (d *departure) send(ctx context.Context, step wire.TransferStep) error {
	e, data := d.l.e, d.data
	m := wire.Transfer{Attempt: d.attempt, Root: d.root, Step: step, Heads: d.heads}
	d.unpaid += len(d.heads) + len(data)
	d.heads, d.data = nil, nil
	if step == wire.TransferBegin {
		data = appendSize(d.size())
	}
	if d.to.Primary == e.self() {
		return e.arrive(ctx, d.to.ID, d.to.Term, &m, data)
	}
	p := e.peer(d.to.Primary.Node).lane(d.to.ID, true)
	if err := p.connect(ctx); err != nil {
		return err
	}
	var b wire.Batch
	q := p.ask(wire.Header{Kind: wire.KindTransfer, Group: uint32(d.to.ID), Term: d.to.Term}, m.Append(nil), data, nil, &b)
	b.End()
	a, err := q.answer(ctx)
	if a.Status == wire.StatusNoSpace {
		return fmt.Errorf("group %d: %w", d.to.ID, syscall.ENOSPC)
	}
	return err
}

package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A family arrives in its new group as ordinary entries (R25). So replication, takeovers and
// resyncs treat its objects like all others.

// transferFrame takes a step of a departure on another node.
func (e *Engine) transferFrame(c *wire.Conn, f *wire.Frame) {
	f = f.Clone()
	e.wg.Go(func() {
		ctx, cancel := context.WithTimeout(e.ctx, callLimit)
		defer cancel()
		var m wire.Transfer
		err := m.Parse(f.Meta)
		if err == nil {
			err = e.arrive(ctx, state.GroupID(f.Group), f.Term, &m, f.Data)
		}
		var b wire.Batch
		if err != nil {
			e.refuse(c, f, statusOf(err), err, &b)
		} else {
			e.answer(c, f, wire.StatusOK, nil, &b)
		}
		b.End()
	})
}

// arrive takes a step as the primary of a new group under a term.
func (e *Engine) arrive(ctx context.Context, id state.GroupID, term uint64, m *wire.Transfer, data []byte) error {
	if err := e.waitApplied(ctx, m.Attempt.ID); err != nil {
		return err
	}
	if e.agreed().Group(id) == nil {
		return errNotPrimary
	}
	l := e.group(id).served()
	if l == nil {
		return errNotPrimary
	}
	expected := func() bool { return l.awaits(term, m) && l.arrivals[m.Root] == m.Attempt }
	l.mu.Lock()
	if m.Step == wire.TransferBegin && l.awaits(term, m) {
		l.expect(m.Root, m.Attempt)
	}
	ok := expected()
	if ok {
		l.noteArrival(m, data)
	}
	l.mu.Unlock()
	switch {
	case !ok:
		return errOvertaken
	case m.Step == wire.TransferBegin:
		return l.dropFamily(ctx, m.Root, expected)
	case m.Step == wire.TransferEntries:
		return l.takeEntries(ctx, m, data, expected)
	case m.Step == wire.TransferFlush:
		return l.makeDurable(ctx)
	}
	return fmt.Errorf("step %d of a transfer: %w", m.Step, objstore.ErrFormat)
}

// awaits says that the map has the family on its way to this group. mu is held.
func (l *leading) awaits(term uint64, m *wire.Transfer) bool {
	t := l.e.agreed().TransferOf(m.Root)
	return l.term == term && t != nil && t.ID == m.Attempt.ID && t.To == l.id.Pool() && !t.Switched.Has(l.id.Index())
}

// expect makes an attempt the one that counts, unless a later one has begun. mu is held.
func (l *leading) expect(root uint32, a wire.Attempt) {
	if l.arrivals == nil {
		l.arrivals = map[uint32]wire.Attempt{}
	}
	maps.DeleteFunc(l.arrivals, func(root uint32, _ wire.Attempt) bool { return l.e.agreed().TransferOf(root) == nil })
	if was := l.arrivals[root]; cmp.Or(cmp.Compare(a.ID, was.ID), cmp.Compare(a.Term, was.Term), cmp.Compare(a.Try, was.Try)) > 0 {
		l.arrivals[root] = a
	}
}

// takeEntries numbers the entries of a message, and waits until they are committed.
func (l *leading) takeEntries(ctx context.Context, m *wire.Transfer, data []byte, valid func() bool) error {
	for heads := m.Heads; len(heads) > 0; {
		en, n, err := objstore.ParseHead(heads)
		if err != nil {
			return err
		}
		if en.Key.Root() != m.Root || en.Vid == objstore.RecordVid || en.Kind == objstore.KindEncoded || en.DataLen() > len(data) {
			return fmt.Errorf("entry of a transfer, for object %v: %w", en.Key, objstore.ErrFormat)
		}
		en.Data, data, heads = data[:en.DataLen()], data[en.DataLen():], heads[n:]
		if err := en.VerifyData(); err != nil {
			return err
		}
		if err := l.numberOwn(ctx, en, valid); err != nil {
			return err
		}
	}
	return l.commitAll(ctx)
}

// dropFamily deletes all that the group holds of a family, for as long as valid allows it.
func (l *leading) dropFamily(ctx context.Context, root uint32, valid func() bool) error {
	checked := CheckedDrops{}
	return l.eachLayer(ctx, root, func(o *objectHere, v objstore.UnitVersion) error {
		drop := objstore.Entry{Kind: objstore.KindDelete, Key: o.key, Vid: v.Vid, Gen: v.Gen}
		if err := checked.Check(ctx, l.tenure, drop); err != nil {
			return err
		}
		return l.numberOwn(ctx, drop, valid)
	})
}

// eachLayer calls f for each layer of each object that the group holds of a family.
func (l *leading) eachLayer(ctx context.Context, root uint32, f func(*objectHere, objstore.UnitVersion) error) error {
	here, _, err := l.object(ctx, 0)
	if err != nil {
		return err
	}
	listErr := here.data.Objects(0, func(info objstore.ObjectInfo) bool {
		if info.Key.Root() == root {
			err = l.eachLayerOf(&objectHere{key: info.Key, store: here.store, data: here.data}, f)
		}
		return err == nil
	})
	return errors.Join(listErr, err)
}

func (l *leading) eachLayerOf(o *objectHere, f func(*objectHere, objstore.UnitVersion) error) error {
	for r := l.e.layers(copyPart); ; {
		u, more, err := o.part(r)
		if errors.Is(err, objstore.ErrDamaged) {
			return errors.Join(err, l.healObject(o.key)) // for the next attempt
		}
		if err != nil || u == nil {
			return err
		}
		for _, v := range u.Versions {
			if r.After = v.Vid; v.Vid == objstore.RecordVid { // only the encoder frees records
				continue
			}
			if err := f(o, v); err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
	}
}

// numberOwn numbers an entry that no client asked for. It waits wherever a client's write would.
// valid is called with mu held, at the moment of numbering.
func (l *leading) numberOwn(ctx context.Context, what objstore.Entry, valid func() bool) error {
	for {
		if err := l.tryOwn(what, valid); !errors.Is(err, errLater) && !errors.Is(err, errAsked) {
			return err
		}
		if err := wait.Sleep(ctx, jobPoll); err != nil {
			return err
		}
	}
}

func (l *leading) tryOwn(what objstore.Entry, valid func() bool) error {
	var b wire.Batch
	defer b.End()
	l.load(&what)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !l.serves() || !valid():
		return errOvertaken
	case l.low():
		return errLow
	case l.postpones(what.Key):
		return errLater
	}
	if what.Kind == objstore.KindWrite {
		if err := l.roomForTransfer(what.Key.Root()); err != nil {
			return err
		}
		l.encoding.noteArrival(what.Key)
	}
	en := getEntry()
	what.CRCs = append(en.CRCs, what.CRCs...)
	en.Entry = what
	if len(what.Data) > 0 {
		buf := wire.GetBuf(len(what.Data))
		copy(buf.B, what.Data)
		en.Data, en.owner = buf.B, buf
	}
	return l.tryNumber(en, nil, &b)
}

// postpones says that an entry which no client asked for has to wait. mu is held.
func (l *leading) postpones(key objstore.Key) bool {
	return l.resigned() || l.stalled() || l.handTo != state.NoNode || l.isPaused(key) || len(l.log.tail) >= jobTailMax
}

const collectSoon = jobPoll

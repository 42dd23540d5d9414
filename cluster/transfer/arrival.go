package transfer

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A family arrives in its new group as ordinary entries (R25). So replication, takeovers and
// resyncs treat its objects like all others.

// arrivalID names a family in a new group.
type arrivalID struct {
	group state.GroupID
	root  objstore.Vid
}

// Frame takes a message of KindTransfer: a step of a departure on another node.
func (s *Service) Frame(c *wire.Conn, f *wire.Frame) {
	f = f.Clone()
	s.rt.Go(func() {
		ctx, cancel := context.WithTimeout(s.rt.Ctx, replica.CallTimeout)
		defer cancel()
		var m wire.Transfer
		err := m.Parse(f.Meta)
		if err == nil {
			err = s.arrive(ctx, state.GroupID(f.Group), f.Term, &m, f.Data)
		}
		var b wire.Batch
		s.rt.Answer(c, f, err, &b)
		b.End()
	})
}

// arrive takes a step as the primary of a new group under a term.
func (s *Service) arrive(ctx context.Context, id state.GroupID, term uint64, m *wire.Transfer, data []byte) (err error) {
	if err := s.rt.WaitApplied(ctx, m.Attempt.ID); err != nil {
		return err
	}
	if s.rt.Map().Group(id) == nil {
		return replica.ErrNotPrimary
	}
	t := s.rt.Tenure(id)
	if t == nil {
		return replica.ErrNotPrimary
	}
	family := arrivalID{id, m.Root}
	valid := func(v replica.View) error {
		if !awaits(v.State, id, term, m) || !s.expects(family, m.Attempt) {
			return errOvertaken
		}
		return nil
	}
	t.Inspect(func(v replica.View) { // an older attempt numbers nothing after this
		if m.Step == wire.TransferBegin && awaits(v.State, id, term, m) {
			s.expect(v.Map, family, m.Attempt)
		}
		if err = valid(v); err == nil {
			s.noteSize(family, m, data)
		}
	})
	switch {
	case err != nil:
		return err
	case m.Step == wire.TransferBegin:
		return dropLeftovers(ctx, t, m.Root, valid)
	case m.Step == wire.TransferEntries:
		return s.takeEntries(ctx, t, m, data, valid)
	case m.Step == wire.TransferFlush:
		return t.Flush(ctx)
	}
	return fmt.Errorf("step %d of a transfer: %w", m.Step, objstore.ErrFormat)
}

// awaits reports whether the cluster map has the family on its way to a group.
func awaits(now replica.State, id state.GroupID, term uint64, m *wire.Transfer) bool {
	t := now.Map.TransferOf(m.Root)
	return now.Term == term && t != nil && t.ID == m.Attempt.ID && t.To == id.Pool() && !t.Switched.Has(id.Index())
}

// expect makes an attempt the one that counts, unless a later one has begun. It forgets the group's
// transfers that have ended. The group's lock is held, so m is the newest map that it has seen.
func (s *Service) expect(m *state.Map, family arrivalID, a wire.Attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.attempts[family.group] == nil {
		s.attempts[family.group] = map[objstore.Vid]wire.Attempt{}
	}
	attempts := s.attempts[family.group]
	maps.DeleteFunc(attempts, func(root objstore.Vid, _ wire.Attempt) bool { return m.TransferOf(root) == nil })
	if was := attempts[family.root]; cmp.Or(cmp.Compare(a.ID, was.ID), cmp.Compare(a.Term, was.Term), cmp.Compare(a.Try, was.Try)) > 0 {
		attempts[family.root] = a
	}
}

// expects reports whether an attempt is the one that counts.
func (s *Service) expects(family arrivalID, a wire.Attempt) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.attempts[family.group][family.root] == a
}

// takeEntries numbers the entries of a message, and waits until they are committed.
func (s *Service) takeEntries(ctx context.Context, t *replica.Tenure, m *wire.Transfer, data []byte, valid func(replica.View) error) error {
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
		// R27: the layer may have begun after the transfer, with a snapshot or a clone.
		if err := s.rt.WaitApplied(ctx, en.Gen); err != nil {
			return err
		}
		number := func(tx replica.Tx) error {
			if en.Kind == objstore.KindWrite {
				if err := s.checkRoom(tx, arrivalID{t.ID(), m.Root}); err != nil {
					return err
				}
			}
			_, err := tx.Number(en)
			return err
		}
		if err := t.Append(ctx, replica.Change{Job: replica.Transfer, Key: en.Key, Load: &en, Valid: valid, Number: number}); err != nil {
			return err
		}
	}
	return t.Commit(ctx)
}

// dropLeftovers deletes what earlier attempts have copied. It then flushes: a store keeps the file
// of a deleted object, and its space, while writes to it are unsynced.
func dropLeftovers(ctx context.Context, t *replica.Tenure, root objstore.Vid, valid func(replica.View) error) error {
	dropped := false
	err := dropFamily(ctx, t, root, func(v replica.View) error {
		dropped = true
		return valid(v)
	})
	if err != nil || !dropped {
		return err
	}
	return t.Flush(ctx)
}

// dropFamily deletes all that a group holds of a family, for as long as valid allows it.
func dropFamily(ctx context.Context, t *replica.Tenure, root objstore.Vid, valid func(replica.View) error) error {
	checked := replica.CheckedDrops{}
	return t.Layers(ctx, ofFamily(root), func(layer replica.Layer) error {
		drop := objstore.Entry{Kind: objstore.KindDelete, Key: layer.Key, Vid: layer.Vid, Gen: layer.Gen}
		if err := checked.Check(ctx, t, drop); err != nil {
			return err
		}
		number := func(tx replica.Tx) error {
			_, err := tx.Number(drop)
			return err
		}
		return t.Append(ctx, replica.Change{Job: replica.Transfer, Key: drop.Key, Load: &drop, Valid: valid, Number: number})
	})
}

func ofFamily(root objstore.Vid) func(objstore.ObjectInfo) bool {
	return func(o objstore.ObjectInfo) bool { return o.Key.Root() == root }
}

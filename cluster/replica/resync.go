package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Resync, of whatever kind (a return, a move, a member that lost its tail), is one mechanism: the
// replica gets the group's stream from now on; object versions are compared;
// objects that differ are copied, block by block where they differ, at a moment when
// nothing of them is uncommitted (R16, R20); what the replica holds is made durable; it joins the
// in-sync set (R11). Until its object is copied, the replica gets an empty entry in place of each
// that changes it: the copy has it.

// joiner is the state of one resync.
type joiner struct {
	ctx    context.Context
	cancel context.CancelCauseFunc

	// Guarded by the group's mu.
	listed bool // pending is complete
	// objects the replica has not got yet; before listed: those changed since the stream began
	pending map[objstore.Key]struct{}
}

func (j *joiner) fail(err error) { j.cancel(err) }
func (j *joiner) end()           { j.cancel(errJoined) }

var errJoined = errors.New("resync ended")

// lacks says whether the replica must not apply en itself. mu of the group is held.
func (j *joiner) lacks(en *entry) bool {
	if en.Kind == objstore.KindNoop {
		return false
	}
	if !j.listed {
		j.pending[en.Key] = struct{}{}
		return true
	}
	_, ok := j.pending[en.Key]
	return ok
}

func newJoiner(ctx context.Context) *joiner {
	j := &joiner{pending: map[objstore.Key]struct{}{}}
	j.ctx, j.cancel = context.WithCancelCause(ctx)
	return j
}

// bring makes x equal to us; when it returns without error all that x holds is durable and it
// follows the stream.
func (s *resyncer) bring(l *leading, x *member, j *joiner, inSet bool, pos *wire.Position) error {
	if err := x.peer().connect(j.ctx); err != nil {
		return err
	}
	r := &resync{l: l, x: x, j: j, inSet: inSet}
	if pos == nil {
		a, err := l.ask(j.ctx, x, wire.KindSyncStart, 0, nil, l.announcedSize(), nil)
		if err != nil {
			return err
		}
		pos = new(wire.Position)
		if err := pos.Parse(a.Meta); err != nil {
			return err
		}
	}
	l.mu.Lock()
	x.room = x.peer().takeCredit(pos.Credit)
	l.mu.Unlock()
	if err := r.begin(pos); err != nil {
		return err
	}
	if err := r.copyAll(); err != nil {
		return err
	}
	return r.finish()
}

// copyAll copies what differs, when it is its turn: a takeover's always is.
func (r *resync) copyAll() error {
	if len(r.todo) == 0 {
		return nil
	}
	if !r.inSet {
		e := r.l.e
		if err := e.resyncer.copiers.take(r.j.ctx, r.l.id, e.agreed); err != nil {
			return err
		}
		defer func() { e.resyncer.copiers.release(e.agreed()) }()
	}
	var waits error
	for key, theirs := range r.todo {
		if err := r.regain(key, theirs.common); errors.Is(err, errNoCopy) {
			waits = fmt.Errorf("copy object %v: %w", key, err)
			continue
		} else if err != nil {
			return fmt.Errorf("repair object %v: %w", key, err)
		}
		if err := r.copyObject(key, theirs); err != nil {
			return fmt.Errorf("copy object %v: %w", key, err)
		}
		r.l.e.board.Progress(resyncTask(r.l.id, r.x.Node))
	}
	if waits == nil {
		return nil
	}
	// The replica cannot join, so the lost objects that have not changed must be fetched now.
	err := r.data.Objects(0, func(o objstore.ObjectInfo) bool {
		var err error
		if _, differs := r.todo[o.Key]; o.Damaged && !differs {
			err = r.regain(o.Key, inLog(r.mine, wire.Number(o.Version)))
		}
		return err == nil || errors.Is(err, errNoCopy) // the next attempt has the others
	})
	return cmp.Or(err, waits)
}

// copyObject copies one object, and logs why.
func (r *resync) copyObject(key objstore.Key, theirs theirObject) error {
	e := r.l.e
	result, err := r.l.copyTo(r.j.ctx, r.x, key, theirs.common, false)
	if !r.inSet {
		e.resyncer.log.copied(r.x.Node, result.Bytes, err == nil)
	}
	ours := r.data.VersionOf(key) // at every level: its lock must not make a replay with logs differ
	if err != nil || !e.log.Enabled(r.j.ctx, slog.LevelDebug) {
		return err
	}
	why := "the versions differ"
	switch {
	case !theirs.exists:
		why = "the replica lacks it"
	case ours.IsZero():
		why = "it has been deleted"
	case theirs.version == wire.Number{}:
		why = "the replica's is damaged, or from another history"
	}
	e.log.Debug("copied an object", "group", r.l.id, "node", r.x.Node, "object", key.String(), "why", why,
		"ours", ours.String(), "theirs", objstore.Number(theirs.version).String(), "bytes", result.Bytes, "blocks", result.Reasons())
	return nil
}

// regain replaces an object whose tables are lost here, before the replica's is overwritten. If the
// replica has further entries, ours is written off, and the copy then repairs its blocks (R34).
// errNoCopy says that the replica lacks entries, and that a person has to decide (R35).
func (r *resync) regain(key objstore.Key, common uint64) error {
	if _, err := r.data.Layers(key); r.inSet || !errors.Is(err, objstore.ErrDamaged) {
		return nil // copyTo deals with members, and with other errors
	}
	l := r.l
	old := l.tenure.older(l.tenure.objectOn(r.j.ctx, r.x, key, 0), common, false)
	if err := old.describe(l.e.layers(copyPart)); err != nil {
		return err
	}
	if old.unit == nil || common < r.data.VersionOf(key).LSN {
		return l.healer.replaceLost(key, nil, forResync)
	}
	return l.healer.replaceLost(key, old, forCopy)
}

// resync is one run of bring.
type resync struct {
	l     *leading
	x     *member
	j     *joiner
	inSet bool
	data  *objstore.Group              // ours
	mine  *wire.Position               // where we stood when the stream began
	todo  map[objstore.Key]theirObject // the objects to copy
	// The replica rewinds its log or deletes an object, so it counts as ahead of its log until the
	// next entry (R19).
	leavesAhead bool
}

// theirObject is what the replica had of an object when the resync began.
type theirObject struct {
	exists  bool
	version wire.Number // zero if it is damaged, or from another history
	common  uint64      // an entry after which both copies were equal; 0: not known
}

// begin starts the stream and finds out which objects differ.
func (r *resync) begin(pos *wire.Position) error {
	l := r.l
	common, since, same, err := r.startStream(pos)
	if err != nil || same {
		return err
	}
	// all: what we deleted while it was away has an old version there (store rule 17)
	theirs, err := l.tenure.listOf(r.j.ctx, r.x, 0)
	if err != nil {
		return err
	}
	// uncommitted entries of before are not in the stream, but in the objects
	if err := l.waitCommitted(r.j.ctx, since); err != nil {
		return err
	}
	differ, err := r.differ(theirs)
	if err != nil {
		return err
	}
	r.todo = map[objstore.Key]theirObject{}
	l.mu.Lock()
	for _, key := range differ {
		r.j.pending[key] = struct{}{}
	}
	for key := range r.j.pending {
		version, exists := theirs[key]
		r.todo[key] = theirObject{exists, version, max(common, inLog(r.mine, version))}
	}
	r.j.listed = true
	l.mu.Unlock()
	return nil
}

// inLog is the LSN of an object's version on the replica, if our log has that entry; else 0. It
// holds also where the replica's own log counts for nothing, as after a resync that broke off.
func inLog(mine *wire.Position, v wire.Number) uint64 {
	if mine.Syncing || isWrittenOff(v) || v.LSN > mine.Last.LSN || numbering.TermAt(mine.Terms, v.LSN) != v.Term {
		return 0
	}
	return v.LSN
}

// startStream has the replica get every entry behind since, which is our last one. common is the
// last number up to which both copies are equal, if that is known. same: the replica has missed
// nothing.
func (r *resync) startStream(pos *wire.Position) (common, since uint64, same bool, err error) {
	l := r.l
	l.mu.Lock()
	conn := r.x.peer().current()
	if l.ended() || conn == nil {
		defer l.mu.Unlock()
		if l.ended() {
			return 0, 0, false, errNotPrimary
		}
		return 0, 0, false, errors.New("no connection")
	}
	r.data = l.local.data
	mine := l.where()
	r.mine = mine
	r.leavesAhead = pos.Syncing || !numbering.Has(historyOf(r.data), pos.Last)
	if !pos.Syncing && !mine.Syncing {
		common = numbering.LastCommon(mine.Terms, mine.Last.LSN, pos.Terms, pos.Last.LSN)
	}
	// A takeover resyncs a member with the same log only if objects are ahead of it.
	same = !r.inSet && !pos.Syncing && !pos.Lost && !mine.Syncing && pos.Last == mine.Last && common == mine.Last.LSN
	var b wire.Batch
	var begun *asked
	if same {
		r.j.listed = true
	} else {
		base := history{Last: mine.Last, Terms: mine.Terms}
		h := wire.Header{Kind: wire.KindSyncStart, Flags: flagBegin | flagHistory, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: r.x.Inc}
		begun = r.x.peer().ask(h, base.Append(nil), nil, nil, &b)
	}
	since = l.log.last
	r.x.sendBehind(since, conn)
	told := l.tellDone(r.x, &b)
	l.mu.Unlock()
	b.End()
	for _, q := range []*asked{begun, told} {
		if _, err := q.answer(r.j.ctx); err != nil {
			return 0, 0, false, err
		}
	}
	return common, since, same, nil
}

// differ lists the objects that are not the same here and on the replica. It does not rely on the
// logs, so that the replica also gets to check a difference that they do not explain (R40).
func (r *resync) differ(theirs map[objstore.Key]wire.Number) (list []objstore.Key, err error) {
	onlyTheirs := maps.Clone(theirs)
	err = r.data.Objects(0, func(o objstore.ObjectInfo) bool {
		if v, ok := theirs[o.Key]; !ok || v != wire.Number(o.Version) {
			list = append(list, o.Key)
		}
		delete(onlyTheirs, o.Key)
		return true
	})
	r.leavesAhead = r.leavesAhead || len(onlyTheirs) > 0
	return slices.AppendSeq(list, maps.Keys(onlyTheirs)), err
}

// listOf asks for a replica's objects.
func (t *Tenure) listOf(ctx context.Context, m *member, flags uint8) (map[objstore.Key]wire.Number, error) {
	l := t.l
	list := map[objstore.Key]wire.Number{}
	var from wire.UnitList
	for {
		a, err := l.ask(ctx, m, wire.KindUnitList, flags, from.Append(nil), nil, nil)
		if err != nil {
			return nil, err
		}
		n := 0
		err = wire.EachUnitVersion(a.Meta, func(u wire.UnitVersion) {
			list[objstore.Key(u.Key)] = u.Version
			from.After = max(from.After, u.Key)
			n++
		})
		if err != nil {
			return nil, err
		}
		if a.Flags&wire.FlagMore == 0 || n == 0 {
			return list, nil
		}
	}
}

// finish has the replica make everything durable; from before that on, flushes wait for it too
// (R11).
func (r *resync) finish() error {
	l := r.l
	var b wire.Batch
	l.mu.Lock()
	if !r.inSet {
		r.x.membership, r.x.readyIn = ready, l.term
	}
	if r.leavesAhead && l.serves() { // or the next takeover of an idle group would resync members
		en := getEntry()
		en.Kind = objstore.KindNoop
		l.number(en, nil, &b)
	}
	last := l.log.last
	terms := l.where().Terms
	l.mu.Unlock()
	b.End()
	for { // it must have the whole stream so far
		l.mu.Lock()
		ok, live := r.x.acked >= last, !l.ended()
		l.mu.Unlock()
		if ok {
			break
		}
		if !live {
			return errNotPrimary
		}
		if err := wait.Sleep(r.j.ctx, time.Millisecond); err != nil {
			return err
		}
	}
	m := wire.SyncEnd{Last: wire.Number{Term: numbering.TermAt(terms, last), LSN: last}, Terms: terms}
	_, err := l.ask(r.j.ctx, r.x, wire.KindSyncEnd, 0, m.Append(nil), nil, nil)
	l.mu.Lock()
	if err == nil && r.x.membership == ready {
		r.x.membership = durable
	}
	l.mu.Unlock()
	return err
}

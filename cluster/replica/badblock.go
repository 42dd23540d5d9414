package replica

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/badblock"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// repair takes over a request that met a bad block of ours, and does what badblock.Decide says. As
// a rule, the block comes from an in-sync replica and is written again on all, as an ordered entry
// of the group (store rule 12). Then the request is done again. mu is held.
func (l *leading) repair(r *wire.Request, v *view, bad *objstore.BlockError) {
	invariant.Held(&l.mu)
	c := badblock.Case{Request: requestOf(r), Lost: errors.Is(bad, objstore.ErrDamaged), Tried: badblock.FromMembers}
	c.Awaited = c.Lost && l.expectsFiles() || l.awaitsMissing()
	if !c.Awaited { // otherwise the request comes again and again
		l.e.log.Warn("a request found a bad block", "group", l.id, "error", bad,
			"next", "run `sheep cluster check`; replace the drive if this repeats")
	}
	l.fetch(r)
	places := l.e.disks.loader(l.local.store).repairs
	l.e.wg.Go(func() {
		places <- struct{}{}
		leave := sync.OnceFunc(func() { <-places })
		var b wire.Batch
		defer b.End()
		defer leave()
		for c.Tried.IsRepair() {
			var err error
			switch c.Tried {
			case badblock.FromMembers:
				err = l.healer.heal(bad)
			case badblock.ReplaceObject:
				err = l.healer.healObject(bad.Key)
			case badblock.FromKept:
				leave()
				err = l.healer.healFromKept(bad)
			case badblock.ReadAround:
				leave()
				err = l.healer.readAround(r, v)
			}
			c.Tried = l.afterRepair(r, bad, c, err, &b)
		}
	})
}

func requestOf(r *wire.Request) badblock.Request {
	switch r.Kind {
	case wire.KindRead:
		return badblock.Read
	case wire.KindExtents:
		return badblock.Extents
	}
	return badblock.Change
}

func resultOf(err error) badblock.Result {
	switch {
	case err == nil:
		return badblock.Repaired
	case errors.Is(err, errRead):
		return badblock.Fetched
	case errors.Is(err, errNoRoom):
		return badblock.NoRoom
	case errors.Is(err, errNoCopy):
		return badblock.NoCopy
	}
	return badblock.Unknown
}

// afterRepair returns the verdict on a repair that has ended with err. It carries the verdict out,
// unless that is another repair.
func (l *leading) afterRepair(r *wire.Request, bad *objstore.BlockError, c badblock.Case, err error, b *wire.Batch) badblock.Verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.Result, c.Serves = resultOf(err), l.serves()
	if c.Serves {
		c.Leased, c.DriveFailed = l.e.cfg.Leased(), l.local.hasFailed()
		c.Missing, c.Older = l.awaitsMissing(), l.olderWait.state(l.e.agreed(), l.agree)
	}
	verdict := badblock.Decide(c)
	if verdict.IsRepair() {
		return verdict
	}
	l.fetched(r)
	l.olderWait.note(verdict, c.Older)
	switch verdict {
	case badblock.Retry:
		l.handleParked(r, b)
	case badblock.Answer:
		l.answerRead(r, b)
	case badblock.Redirect:
		l.refuse(r, wire.StatusNotPrimary, b)
	case badblock.Postpone:
		l.refuse(r, wire.StatusBehind, b)
	case badblock.WaitAndPause:
		l.badReads.note(r)
		fallthrough
	case badblock.Wait, badblock.WaitForOlder:
		l.e.log.sparsely("bad blocks are waiting for repair", l.node(), l.id, err)
		l.refuse(r, wire.StatusBehind, b)
	case badblock.FailDrive:
		l.fail(r, l.local.store.Err(), b)
	case badblock.FailNoSpace:
		r.Message = bad.Error()
		l.refuse(r, wire.StatusNoSpace, b)
	case badblock.FailBad:
		l.e.log.Error("cannot repair a bad block", "group", l.id, "object", bad.Key.String(), "block", bad.Block, "error", err,
			"next", "run `sheep cluster check`")
		r.Message = bad.Error()
		l.refuse(r, wire.StatusBad, b)
	}
	return verdict
}

// repairsFirst takes over a change of an object whose tables are lost here. The change would be
// acknowledged, and could not be read. mu is held.
func (l *leading) repairsFirst(r *wire.Request, v *view) bool {
	key := objstore.Key(r.IO.Key)
	if !l.local.data.ObjectDamaged(key) {
		return false
	}
	first, _ := blocksOf(&r.IO)
	l.repair(r, v, &objstore.BlockError{Group: objstore.GroupID(l.id), Key: key, Vid: r.IO.Vid, Block: first, Err: objstore.ErrDamaged})
	return true
}

// awaitsMissing reports whether requests for bad blocks wait for a missing copy. mu is held.
func (l *leading) awaitsMissing() bool {
	invariant.Held(&l.mu)
	return l.low() && l.expectsCopy()
}

// expectsFiles reports whether requests for a lost object wait for an older copy, however long that
// takes. With many files missing, errors would end most guests only because nodes have started
// in the wrong order. mu is held.
func (l *leading) expectsFiles() bool {
	return l.serves() && (!l.local.store.Listed() || l.local.store.MissesMany()) && l.expectsCopy()
}

// expectsCopy reports whether a copy that is not in sync may return. mu is held.
func (l *leading) expectsCopy() bool {
	mayReturn := func(c state.OldCopy) bool { return c.Term > 0 && !l.e.agreed().Node(c.Node).Removed }
	return l.namesGone || slices.ContainsFunc(l.agree.Old, mayReturn)
}

// olderWaitMax is how long requests for lost blocks wait for the resync of an older copy.
const olderWaitMax = 20 * time.Second

// olderWait is the wait for an older copy that has returned, and may soon repair what is bad on all
// in-sync replicas (R34).
type olderWait struct {
	since time.Time // when a request first waited; zero: none has
}

func (w *olderWait) state(m *state.Map, sg *state.Group) badblock.Older {
	returned := func(c state.OldCopy) bool {
		return c.Term > 0 && slices.Contains(sg.Target, c.Node) && m.InService(m.Current(c.Node))
	}
	switch {
	case !slices.ContainsFunc(sg.Old, returned):
		return badblock.NoOlder
	case w.since.IsZero() || time.Since(w.since) < olderWaitMax:
		return badblock.OlderAwaited
	}
	return badblock.OlderOverdue
}

// note begins the wait, or lets the next copy that returns have one of its own.
func (w *olderWait) note(verdict badblock.Verdict, older badblock.Older) {
	switch {
	case verdict == badblock.WaitForOlder && w.since.IsZero():
		w.since = time.Now()
	case verdict == badblock.FailBad && older == badblock.NoOlder:
		w.since = time.Time{}
	}
}

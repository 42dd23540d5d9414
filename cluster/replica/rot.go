package replica

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// What a disk's scrub finds is repaired on every node (store rules 12 and 14). A primary takes the
// block from another replica, as for a read. A secondary asks its primary, which numbers the block
// anew with bytes that pass their checksum; all replicas write it. So a repair is ordered like any
// other entry, and what was written meanwhile stays.

const (
	rotQueueMax = 1024 // findings that wait; the scrub tells of the others again, soon
	// blocks that are remembered as lost everywhere, so that each counts once
	rotLeftMax = 64 << 10
	rotPause   = 5 * time.Second // for the findings of a group that cannot repair now
)

// rotFindings is the queue of one engine.
type rotFindings struct {
	found chan rotFinding

	mu      sync.Mutex // guards what follows
	waiting map[rotFinding]bool
	// Those that count as repaired. The scrub may tell of one again before its repair has arrived.
	counted map[rotFinding]bool
}

// countsNow says that the repair of a finding has not been counted yet.
func (r *rotFindings) countsNow(f rotFinding) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counted[f] {
		return false
	}
	if r.counted == nil || len(r.counted) >= rotQueueMax {
		r.counted = map[rotFinding]bool{}
	}
	r.counted[f] = true
	return true
}

// rotFinding is a bad block of ours, or an object whose tables are lost.
type rotFinding struct {
	group state.GroupID
	blockID
	tables bool
}

func findingOf(bad *objstore.BlockError) rotFinding {
	if errors.Is(bad, objstore.ErrDamaged) {
		return rotFinding{group: state.GroupID(bad.Group), blockID: blockID{key: bad.Key}, tables: true}
	}
	return rotFinding{group: state.GroupID(bad.Group), blockID: blockID{bad.Key, bad.Vid, uint32(bad.Block)}}
}

func (f *rotFinding) bad() *objstore.BlockError {
	bad := &objstore.BlockError{Group: objstore.GroupID(f.group), Key: f.key, Vid: f.vid, Block: int(f.block), Err: objstore.ErrChecksum}
	if f.tables {
		bad.Err = objstore.ErrDamaged
	}
	return bad
}

// Rotten takes what a scrub found. It does not wait: what finds no room is told of again.
func (e *Engine) Rotten(bad *objstore.BlockError) {
	f := findingOf(bad)
	e.rot.mu.Lock()
	defer e.rot.mu.Unlock()
	if !bad.Again {
		delete(e.rot.counted, f)
	}
	if e.rot.waiting[f] {
		return
	}
	select {
	case e.rot.found <- f:
		e.rot.waiting[f] = true
	default:
	}
}

// repairRot is the goroutine that has findings repaired, one after the other.
func (e *Engine) repairRot() {
	r := repairer{e: e, left: map[rotFinding]bool{}, until: map[state.GroupID]time.Time{}}
	for review := beat.After(damageReview); ; {
		select {
		case <-e.ctx.Done():
			return
		case <-review:
			e.reviewDamage()
			e.reviewAside()
			review = beat.After(damageReview)
		case f := <-e.rot.found:
			if time.Now().After(r.until[f.group]) {
				delete(r.until, f.group)
				r.repair(f)
			}
			e.rot.mu.Lock()
			delete(e.rot.waiting, f)
			e.rot.mu.Unlock()
		}
	}
}

// repairer is what repairRot remembers.
type repairer struct {
	e     *Engine
	left  map[rotFinding]bool         // no replica has them
	until map[state.GroupID]time.Time // groups that could not repair, and are left alone so long
}

func (r *repairer) repair(f rotFinding) {
	e := r.e
	err := e.group(f.group).healRot(f.bad())
	e.noteDamage(f.group, f.bad(), err)
	switch {
	case err == nil:
		delete(r.left, f)
		if !f.tables && e.rot.countsNow(f) { // the store counts tables
			e.Stats.RotRepaired.Add(1)
		}
		e.log.Debug("repaired the corruption that the scrub found", "group", f.group, "object", f.key.String(), "block", f.block)
	case !errors.Is(err, errNoCopy):
		r.until[f.group] = time.Now().Add(rotPause)
		e.log.sparsely("cannot repair the corruption that the scrub found; retrying", e.self().Node, f.group, err)
	case !r.left[f]:
		if len(r.left) >= rotLeftMax {
			clear(r.left)
		}
		r.left[f] = true
		e.Stats.RotLeft.Add(1)
		e.log.Error("cannot repair the corruption that the scrub found: no replica has a good copy", "group", f.group, "object", f.key.String(),
			"block", f.block, "vid", fmt.Sprintf("%06x", f.vid), "error", err,
			"next", "run `sheep cluster check`, and restore the remaining bad blocks from a backup")
	}
}

// healRot repairs one finding.
func (g *group) healRot(bad *objstore.BlockError) error {
	g.mu.Lock()
	l, agree, follows := g.leading, g.agree, g.following != nil
	serves := l.serves()
	g.mu.Unlock()
	switch {
	case serves:
		return l.healer.heal(bad)
	case follows && agree != nil && isMember(agree.InSync, g.e.self()) && agree.Primary.Node != state.NoNode:
		return g.askHeal(bad, agree)
	}
	return errLater
}

// askHeal asks the primary.
func (g *group) askHeal(bad *objstore.BlockError, agree *state.Group) error {
	m := wire.Damage{Block: wire.Block{Key: uint64(bad.Key), Vid: uint32(bad.Vid), Index: uint32(bad.Block)}}
	if errors.Is(bad, objstore.ErrDamaged) {
		m = wire.Damage{What: wire.DamagedObject, Block: wire.Block{Key: uint64(bad.Key)}}
	}
	p := g.e.peer(agree.Primary.Node)
	if err := p.connect(g.e.ctx); err != nil {
		return err
	}
	h := wire.Header{Kind: wire.KindRotten, Group: uint32(g.id), Term: agree.Term, From: g.e.self().Inc, To: agree.Primary.Inc}
	var b wire.Batch
	q := p.ask(h, m.Append(nil), nil, nil, &b)
	b.End()
	a, err := q.answer(g.e.ctx)
	if a.Status == wire.StatusBad {
		return fmt.Errorf("%w: %w", errNoCopy, err)
	}
	return err
}

// rotten is a secondary's request to number a block of its again.
func (e *Engine) rotten(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.Damage
	if err := m.Parse(f.Meta); err != nil || e.agreed().Group(state.GroupID(f.Group)) == nil {
		e.answer(c, f, wire.StatusInvalid, nil, b)
		return
	}
	g := e.group(state.GroupID(f.Group))
	h := f.Header
	e.wg.Go(func() {
		var meta []byte
		err := g.healFor(h.From, h.To, &m)
		h.Kind |= wire.KindAnswer
		switch {
		case err == nil:
			h.Status = wire.StatusOK
		case errors.Is(err, errNoCopy):
			h.Status, meta = wire.StatusBad, []byte(err.Error())
		default:
			h.Status, meta = wire.StatusBehind, []byte(err.Error())
		}
		c.Send(&h, meta, nil, nil)
		c.Flush()
	})
}

// healFor gives a replica back what it says that it has lost.
func (g *group) healFor(from, to uint64, m *wire.Damage) error {
	l := g.served()
	if l == nil {
		return errLater
	}
	l.mu.Lock()
	var x *member
	for _, y := range l.members {
		if y.Inc == from && y.inSync() {
			x = y
		}
	}
	if !l.serves() || to != l.e.self().Inc || x == nil || l.local.paused() {
		l.mu.Unlock()
		return errLater
	}
	switch m.What {
	case wire.DamagedObject:
		l.mu.Unlock()
		return l.tenure.restore(x, objstore.Key(m.Block.Key))
	case wire.DamagedDisk:
		l.e.log.sparsely("drives of replicas have failed", x.Node, l.id, objstore.ErrDiskFailed)
		l.suspect(x)
		l.mu.Unlock()
		return nil
	}
	l.mu.Unlock()
	id := blockIDOf(&m.Block)
	return l.healer.renew(&id)
}

// renew numbers a block again, with the bytes that we have or else another replica: some replica's
// are bad.
func (h *healer) renew(m *blockID) error {
	st := h.t.State().Data
	if st == nil {
		return errLater
	}
	bad := &objstore.BlockError{Group: objstore.GroupID(h.id), Key: m.key, Vid: m.vid, Block: int(m.block), Err: objstore.ErrChecksum}
	is, err := st.Block(m.key, m.vid, int(m.block))
	if errors.Is(err, objstore.ErrDamaged) {
		return h.healObject(m.key)
	}
	if err != nil {
		return err
	}
	switch is.State {
	case objstore.Absent, objstore.Zero: // it is not there any more
		return nil
	case objstore.Bad:
		return h.heal(bad)
	}
	defer h.beginRepair(bad)()
	var block [objstore.BlockSize]byte
	err = st.ReadSlotOf(m.key, m.vid, int(m.block), block[:])
	var mine *objstore.BlockError
	switch {
	case err == nil:
		return h.rewrite(bad, is, block[:])
	case copier.NotPlain(err): // changed meanwhile
		return nil
	case errors.As(err, &mine): // ours is bad, too
		return h.heal(mine)
	}
	return err
}

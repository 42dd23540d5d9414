package replica

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Damage that no replica can repair is remembered until the block is repaired, overwritten or
// freed. Reads, checks and the scrub all find it. After a restart they have to find it again.

// damageReview is the time between two tests of the damaged objects that have changed.
const damageReview = 5 * time.Second

// damage has the blocks and objects of this node's copies that are bad on all replicas.
type damage struct {
	mu    sync.Mutex
	known map[rotFinding]damagedAt
}

// damagedAt is the copy, and the version of the object, in which damage was last seen.
type damagedAt struct {
	data    *objstore.Group
	version objstore.Number
	term    uint64 // of the group when its replicas were last asked
}

func (g *group) ownData() *objstore.Group {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.local.data
}

// noteDamage takes the result of a repair.
func (e *Engine) noteDamage(id state.GroupID, bad *objstore.BlockError, result error) {
	d, f := &e.damage, findingOf(bad)
	d.mu.Lock()
	defer d.mu.Unlock()
	switch at, known := d.known[f]; {
	case result == nil:
		delete(d.known, f)
	case errors.Is(result, errNoCopy) && (known || len(d.known) < rotLeftMax):
		if d.known == nil {
			d.known = map[rotFinding]damagedAt{}
		}
		at.term = e.termOf(id)
		d.known[f] = at
	}
}

func (e *Engine) termOf(id state.GroupID) uint64 {
	if sg := e.agreed().Group(id); sg != nil {
		return sg.Term
	}
	return 0
}

// concerns reports whether a group has such damage.
func (d *damage) concerns(id state.GroupID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for f := range d.known {
		if f.group == id {
			return true
		}
	}
	return false
}

// reviewDamage forgets what is no longer bad. It reads a block only if its object has changed,
// because each read of a bad sector strains the drive.
func (e *Engine) reviewDamage() {
	d := &e.damage
	d.mu.Lock()
	known := maps.Clone(d.known)
	d.mu.Unlock()
	for f, was := range known {
		now := damagedAt{data: e.group(f.group).ownData(), term: was.term}
		if e.termOf(f.group) > was.term { // a replica with a good copy may have returned
			e.Rotten(f.bad())
		}
		if now.data != nil {
			if now.version = now.data.VersionOf(f.key); now == was && !f.tables {
				continue
			}
		}
		bad := now.data != nil && f.isIn(now.data)
		d.mu.Lock()
		if _, still := d.known[f]; still && bad {
			d.known[f] = now
		} else {
			delete(d.known, f)
		}
		d.mu.Unlock()
	}
}

// isIn reports whether a copy still has the damage.
func (f *rotFinding) isIn(data *objstore.Group) bool {
	is, err := data.Block(f.key, f.vid, int(f.block))
	if err == nil && is.Plain() && !f.tables {
		err = data.ReadSlotOf(f.key, f.vid, int(f.block), make([]byte, objstore.BlockSize))
	}
	_, bad := errors.AsType[*objstore.BlockError](err)
	return bad || is.State == objstore.Bad
}

// Damaged counts the blocks, and the objects without tables, that no replica can repair.
func (e *Engine) Damaged() int {
	e.damage.mu.Lock()
	defer e.damage.mu.Unlock()
	return len(e.damage.known)
}

// Incomplete lists the groups whose in-sync set names this node, and whose copy here has lost
// objects.
func (e *Engine) Incomplete() (list []state.GroupID) {
	self := e.self()
	for _, sg := range e.agreed().Groups {
		if !isMember(sg.InSync, self) {
			continue
		}
		if s, id := e.cfg.Store(sg.ID), objstore.GroupID(sg.ID); s != nil && s.Holds(id) && s.Group(id).Damaged() {
			list = append(list, sg.ID)
		}
	}
	return list
}

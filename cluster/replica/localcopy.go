package replica

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// localCopy is what this node's disks hold of a group. It outlives roles.
type localCopy struct {
	store    *objstore.Store // the disk; nil: none yet
	data     *objstore.Group // the group's part of it
	state    copyState
	source   *wire.Conn  // the resync of the copy runs on it: nothing of it is taken from another
	incoming *objectHere // the object that is being copied to us
	restored time.Time   // when something of an object that we had lost came last (copyout.go)
	move     *move       // to another of our disks
	forced   uint64      // the force by which we went on with another disk
	// keepUntil is the first term in which the last resync cannot make us a member any more (R21).
	keepUntil uint64

	claim *claim // the room for the resync (R33)
	lacks int64  // the bytes for which the last resync found no room
}

// copyState says what a copy is worth.
//
//	       a resync begins         all is here           all is durable
//	whole ────────────────▶ mixture ──────────▶ ending ────────────────▶ whole
//	  │                        │                   ▲
//	  └──────────▶ lost ◀──────┘                   │
//	  its disk fails │     all is here             │
//	                 └─────────────────────────────┘
type copyState uint8

const (
	whole   copyState = iota // as the log was at its last entry
	ending                   // complete; the mark of a mixture is being taken off
	mixture                  // objects of different times: it is being brought up to date
	// it went with a disk: here is nothing, or a mixture that nobody finished; or it is in doubt
	// (lost.go)
	lost
)

// syncing says that the copy is being brought up to date, or that nobody has finished it.
func (c *localCopy) syncing() bool {
	return c.state == mixture || c.state == ending || c.state == lost && c.data != nil && c.data.Syncing()
}

// hasFailed says that the copy is on a drive that has failed.
func (c *localCopy) hasFailed() bool { return c.store != nil && c.store.Err() != nil }

// open takes the group's place on a disk; false: it has no room for one. lostDisk says that the
// group may have been on a disk that this node does not have any more.
func (c *localCopy) open(store *objstore.Store, id objstore.GroupID, lostDisk func() bool) bool {
	data := store.GroupIfRoom(id)
	if data == nil {
		return false
	}
	c.store, c.data = store, data
	syncing := data.Syncing()
	switch {
	case c.state == lost:
	case data.InDoubt(), (syncing || data.Last().LSN == 0) && lostDisk():
		c.state = lost
	case syncing:
		c.state = mixture
	default:
		c.state = whole
	}
	return true
}

// found ends that the copy is lost: the group goes on with what there is.
func (c *localCopy) found() {
	switch {
	case c.state != lost:
	case c.syncing():
		c.state = mixture
	default:
		c.state = whole
	}
}

// close lets go of the group's place on disk.
func (c *localCopy) close() {
	c.dropIncoming()
	c.endClaim()
	c.endMove()
	c.store, c.data = nil, nil
	if c.state != lost {
		c.state = whole
	}
}

// dropIncoming ends the copy of an object to us, if one is under way. It waits for blocks that are
// just being put.
func (c *localCopy) dropIncoming() {
	if c.incoming != nil {
		c.incoming.discard()
		c.incoming = nil
	}
}

// copyOf returns the copy to us of an object. It begins one if there is none, or another's.
func (c *localCopy) copyOf(key objstore.Key) *objectHere {
	if c.incoming != nil && c.incoming.key != key {
		c.dropIncoming()
	}
	if c.incoming == nil {
		c.incoming = &objectHere{key: key, store: c.store, data: c.data}
	}
	return c.incoming
}

// Copy is what a node holds of a group, at one moment. Tests of whole clusters compare them.
type Copy struct {
	Serves   bool           // this node is the group's primary, and serves it
	Skipped  []state.Member // members that it has taken over without, so that writes wait (skipped.go)
	Commit   uint64
	Last     objstore.Number
	Syncing  bool                             // it is a mixture, or takes itself for one
	Versions map[objstore.Key]objstore.Number // zero: its tables are lost, and not repaired yet
}

// Copy describes this node's copy of a group, with its objects' versions if they are asked for;
// false: it has none that works, or lost it with a disk.
func (e *Engine) Copy(id state.GroupID, objects bool) (c Copy, ok bool) {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.local.data == nil || g.local.state == lost || g.local.store.Err() != nil {
		return c, false
	}
	c = Copy{Serves: g.leading.serves(), Commit: g.log.commit, Last: g.local.data.Last(), Syncing: g.local.syncing() || g.local.data.Syncing()}
	if c.Serves && g.leading.namesGone {
		c.Skipped = slices.DeleteFunc(slices.Clone(g.agree.InSync), func(m state.Member) bool { return !g.leading.isSkipped(m) })
	}
	if objects {
		var err error
		if c.Versions, err = versions(g.local.data, true); err != nil {
			return c, false
		}
	}
	return c, true
}

package objstore

import "github.com/sheepdog-go/sheepdog/internal/invariant"

// A group remembers which blocks its last entries changed, so that a resync can leave the others
// out. Their checksums alone do not prove them equal (R20), and reading them on both ends is slow.
// It also makes the ages of blocks exact where a repair needs that most (rule 34).
//
// Nothing of it is stored. A replay restores what the journal has.

// recentMax is how many entries a group remembers. 2,048 groups take 24 MiB for that.
const recentMax = 1024

// Blocks marks some blocks of an object.
type Blocks [BlocksPerObject]bool

// change is what one entry did, in whatever layer. The key is in halves to save the padding.
type change struct {
	root, index  uint32
	first, count uint16
}

// recentChanges is a ring with one change for each of a group's last entries, without a gap.
type recentChanges struct {
	ring []change
	next int // where the next one goes
	// forgot says that an object may have come from a copy, whose entries can be later than ours.
	forgot bool
}

func (h *recentChanges) add(e *Entry) {
	c := change{root: e.Key.Root(), index: e.Key.Index()}
	switch e.Kind {
	case KindNoop:
	case KindWrite, KindZero, KindTrim, KindFree, KindBad, KindEncoded:
		c.first, c.count = e.First, e.Count
	default:
		c.count = BlocksPerObject
	}
	switch n := len(h.ring); {
	case n == recentMax:
		h.ring[h.next] = c
	case n == cap(h.ring): // append would grow it beyond recentMax
		h.ring = append(append(make([]change, 0, max(4, 2*n)), h.ring...), c)
	default:
		h.ring = append(h.ring, c)
	}
	h.next = (h.next + 1) % recentMax
}

// forget is for whatever changes objects, or the group's last number, without an entry.
func (h *recentChanges) forget() { *h = recentChanges{forgot: true} }

// forgetIfAhead runs before the replay, which knows of no copy that preceded the checkpoint. Such a
// copy matters if it has later entries than the group: a takeover may keep the dead primary's.
func (g *Group) forgetIfAhead() {
	for _, o := range g.objects {
		if o.version.LSN > g.last.LSN {
			g.recent.forget()
			return
		}
	}
}

// ChangedSince marks the blocks of an object that entries above lsn may have changed, in any of its
// layers. nil: the group does not remember.
func (g *Group) ChangedSince(key Key, lsn uint64) *Blocks {
	g.mu.Lock()
	defer g.mu.Unlock()
	h := &g.recent
	if g.syncing || lsn > g.last.LSN || g.last.LSN-lsn > uint64(len(h.ring)) {
		return nil
	}
	if h.forgot && g.last.LSN-lsn == uint64(len(h.ring)) { // a copy has changed objects since
		return nil
	}
	changed := new(Blocks)
	for back := 1; back <= int(g.last.LSN-lsn); back++ {
		if c := h.ring[(h.next-back+recentMax)%recentMax]; MakeKey(c.root, c.index) == key {
			for b := range c.count {
				changed[c.first+b] = true
			}
		}
	}
	return changed
}

// sharpen undoes the rounding of an object's ages to a unit, as far as the group remembers. Two
// copies part at an arbitrary entry, and the last writes that both have would otherwise seem to
// come after it. Holds mu.
func (g *Group) sharpen(key Key, written *[BlocksPerObject]uint64, unit uint64) {
	invariant.Held(&g.mu)
	if g.syncing {
		return
	}
	var done Blocks
	lower := func(b uint16, lsn uint64) {
		// An age in a later unit contradicts the entries, so they prove nothing.
		if !done[b] && written[b] <= (lsn+unit-1)/unit*unit {
			written[b] = min(written[b], lsn)
		}
		done[b] = true
	}
	h := &g.recent
	for back := range len(h.ring) {
		if c := h.ring[(h.next-1-back+recentMax)%recentMax]; MakeKey(c.root, c.index) == key {
			for b := range c.count {
				lower(c.first+b, g.last.LSN-uint64(back))
			}
		}
	}
	if !h.forgot {
		for b := range uint16(BlocksPerObject) {
			lower(b, g.last.LSN-uint64(len(h.ring)))
		}
	}
}

package objstore

import (
	"encoding/binary"
	"slices"
	"sync"
)

// A group remembers the last entry that was durable on all its replicas. No later history may lack
// that entry (R40). The number is a lower bound, so it is journaled at leisure, by reachLoop.

// flushedGroups are those whose number has risen since it was journaled.
type flushedGroups struct {
	mu   sync.Mutex // taken after a group's
	list []*Group
}

const catFlushedSize = 24

// Flushed is the last entry that is known to have been durable on all replicas; zero: none is.
func (g *Group) Flushed() Number {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.flushed
}

// NoteFlushed raises Flushed, from cluster level 7 on. It does no I/O.
func (g *Group) NoteFlushed(n Number) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.s.reach.wanted.Load() || n.Term < g.flushed.Term || n.Term == g.flushed.Term && n.LSN <= g.flushed.LSN {
		return
	}
	if g.flushed = n; !g.flushedWaits {
		g.flushedWaits, g.changed = true, true
		f := &g.s.flushed
		f.mu.Lock()
		f.list = append(f.list, g)
		f.mu.Unlock()
		poke(g.s.reach.wake)
	}
}

// setTerms replaces the history. What was flushed in another one counts no more. Holds mu.
func (g *Group) setTerms(terms []Number) {
	if g.terms = terms; !slices.ContainsFunc(terms, func(n Number) bool { return n.Term == g.flushed.Term }) {
		g.flushed = Number{}
	}
}

// saveFlushed journals the numbers that have risen, and syncs the journal. If that is full, the
// checkpoint that makes room takes them.
func (s *Store) saveFlushed() error {
	s.flushed.mu.Lock()
	list := s.flushed.list
	s.flushed.list = nil
	s.flushed.mu.Unlock()
	if len(list) == 0 || s.Err() != nil {
		return s.Err()
	}
	for _, g := range list {
		g.mu.Lock()
		if g.flushedWaits = false; !g.dropped {
			pl, _ := s.journal.appendBody(recFlushed, g.id, appendNumber(nil, g.flushed))
			g.willChange(pl)
		}
		g.mu.Unlock()
	}
	s.journal.seal()
	if err := s.journal.commit(); err != nil {
		return err
	}
	return s.syncJournal()
}

// appendFlushed appends the record that follows the group's own in the catalog. Holds mu.
//
//	kind u8 | zero u8×3 | group u32 | term u64 | lsn u64
func (g *Group) appendFlushed(b []byte) []byte {
	if g.flushed.IsZero() {
		return b
	}
	b = binary.LittleEndian.AppendUint32(append(b, catFlushed, 0, 0, 0), uint32(g.id))
	return appendNumber(b, g.flushed)
}

func (g *Group) loadFlushed(b []byte) (int, error) {
	if len(b) < catFlushedSize {
		return 0, ErrFormat
	}
	g.flushed = Number{binary.LittleEndian.Uint64(b[8:]), binary.LittleEndian.Uint64(b[16:])}
	return catFlushedSize, nil
}

package objstore

import (
	"encoding/binary"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// SetSyncing says durably that the group's content is a mixture from here
// on: Last is not comparable, and the next entry may have any number. It is
// in the journal before everything that follows it, so no crash shows the one
// without the other.
func (g *Group) SetSyncing() error { return g.setSyncing(nil) }

// Rewind is SetSyncing that also ends the log at one of its earlier entries, which is at least
// Flushed. The objects stay as they are, so they may be ahead of the log then. Both changes are
// one record of the journal: no crash leaves a mixture that passes for whole.
func (g *Group) Rewind(last Number) error {
	if invariant.On {
		g.checkRewind(last)
	}
	return g.setSyncing(appendNumber(nil, last))
}

func (g *Group) setSyncing(body []byte) error {
	if _, err := g.control(recSyncing, body, func(place) { g.markSyncing(body) }); err != nil {
		return err
	}
	return g.s.journal.commit()
}

// markSyncing applies recSyncing. Its body is empty, or has the number of Rewind. Programs without
// Rewind ignore the body, and keep the longer log. Holds mu.
func (g *Group) markSyncing(body []byte) {
	g.syncing, g.anyNext = true, true
	if n, ok := parseNumbers(body); ok && len(n) == 1 {
		g.last, g.hidesChanges = n[0], true
		g.terms = slices.DeleteFunc(slices.Clone(g.terms), func(start Number) bool { return start.LSN > g.last.LSN })
	}
}

// AheadOfLog reports whether the objects may have changes that the log lacks, so that another copy
// with the same log may differ. A resync brings such changes. An object's version shows a write. A
// deletion leaves no trace, so the group remembers that there may have been one.
func (g *Group) AheadOfLog() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hidesChanges {
		return true
	}
	if !g.syncing && (!g.recent.forgot || len(g.recent.ring) > 0) { // nothing was copied since the last entry
		return false
	}
	for _, o := range g.objects {
		if v := o.newest(); o.exists() && v.LSN > g.last.LSN && v.Term >= g.last.Term {
			return true
		}
	}
	return false
}

// Disown is SetSyncing for content from another history, whose numbers may have been given to other
// bytes since. Until EndSyncing, the zero Number is the oldest start of a term, which no entry has.
func (g *Group) Disown() error {
	if err := g.SetSyncing(); err != nil {
		return err
	}
	return g.SetTermStarts([]Number{{}})
}

// Disowned reports whether the versions of the group's objects say nothing about their bytes.
func (g *Group) Disowned() bool {
	terms := g.TermStarts()
	return len(terms) > 0 && terms[0] == Number{}
}

// EndSyncing makes everything the group holds durable and then says, durably
// as well, that it is whole and last is its last number (R11); entries staged
// since SetSyncing that go beyond last count.
func (g *Group) EndSyncing(last Number) error {
	if !g.Syncing() {
		return ErrSyncing
	}
	if err := g.s.SyncWait(); err != nil {
		return err
	}
	if _, err := g.control(recSynced, appendNumber(nil, last), func(place) { g.synced(last) }); err != nil {
		return err
	}
	return g.s.SyncWait()
}

// synced takes the mark off. Entries staged under it may have gone beyond last.
func (g *Group) synced(last Number) {
	if !g.anyNext && last.LSN < g.last.LSN {
		last = g.last
	}
	g.syncing, g.anyNext, g.last = false, false, last
	if len(g.terms) > 0 && g.terms[0] == (Number{}) {
		g.terms = g.terms[1:]
	}
	g.recent.forget()
}

// SetTermStarts replaces the term history, by the resync source's.
func (g *Group) SetTermStarts(terms []Number) error {
	if n := len(terms); n > termsKept {
		terms = terms[n-termsKept:]
	}
	var body []byte
	for _, t := range terms {
		body = appendNumber(body, t)
	}
	terms = append([]Number(nil), terms...)
	_, err := g.control(recTerms, body, func(place) { g.setTerms(terms) })
	return err
}

func appendNumber(b []byte, n Number) []byte {
	b = binary.LittleEndian.AppendUint64(b, n.Term)
	return binary.LittleEndian.AppendUint64(b, n.LSN)
}

func parseNumbers(b []byte) (list []Number, ok bool) {
	for ; len(b) >= 16; b = b[16:] {
		list = append(list, Number{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])})
	}
	return list, len(b) == 0
}

// Package numbering compares the logs of two copies of a placement group, without their entries.
//
// An entry's number is a term and a sequence number (LSN). A copy remembers its last number, and
// the first number of each of its latest terms:
//
//	LSN      1  2  3  4  5  6
//	ours     1  1  1  4  4       terms 1.1 and 4.4, last 4.5
//	theirs   1  1  1  1  6  6    terms 1.1 and 6.5, last 6.6
//
// One primary gives all numbers of a term, and every copy takes them in order (R1, R2). So these
// two copies have the same entries up to LSN 3.
package numbering

import "github.com/sheepdog-go/sheepdog/cluster/wire"

// History is a copy's last number, and the first one of each of its latest terms.
type History = wire.SyncEnd

// Newer compares the last numbers of two members of one set. Of two terms, the later one knew of
// everything that was committed under the earlier one.
func Newer(a, b wire.Number) bool { return a.Term > b.Term || a.Term == b.Term && a.LSN > b.LSN }

// TermAt says under which term a number was given. It is 0 if the terms do not reach back so far.
func TermAt(terms []wire.Number, lsn uint64) uint64 {
	for i := len(terms) - 1; i >= 0; i-- {
		if terms[i].LSN <= lsn {
			return terms[i].Term
		}
	}
	return 0
}

// Has reports whether a history surely has an entry.
func Has(h *History, n wire.Number) bool {
	return n.LSN <= h.Last.LSN && TermAt(h.Terms, n.LSN) == n.Term
}

// Includes reports whether a history has an entry, or begins too late to tell.
func Includes(h *History, n wire.Number) bool {
	return len(h.Terms) > 0 && h.Terms[0].LSN > n.LSN && h.Terms[0].Term > n.Term || Has(h, n)
}

// LastCommon is the LSN up to which two copies have the same entries. It is 0 if that is not known.
func LastCommon(a []wire.Number, aLast uint64, b []wire.Number, bLast uint64) uint64 {
	for i := len(a) - 1; i >= 0; i-- {
		for j := len(b) - 1; j >= 0; j-- {
			if a[i] == b[j] { // the same term began at the same number
				return min(EndOf(a, i, aLast), EndOf(b, j, bLast))
			}
		}
	}
	return 0
}

// EndOf is the last number of a history's i-th term.
func EndOf(terms []wire.Number, i int, last uint64) uint64 {
	if i+1 < len(terms) {
		return terms[i+1].LSN - 1
	}
	return last
}

// SharedEnd is the last entry of our log that the primary's has too. Where that cannot be told, it
// is our last one.
func SharedEnd(ours, theirs *History) wire.Number {
	switch {
	case len(theirs.Terms) > 0 && Includes(theirs, ours.Last):
		return ours.Last
	case len(theirs.Terms) > 0:
		// A resync that broke off may have left starts of terms beyond our last entry.
		common := min(ours.Last.LSN, LastCommon(ours.Terms, ours.Last.LSN, theirs.Terms, theirs.Last.LSN))
		return wire.Number{Term: TermAt(ours.Terms, common), LSN: common}
	// Its log is empty.
	case Has(ours, theirs.Last):
		return theirs.Last
	}
	return ours.Last
}

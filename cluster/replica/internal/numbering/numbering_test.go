package numbering

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// logOf has an entry for each digit, which is its term. Dots are entries that it has forgotten.
func logOf(terms string) *History {
	h := new(History)
	for i, c := range terms {
		if n := (wire.Number{Term: uint64(c - '0'), LSN: uint64(i + 1)}); c != '.' {
			if n.Term != h.Last.Term {
				h.Terms = append(h.Terms, n)
			}
			h.Last = n
		}
	}
	return h
}

func TestSharedEnd(t *testing.T) {
	for _, c := range []struct {
		name, ours, theirs string
		hidesTerms         bool
		want               string
	}{
		{"equal", "1144", "1144", false, "1144"},
		{"we are behind", "11", "1144", false, "11"},
		{"we are ahead", "11144", "11", false, "11"},
		{"they parted from us", "11144", "111166", false, "111"},
		{"they have nothing", "111", "", false, ""},
		{"we have nothing", "", "111", false, ""},
		{"they began again with nothing", "111", "66", false, ""},
		{"they have forgotten our last term", "111", "....89", false, "111"},
		{"without terms, we are ahead", "11144", "11", true, "11"},
		{"without terms, we are behind", "11", "1144", true, "11"},
		{"without terms, nothing tells where they parted", "11144", "1116", true, "11144"},
	} {
		theirs := logOf(c.theirs)
		if c.hidesTerms {
			theirs.Terms = nil
		}
		if got, want := SharedEnd(logOf(c.ours), theirs), logOf(c.want).Last; got != want {
			t.Errorf("%s: got %v, want %v", c.name, got, want)
		}
	}
}

// An older program took entry 4 of term 9 in a resync, without rewinding its log first.
func TestSharedEndIsNeverBeyondOurLog(t *testing.T) {
	ours := logOf("1111112")
	ours.Last = wire.Number{Term: 9, LSN: 4}
	ours.Terms = append(ours.Terms, ours.Last)
	if got := SharedEnd(ours, logOf("11111111")); got.LSN > ours.Last.LSN {
		t.Errorf("got %v", got)
	}
}

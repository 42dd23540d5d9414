package seeded

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func draw(seed uint64, n int, weights map[string]int) (faults []string) {
	u := Urn[string]{Seed: seed}
	for name, weight := range weights {
		u.Add(name, weight, name)
	}
	for range n {
		name, r := u.Draw()
		faults = append(faults, fmt.Sprint(name, " ", r.Uint64()))
	}
	return faults
}

func TestANewKindLeavesTheOthersAlone(t *testing.T) {
	for seed := range uint64(20) {
		more := draw(seed, 60, map[string]int{"kill": 2, "pause": 1, "new": 1})
		rest := slices.DeleteFunc(more, func(f string) bool { return strings.HasPrefix(f, "new") })
		if old := draw(seed, len(rest), map[string]int{"kill": 2, "pause": 1}); len(rest) == 60 || !slices.Equal(old, rest) {
			t.Fatalf("seed %d had %q, and has %q beside a new kind", seed, old, rest)
		}
	}
}

func TestKindsAreDrawnByWeight(t *testing.T) {
	counts := map[string]int{}
	for _, f := range draw(1, 4000, map[string]int{"often": 3, "seldom": 1, "never": 0}) {
		counts[strings.Fields(f)[0]]++
	}
	if counts["often"] < 2850 || counts["often"] > 3150 || counts["never"] > 0 {
		t.Errorf("of 4000: %v", counts)
	}
}

func TestCoverageNamesPairsThatNeverMet(t *testing.T) {
	var c Coverage
	for _, seen := range [][]string{{"a", "b", "detail"}, {"a", "c"}, {"d"}} {
		c.Add(Outcome{Seen: seen, Parts: []string{"a", "b", "c", "d", "e"}, Apart: [][2]string{{"d", "a"}}})
	}
	want := `of 3 runs:
     2  a
     1  b
     1  c
     1  d
     1  detail
b never met: c, d
c never met: d
in no run: e
pairs of features and faults: 2 met, 7 never met, 1 cannot meet
`
	if got := c.String(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func FuzzParseRun(f *testing.F) {
	for _, text := range []string{"1002", "1002.3", "1002.0", "", ".", "1.", "1.2.3", "-1", "99999999999999999999"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		run, err := ParseRun(text)
		if again, _ := ParseRun(run.String()); err == nil && again != run {
			t.Errorf("%q is %v, and that is %v", text, run, again)
		}
	})
}

package retain

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

func rule(t *testing.T, text string) Rule {
	t.Helper()
	r, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func at(t *testing.T, text string) time.Time {
	t.Helper()
	when, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		t.Fatal(err)
	}
	return when
}

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"24 hourly, 7 daily, 4 weekly":  "24 hourly, 7 daily, 4 weekly",
		" 4  weekly,7 daily":            "7 daily, 4 weekly",
		"12 monthly, 10000 yearly":      "12 monthly, 10000 yearly",
		"":                              "write it like",
		"24":                            "write it like",
		"24 hourly,":                    "write it like",
		"24 hourly 7 daily":             "write it like",
		"hourly 24":                     "is not hourly, daily",
		"24 hours":                      "is not hourly, daily",
		"0 daily":                       "is not a number from 1",
		"-1 daily":                      "is not a number from 1",
		"10001 daily":                   "is not a number from 1",
		"9999999999999999999999 yearly": "is not a number from 1",
		"1 daily, 2 daily":              "daily occurs twice",
	} {
		r, err := Parse(text)
		got := r.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("Parse(%q): %q, not %q", text, got, want)
		}
	}
}

func TestKeep(t *testing.T) {
	for _, c := range []struct {
		why, rule, now string
		points         string // those that go stand in brackets
	}{
		{"the newest of an hour", "2 hourly", "2026-03-02 12:00", "(2026-03-02 09:00) (2026-03-02 10:10) 2026-03-02 10:50 2026-03-02 11:30"},
		{"hours without a point don't count", "2 hourly", "2026-03-09 12:00", "(2026-03-01 09:00) 2026-03-02 10:10 2026-03-07 10:50"},
		{"days come after hours", "2 hourly, 1 daily", "2026-03-02 12:00",
			"(2026-02-27 23:00) (2026-03-01 22:00) 2026-03-01 23:00 (2026-03-02 09:00) 2026-03-02 10:00 2026-03-02 11:00"},
		{"weeks begin on Monday", "1 daily, 2 weekly", "2026-03-04 12:00",
			"(2026-02-15 23:00) 2026-02-22 23:00 (2026-02-23 01:00) 2026-03-01 23:00 (2026-03-02 01:00) 2026-03-04 01:00"},
		{"months and years", "1 monthly, 1 yearly", "2026-03-04 12:00", "(2024-12-31 23:00) (2025-11-30 12:00) 2025-12-31 23:00 (2026-02-28 12:00) 2026-03-04 01:00"},
		{"the future stays and does not count", "1 hourly", "2026-03-02 12:00", "(2026-03-02 09:00) 2026-03-02 10:00 2027-03-02 10:00 2027-03-02 11:00"},
		{"a clock a year ahead removes nothing", "1 hourly, 1 daily", "2027-03-02 12:00", "2026-03-01 09:00 2026-03-02 10:00"},
		{"the oldest while there are few", "1 hourly, 3 daily", "2026-03-04 12:00",
			"2026-03-02 09:00 (2026-03-02 10:00) 2026-03-02 11:00 (2026-03-03 10:00) 2026-03-03 11:00 2026-03-04 11:00"},
		{"the same moment twice", "1 hourly", "2026-03-02 12:00", "(2026-03-02 10:00) 2026-03-02 10:00"},
		{"before 1970", "2 daily", "2026-03-02 12:00", "(1969-12-30 23:00) 1969-12-31 23:00 1970-01-01 00:30"},
	} {
		var points []time.Time
		fields := strings.Fields(strings.NewReplacer("(", "", ")", "").Replace(c.points))
		for i := 0; i < len(fields); i += 2 {
			points = append(points, at(t, fields[i]+" "+fields[i+1]))
		}
		got := ""
		for i, keep := range rule(t, c.rule).Keep(at(t, c.now), points) {
			text := points[i].Format("2006-01-02 15:04")
			if !keep {
				text = "(" + text + ")"
			}
			got += " " + text
		}
		if got[1:] != c.points {
			t.Errorf("%s: %s keeps\n%s, not\n%s", c.why, c.rule, got[1:], c.points)
		}
	}
	if !slices.Equal(Rule{}.Keep(time.Now(), make([]time.Time, 3)), []bool{true, true, true}) {
		t.Error("without a rule something goes")
	}
}

// TestThinningAgainAndAgain: what is thinned out every hour has the same points in the end as what
// is thinned out once. So no point goes that the rule would want later.
func TestThinningAgainAndAgain(t *testing.T) {
	for seed := range uint64(50) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		var parts []string
		for _, p := range periods[:4] {
			if n := rnd.IntN(6); n > 0 {
				parts = append(parts, fmt.Sprint(n, " ", p.word))
			}
		}
		if parts == nil {
			continue
		}
		r := rule(t, strings.Join(parts, ", "))
		now := at(t, "2026-01-01 00:00").Add(time.Duration(rnd.Int64N(int64(1000 * time.Hour))))
		var all, thin []time.Time
		for range 400 {
			now = now.Add(time.Duration(rnd.Int64N(int64(time.Duration(1+rnd.IntN(30)) * time.Hour))))
			all, thin = append(all, now), kept(r, now, append(thin, now))
			if once := kept(r, now, all); !slices.Equal(once, thin) {
				t.Fatalf("seed %d, %s, at %s: thinned out each time\n%v\nonce\n%v", seed, r, now, thin, once)
			}
			if !slices.Contains(thin, now) {
				t.Fatalf("seed %d, %s: the newest point went", seed, r)
			}
		}
	}
}

func kept(r Rule, now time.Time, points []time.Time) (list []time.Time) {
	for i, keep := range r.Keep(now, points) {
		if keep {
			list = append(list, points[i])
		}
	}
	return list
}

// TestClockChanges: a clock that is set forth and back, by any time, never makes fewer points stay
// than the rule's numbers, as long as there are as many.
func TestClockChanges(t *testing.T) {
	tier.Slow(t)
	r := rule(t, "24 hourly, 7 daily, 4 weekly")
	for seed := range uint64(100) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		now := at(t, "2026-03-01 00:30")
		var points []time.Time
		for range 24 * 80 {
			now = now.Add(time.Hour)
			points = kept(r, now, append(points, now))
		}
		if len(points) != 24+7+4 {
			t.Fatalf("%d points stay", len(points))
		}
		wrong := now.Add(time.Duration(rnd.Int64N(int64(3*365*24*time.Hour))) - 365*24*time.Hour)
		if had := len(points); len(kept(r, wrong, points)) != had {
			t.Errorf("seed %d: at %s only %d of %d points of %s stay", seed, wrong, len(kept(r, wrong, points)), had, now)
		}
	}
}

func TestDue(t *testing.T) {
	for _, c := range []struct {
		rule, last, now string
		due             bool
	}{
		{"24 hourly, 7 daily", "2026-03-02 11:59", "2026-03-02 12:00", true},
		{"24 hourly, 7 daily", "2026-03-02 12:00", "2026-03-02 12:59", false},
		{"24 hourly", "2026-03-02 12:00", "2026-03-02 11:59", false}, // another node's clock
		{"24 hourly", "2026-03-02 12:00", "2026-03-02 10:59", true},
		{"24 hourly", "2027-03-02 12:00", "2026-03-02 12:00", true},
		{"7 daily", "2026-03-02 00:00", "2026-03-02 23:59", false},
		{"7 daily", "2026-03-02 23:59", "2026-03-03 00:00", true},
		{"4 weekly", "2026-03-02 12:00", "2026-03-08 23:59", false},
		{"4 weekly", "2026-03-08 23:59", "2026-03-09 00:00", true},
	} {
		if got := rule(t, c.rule).Due(at(t, c.now), at(t, c.last)); got != c.due {
			t.Errorf("%s: after %s, at %s, due: %v", c.rule, c.last, c.now, got)
		}
	}
	if (Rule{}).Due(time.Now(), time.Time{}) {
		t.Error("without a rule something is due")
	}
}

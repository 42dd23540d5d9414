package units

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

// moments are read in Berlin, at 15:00 on the day on which summer time ends in 2026.
var moments = map[string]string{
	"14:02:30":                  "2026-10-25T13:02:30Z",
	"9:05":                      "2026-10-25T08:05:00Z",
	"01:59:59":                  "2026-10-24T23:59:59Z",
	"03:00":                     "2026-10-25T02:00:00Z",
	"2026-07-01 18:00":          "2026-07-01T16:00:00Z",
	"2026-12-20T18:00:01":       "2026-12-20T17:00:01Z",
	"2026-10-25":                "2026-10-25T22:59:59Z",
	"2026-10-25T003000Z":        "2026-10-25T00:30:00Z",
	"2026-10-25T02:30:00+01:00": "2026-10-25T01:30:00Z",
	"02:30":                     "write 2026-10-25T02:30:00+02:00 for the first, or 2026-10-25T02:30:00+01:00 for the second",
	"2026-10-25 02:00":          "occurs twice",
	"2026-03-29 02:30":          "the clocks went forward",
	"23:50":                     "for yesterday, write '2026-10-24 23:50'",
	"25:00":                     "invalid time",
	"":                          "invalid time",
}

func inBerlin(t testing.TB) time.Time {
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 10, 25, 15, 0, 0, 0, zone)
}

func TestParseTime(t *testing.T) {
	for text, want := range moments {
		at, err := ParseTime(text, inBerlin(t))
		if err == nil && at.UTC().Format(time.RFC3339) != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %v, %v; want %s", text, at.UTC(), err, want)
		}
	}
}

func FuzzParseTime(f *testing.F) {
	for text := range moments {
		f.Add(text)
	}
	now := inBerlin(f)
	f.Fuzz(func(t *testing.T, text string) {
		if at, err := ParseTime(text, now); err == nil && len(text) <= len(time.TimeOnly) && (at.After(now) || at.Day() != now.Day()) {
			t.Errorf("%q is %v, which is not earlier today", text, at)
		}
	})
}

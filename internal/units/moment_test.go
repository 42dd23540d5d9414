package units

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

// moments are read in Berlin, at 15:00 on the day on which summer time ends in 2026.
var moments = map[string]string{
	"14:02:30":                            "2026-10-25T13:02:30Z",
	"9:05":                                "2026-10-25T08:05:00Z",
	"01:59:59":                            "2026-10-24T23:59:59Z",
	"03:00":                               "2026-10-25T02:00:00Z",
	"2026-07-01 18:00":                    "2026-07-01T16:00:00Z",
	"2026-12-20T18:00:01":                 "2026-12-20T17:00:01Z",
	"2026-10-25":                          "2026-10-25T22:59:59Z",
	"2026-10-25T003000Z":                  "2026-10-25T00:30:00Z",
	"2026-10-25T02:30:00+01:00":           "2026-10-25T01:30:00Z",
	"02:30":                               "write 2026-10-25T02:30:00+02:00 for the first, or 2026-10-25T02:30:00+01:00 for the second",
	"2026-10-25 02:00":                    "occurs twice",
	"2026-03-29 02:30":                    "the clocks went forward",
	"23:50":                               "for yesterday, write '2026-10-24 23:50'",
	"2026-10-20 14:08:54 UTC":             "2026-10-20T14:08:54Z",
	"2026-10-20T14:08:54+0000":            "2026-10-20T14:08:54Z",
	"2026-10-20T14:08:54.123Z":            "2026-10-20T14:08:54Z",
	"2026-10-20T14:08:54,123456789-03:30": "2026-10-20T17:38:54Z",
	"2026-10-20 14:08:54.5 +0200 CEST":    "2026-10-20T12:08:54Z",
	"2026-10-20 14:08:54+02":              "2026-10-20T12:08:54Z",
	"2026/10/20 14:08:54":                 "2026-10-20T12:08:54Z",
	"Tue 2026-10-20 14:08:54 CEST":        "2026-10-20T12:08:54Z",
	"Tue Oct  6 14:08:54 UTC 2026":        "2026-10-06T14:08:54Z",
	"Tue Oct 20 02:08:54 PM CEST 2026":    "2026-10-20T12:08:54Z",
	"Tue 20 Oct 2026 02:08:54 PM UTC":     "2026-10-20T14:08:54Z",
	"Tue 20 Oct 14:08:54 -03 2026":        "2026-10-20T17:08:54Z",
	"Tue, 20 Oct 2026 14:08:54 +0100":     "2026-10-20T13:08:54Z",
	"20/Oct/2026:14:08:54 +0000":          "2026-10-20T14:08:54Z",
	"Oct 20 14:08:54":                     "2026-10-20T12:08:54Z",
	"Dec 31 23:00:00":                     "2025-12-31T22:00:00Z",
	"2026-10-25 02:30 CEST":               "2026-10-25T00:30:00Z",
	"2026-10-25 02:30 CET":                "2026-10-25T01:30:00Z",
	"yesterday 23:50":                     "2026-10-24T21:50:00Z",
	"@1792505334":                         "2026-10-20T14:08:54Z",
	"1792505334":                          "2026-10-20T14:08:54Z",
	"10 minutes ago":                      "2026-10-25T13:50:00Z",
	"an hour ago":                         "2026-10-25T13:00:00Z",
	"1h30m ago":                           "2026-10-25T12:30:00Z",
	"now":                                 "2026-10-25T14:00:00Z",
	"2026-10-20 14:08 CST":                "write its offset instead",
	"2026-10-20 14:08 +99":                "no offset",
	"10/11/2026 14:08":                    "invalid time",
	"2026-10-20 14:08 or so":              "invalid time",
	"999999999 weeks ago":                 "invalid time",
	"10 minutes":                          "invalid time",
	"20261020":                            "invalid time",
	"25:00":                               "invalid time",
	"":                                    "invalid time",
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
		if at, err := ParseTime(text, now); err == nil && strings.Trim(text, "0123456789:") == "" && strings.Contains(text, ":") && (at.After(now) || at.Day() != now.Day()) {
			t.Errorf("%q is %v, which is not earlier today", text, at)
		}
	})
}

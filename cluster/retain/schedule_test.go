package retain

import (
	"strings"
	"testing"
)

var schedules = map[string]string{
	"7 daily,120  minutely":     "120 minutely, 7 daily",
	"1440 minutely":             "1440 minutely",
	"24 hourly":                 "24 hourly",
	"1441 minutely":             "from 1 to 1440",
	"0 minutely":                "from 1 to 1440",
	"1 minutely, 2 minutely":    "minutely occurs twice",
	"5 minutely,":               "write it like",
	"5 minutely, 120 secondly":  `"5 minutely, 120 secondly": "secondly" is not minutely, hourly`,
	"5 minutely, 10001 monthly": "from 1 to 10000",
}

func TestParseSchedule(t *testing.T) {
	for text, want := range schedules {
		s, err := ParseSchedule(text)
		if err == nil && s.String() != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %q, %v; want %q", text, s, err, want)
		}
	}
	if _, err := Parse("5 minutely"); err == nil {
		t.Error("backups and histories accept minutely")
	}
}

func FuzzParseSchedule(f *testing.F) {
	for text := range schedules {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseSchedule(text)
		if err != nil {
			return
		}
		if again, err := ParseSchedule(s.String()); err != nil || again != s || Minutely(text) != s.Minutely {
			t.Errorf("%q is written as %q, which gives %q, %v", text, s, again, err)
		}
		if rest, _ := Parse(WithoutMinutely(text)); rest != s.Rule {
			t.Errorf("%q without minutely is %q", text, rest)
		}
	})
}

package retain

import (
	"fmt"
	"strconv"
	"strings"
)

// minutelyMax is a day of minutely snapshots. Every node and client keeps each of them in memory.
const minutelyMax = 1440

// Schedule is the rule of a VDI's snapshots. Its minutely snapshots are a series of their own: the
// newest Minutely of them stay, and Rule never sees them. So the snapshot that stays of an hour is
// the one that was taken for it, with its guest frozen.
type Schedule struct {
	Minutely int
	Rule     Rule
}

// ParseSchedule reads a rule that may have minutely snapshots, such as "120 minutely, 24 hourly".
func ParseSchedule(text string) (s Schedule, err error) {
	var rest []string
	for part := range strings.SplitSeq(text, ",") {
		words := strings.Fields(part)
		if len(words) != 2 || words[1] != "minutely" {
			rest = append(rest, part)
			continue
		}
		if s.Minutely != 0 {
			return Schedule{}, fmt.Errorf("invalid rule %q: minutely occurs twice", text)
		}
		if s.Minutely, err = strconv.Atoi(words[0]); err != nil || s.Minutely < 1 || s.Minutely > minutelyMax {
			return Schedule{}, fmt.Errorf("invalid rule %q: %q is not a number of minutes from 1 to %d", text, words[0], minutelyMax)
		}
	}
	if s.Rule, err = parse(text, rest, "minutely, "); err != nil {
		return Schedule{}, err
	}
	return s, nil
}

// String is the schedule as ParseSchedule reads it.
func (s Schedule) String() string {
	if s.Minutely == 0 {
		return s.Rule.String()
	}
	return strings.TrimSuffix(fmt.Sprintf("%d minutely, %s", s.Minutely, s.Rule), ", ")
}

// Minutely returns how many minutely snapshots a rule keeps, or 0 if the rule is not valid.
func Minutely(text string) int {
	if !strings.Contains(text, "minutely") { // callers ask this of every VDI
		return 0
	}
	s, _ := ParseSchedule(text)
	return s.Minutely
}

// WithoutMinutely returns a rule without its minutely snapshots, which may leave "".
func WithoutMinutely(text string) string {
	if s, _ := ParseSchedule(text); s.Minutely > 0 {
		return s.Rule.String()
	}
	return text
}

// Package retain is the rule by which old snapshots and backups go: "24 hourly, 7 daily, 4 weekly".
//
// The newest of each hour, day or week counts. The hours are counted first, from the newest back.
// Then come the days before them, then the weeks before those:
//
//	now ◀── 24 hours that have one ──▶◀── 7 more days ──▶◀── 4 more weeks ──▶ the rest goes
//
// The oldest point stays until there are as many as the rule wants. So a first backup, which holds
// everything, is not merged into the next one every hour.
//
// What is counted are points that exist. So nothing goes because time has passed, whatever a clock
// says: without new points the old ones stay. Points of the future, which a wrong clock made, stay
// until their time has come, and push nothing out.
//
// Hours, days and weeks are those of UTC, and weeks begin on Monday. So all machines divide time
// alike, and daylight saving time changes nothing.
package retain

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// period is one way to divide time.
type period struct {
	word   string
	number func(t time.Time) int64 // of the period that a time lies in
	least  time.Duration           // the length of the shortest
}

// periods from the finest to the coarsest.
var periods = [...]period{
	{"hourly", func(t time.Time) int64 { return floor(t.Unix(), 3600) }, time.Hour},
	{"daily", day, 24 * time.Hour},
	{"weekly", func(t time.Time) int64 { return floor(day(t)+3, 7) }, 7 * 24 * time.Hour}, // 1970 began on a Thursday
	{"monthly", func(t time.Time) int64 { return int64(t.UTC().Year())*12 + int64(t.UTC().Month()) }, 28 * 24 * time.Hour},
	{"yearly", func(t time.Time) int64 { return int64(t.UTC().Year()) }, 365 * 24 * time.Hour},
}

func day(t time.Time) int64 { return floor(t.Unix(), 24*3600) }

// floor divides and rounds down, also below zero.
func floor(a, b int64) int64 {
	if a < 0 {
		a -= b - 1
	}
	return a / b
}

// mostOf bounds each number of a rule.
const mostOf = 10000

// Rule says how many points of each period are kept. The zero Rule keeps everything.
type Rule struct{ counts [len(periods)]int }

// Parse reads a rule such as "24 hourly, 7 daily, 4 weekly".
func Parse(text string) (Rule, error) { return parse(text, strings.Split(text, ","), "") }

// parse reads some parts of a text. also names the periods that its caller has read.
func parse(text string, parts []string, also string) (Rule, error) {
	var r Rule
	for _, part := range parts {
		words := strings.Fields(part)
		if len(words) != 2 {
			return Rule{}, fmt.Errorf("invalid rule %q: write it like '24 hourly, 7 daily, 4 weekly'", text)
		}
		at := slices.IndexFunc(periods[:], func(p period) bool { return p.word == words[1] })
		n, err := strconv.Atoi(words[0])
		switch {
		case at < 0:
			return Rule{}, fmt.Errorf("invalid rule %q: %q is not %shourly, daily, weekly, monthly or yearly", text, words[1], also)
		case err != nil || n < 1 || n > mostOf:
			return Rule{}, fmt.Errorf("invalid rule %q: %q is not a number from 1 to %d", text, words[0], mostOf)
		case r.counts[at] != 0:
			return Rule{}, fmt.Errorf("invalid rule %q: %s occurs twice", text, words[1])
		}
		r.counts[at] = n
	}
	return r, nil
}

// String is the rule as Parse reads it.
func (r Rule) String() string {
	var parts []string
	for i, n := range r.counts {
		if n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", periods[i].word))
		}
	}
	return strings.Join(parts, ", ")
}

// Span is about how far back the rule reaches when points are made regularly.
func (r Rule) Span() (hours float64) {
	for i, n := range r.counts {
		hours += float64(n) * periods[i].least.Hours()
	}
	return hours
}

// Keep says which of these points in time stay.
func (r Rule) Keep(now time.Time, points []time.Time) []bool {
	keep := make([]bool, len(points))
	past := make([]int, 0, len(points))
	for i, t := range points {
		if r == (Rule{}) || t.After(now) {
			keep[i] = true
		} else {
			past = append(past, i)
		}
	}
	slices.SortFunc(past, func(a, b int) int { return cmp.Or(points[b].Compare(points[a]), b-a) })
	lacks := 0
	for i, n := range r.counts {
		if n > 0 {
			lacks = count(periods[i], n, past, points, keep)
		}
	}
	if lacks > 0 && len(past) > 0 {
		keep[past[len(past)-1]] = true
	}
	return keep
}

// count keeps the newest point of each of n periods, of those whose newest is not kept yet. It
// returns how many periods there are too few.
func count(p period, n int, newestFirst []int, points []time.Time, keep []bool) (lacks int) {
	for at := 0; at < len(newestFirst) && n > 0; at++ {
		i := newestFirst[at]
		if at > 0 && p.number(points[i]) == p.number(points[newestFirst[at-1]]) || keep[i] {
			continue
		}
		keep[i] = true
		n--
	}
	return n
}

// Due says whether it is time for another point after the last one that was made. The shortest
// period of the rule has one. It is also due when the clock was set back by a period or more.
func (r Rule) Due(now, last time.Time) bool {
	for i, n := range r.counts {
		if n > 0 {
			return periods[i].number(now) > periods[i].number(last) || last.Sub(now) > periods[i].least
		}
	}
	return false
}

package units

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Second writes a time in the local zone, as ParseTime reads it.
func Second(t time.Time) string { return t.Local().Format(time.DateTime) }

var (
	unixTime = regexp.MustCompile(`^(?:@(\d{1,11})|(\d{10}))$`)
	weekday  = regexp.MustCompile(`^(?i:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? `)
	// clock matches the time of day and what follows it: AM or PM, an offset, and the name of a
	// zone.
	clock = regexp.MustCompile(`(?:^|[ T]|/\d{4}:)(\d?\d:\d\d(?::\d\d(?:[.,]\d+)?)?)(?: ?((?i:[ap]m))\b)?(?: ?([+-]\d\d(?::?\d\d)?))?(?: ?([A-Z]{1,5})\b)?`)
	ago   = regexp.MustCompile(`^(\d{1,9}|an?) ?(second|sec|minute|min|hour|day|week)s? ago$`)

	spans = map[string]time.Duration{"second": time.Second, "sec": time.Second, "minute": time.Minute, "min": time.Minute,
		"hour": time.Hour, "day": 24 * time.Hour, "week": 7 * 24 * time.Hour}
	// dayLayouts are what remains of the times of logs and of date(1) without the time of day. None
	// has day and month as numbers before the year, since countries differ in their order.
	dayLayouts = []string{time.DateOnly, "2006/01/02", "Jan 2 2006", "2 Jan 2006", "Jan 2, 2006", "2/Jan/2006"}
)

// ParseTime reads a time as people write it, and as logs and date(1) print it. It is in the zone of
// now unless it names one. A day alone means its end, and a time alone means today.
func ParseTime(text string, now time.Time) (time.Time, error) {
	words := strings.Join(strings.Fields(text), " ")
	if t, err := time.Parse("2006-01-02T150405Z", words); err == nil { // as in tags
		return t, nil
	}
	if t, err := time.ParseInLocation(time.DateOnly, words, now.Location()); err == nil {
		return t.AddDate(0, 0, 1).Add(-time.Second), nil
	}
	if m := unixTime.FindStringSubmatch(words); m != nil {
		seconds, err := strconv.ParseInt(m[1]+m[2], 10, 64)
		return time.Unix(seconds, 0), err
	}
	if span, ok := parseAgo(strings.ToLower(words)); ok {
		return now.Add(-span).Truncate(time.Second), nil
	}
	invalid := fmt.Errorf("invalid time %.60q: write it like '2026-12-20 18:00', 18:00:30 for today, or '10 minutes ago'", text)
	words = weekday.ReplaceAllString(words, "")
	m, at := clock.FindStringSubmatch(words), clock.FindStringSubmatchIndex(words)
	if m == nil {
		return time.Time{}, invalid
	}
	day := strings.TrimSpace(strings.TrimRight(words[:at[2]], " T:") + words[at[1]:])
	wall, ok := parseWall(day, m[1]+strings.ToUpper(m[2]), now)
	if !ok {
		return time.Time{}, invalid
	}
	t, err := locate(text, wall, m[3], m[4], now.Location())
	if err == nil && day == "" && t.After(now) {
		err = fmt.Errorf("%s is still to come today: for yesterday, write '%s %s'", text, now.AddDate(0, 0, -1).Format(time.DateOnly), text)
	}
	return t, err
}

// parseAgo reads "now", "10 minutes ago" and "1h30m ago".
func parseAgo(words string) (time.Duration, bool) {
	if m := ago.FindStringSubmatch(words); m != nil {
		n, err := strconv.Atoi(m[1])
		if err != nil { // "an hour"
			n = 1
		}
		return time.Duration(n) * spans[m[2]], time.Duration(n) <= math.MaxInt64/spans[m[2]]
	}
	short, found := strings.CutSuffix(words, " ago")
	span, err := ParseDuration(short)
	return span, words == "now" || found && err == nil && span >= 0
}

// parseWall returns what clocks show at a day and a time of day, as a time in UTC.
func parseWall(day, hour string, now time.Time) (time.Time, bool) {
	date, ok := parseDay(day, now)
	for _, layout := range []string{time.TimeOnly, "15:04", "3:04:05PM", "3:04PM"} {
		if t, err := time.Parse(layout, hour); err == nil && ok {
			return time.Date(date.Year(), date.Month(), date.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), time.UTC), true
		}
	}
	return time.Time{}, false
}

func parseDay(day string, now time.Time) (time.Time, bool) {
	switch day {
	case "", "today":
		return now, true
	case "yesterday":
		return now.AddDate(0, 0, -1), true
	}
	for _, layout := range dayLayouts {
		if t, err := time.Parse(layout, day); err == nil {
			return t, true
		}
	}
	for year := now.Year(); year >= now.Year()-1; year-- { // syslog prints none
		if t, err := time.ParseInLocation("Jan 2 2006", fmt.Sprint(day, " ", year), now.Location()); err == nil && !t.After(now) {
			return t, true
		}
	}
	return time.Time{}, false
}

// locate finds the time at which the clocks show wall, at an offset or in a named zone. Both may be
// "". The names of other zones than the local one are refused, because many stand for several.
func locate(text string, wall time.Time, offset, name string, local *time.Location) (time.Time, error) {
	switch {
	case offset != "":
		zone, err := time.Parse("-0700", (strings.Replace(offset, ":", "", 1) + "00")[:5])
		if err != nil {
			return time.Time{}, fmt.Errorf("invalid time %.60q: there is no offset %s", text, offset)
		}
		_, seconds := zone.Zone()
		return wall.Add(-time.Duration(seconds) * time.Second).In(time.FixedZone("", seconds)), nil
	case name == "":
		return inZone(text, wall, local)
	case name == "Z" || name == "UTC" || name == "GMT":
		return wall, nil
	}
	for _, days := range []int{-1, 1} {
		if known, seconds := wall.AddDate(0, 0, days).In(local).Zone(); known == name {
			return wall.Add(-time.Duration(seconds) * time.Second).In(local), nil
		}
	}
	return time.Time{}, fmt.Errorf("%s is not this machine's time zone on that day: write its offset instead, such as +01:00", name)
}

// inZone finds the one time at which the clocks of a zone show what wall shows in UTC.
func inZone(text string, wall time.Time, zone *time.Location) (time.Time, error) {
	var found []time.Time
	for _, days := range []int{-1, 1} { // the offsets before and after a change
		_, offset := wall.AddDate(0, 0, days).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, then := t.Zone(); then == offset && (found == nil || !found[0].Equal(t)) {
			found = append(found, t)
		}
	}
	switch len(found) {
	case 0:
		return time.Time{}, fmt.Errorf("there was no %s, because the clocks went forward", text)
	case 2:
		return time.Time{}, fmt.Errorf("%s occurs twice, because the clocks go back: write %s for the first, or %s for the second",
			text, found[0].Format(time.RFC3339), found[1].Format(time.RFC3339))
	}
	return found[0], nil
}

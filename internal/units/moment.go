package units

import (
	"fmt"
	"time"
)

// Second writes a time in the local zone, as ParseTime reads it.
func Second(t time.Time) string { return t.Local().Format(time.DateTime) }

// ParseTime reads a time as people write it, in the zone of now unless it names one. A day alone
// means its end, and a time alone means today.
func ParseTime(text string, now time.Time) (time.Time, error) {
	for _, layout := range []string{"2006-01-02T150405Z", time.RFC3339} { // the first is that of tags
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	if t, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return t.AddDate(0, 0, 1).Add(-time.Second), nil
	}
	for _, layout := range []string{time.DateTime, "2006-01-02 15:04", "2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if wall, err := time.Parse(layout, text); err == nil {
			return inZone(text, wall, now.Location())
		}
		if wall, err := time.Parse(layout, now.Format("2006-01-02 ")+text); err == nil {
			t, err := inZone(text, wall, now.Location())
			if err == nil && t.After(now) {
				err = fmt.Errorf("%s is still to come today: for yesterday, write '%s %s'", text, now.AddDate(0, 0, -1).Format(time.DateOnly), text)
			}
			return t, err
		}
	}
	return time.Time{}, fmt.Errorf("invalid time %.60q: write it like '2026-12-20 18:00', or 18:00:30 for today", text)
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

package units

import (
	"strings"
	"time"
)

// Duration writes a duration as 24h, 1h30m or 45s.
func Duration(d time.Duration) string {
	if d < time.Minute {
		return d.String()
	}
	text := strings.TrimSuffix(d.Truncate(time.Minute).String(), "0s")
	return strings.Replace(text, "h0m", "h", 1)
}

// Minute writes a time in the local zone, without seconds.
func Minute(t time.Time) string { return t.Local().Format("2006-01-02 15:04") }

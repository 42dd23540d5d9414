package page

import (
	"encoding/json"
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// formats are the functions that page.html calls.
var formats = template.FuncMap{
	"size":    units.Human,
	"speed":   func(bytes float64) string { return units.Human(uint64(bytes)) + "/s" },
	"latency": latency,
	"seconds": func(n int) string { return span(time.Duration(n) * time.Second) },
	"ago":     func(t time.Time) string { return span(time.Since(t)) + " ago" },
	"percent": func(part, whole int) int { return 100 * min(part, whole) / max(whole, 1) },
	"filled":  func(free, size uint64) int { return int(100 * float64(size-min(free, size)) / float64(max(size, 1))) },
	"whole":   func(n float64) uint64 { return uint64(math.Ceil(n)) },
	"count":   units.Count,
	"curve":   curve,
	"pieces":  pieces,
	"affected": func(f health.Finding) string {
		f.VDIs = f.VDIs[:min(len(f.VDIs), textsShown)]
		return f.Affected()
	},
	"vdiTone": func(health string) tone { return vdiTones[health] },
	"until":   func(t time.Time) string { return span(time.Until(t)) },
	"clip":    func(text string) string { return clip(text, attributeRunesMax) },
	"json":    func(v any) (string, error) { b, err := json.Marshal(v); return string(b), err },
}

// attributeRunesMax keeps the page small: an attribute may have 64 KB of any bytes.
const attributeRunesMax = 120

func clip(text string, most int) string {
	if utf8.RuneCountInString(text) > most {
		text = fmt.Sprintf("%.*s…", most, text)
	}
	return strings.ToValidUTF8(text, "\uFFFD")
}

func latency(r traffic.Rate) string {
	switch ms := r.Latency * 1000; {
	case r.Requests == 0:
		return "–"
	case ms < 1:
		return fmt.Sprintf("%.2f ms", ms)
	case ms < 1000:
		return fmt.Sprintf("%.1f ms", ms)
	}
	return fmt.Sprintf("%.1f s", r.Latency)
}

func span(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", max(d, 0).Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f hours", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}

// curve is the points of a line through a history, in a box of 100 by 100.
func curve(history [traffic.Steps]uint64) string {
	top := float64(slices.Max(history[:]))
	if top == 0 {
		return "0,100 100,100"
	}
	var points strings.Builder
	for i, n := range history {
		fmt.Fprintf(&points, "%.1f,%.0f ", float64(i)*100/(traffic.Steps-1), 100-90*float64(n)/top)
	}
	return points.String()
}

// piece is a part of a sentence.
type piece struct {
	Text string
	Code bool // it stood between backquotes
}

func pieces(sentence string) (list []piece) {
	for i, text := range strings.Split(sentence, "`") {
		list = append(list, piece{text, i%2 == 1})
	}
	return list
}

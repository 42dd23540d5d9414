package page

import (
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// tone is how urgent something is. Its name is a class in page.css and an icon in page.html.
type tone int

const (
	good tone = iota
	busy      // the cluster works on it by itself
	warn      // guests run, and somebody should act
	bad       // guests wait, or data is lost
)

func (t tone) String() string { return [...]string{"good", "busy", "warn", "bad"}[t] }

var tones = map[health.Severity]tone{health.Info: busy, health.Warning: warn, health.Critical: bad}
var vdiTones = map[string]tone{"moving": busy, "degraded": warn, "unknown": warn, "full": bad, "paused": bad, "damaged": bad}

// textsShown keeps the page short when many nodes or drives have the same trouble.
const textsShown = 5

// statement is the findings of one code and severity.
type statement struct {
	Tone     tone
	Sentence string // holds no changing numbers: a screen reader reads it out at each change
	Code     health.Code
	Since    time.Time
	Findings []finding
	More     int  // findings that are left out
	Open     bool // some of them are not acknowledged
}

// finding is a finding with its buttons.
type finding struct {
	health.Finding
	Acts bool // the viewer may acknowledge it
}

// Others counts the findings after the first.
func (s statement) Others() int { return len(s.Findings) - 1 + s.More }

// statements arranges the findings, which come with the most urgent first. The first statement is
// the headline. It calls the cluster healthy if all findings are information or precautions.
func statements(findings []health.Finding, serving bool) (list []statement) {
	healthy, shown, headline := serving, map[string]bool{}, 0
	for _, f := range openFirst(findings) {
		if healthy && f.IsTrouble() { // an expected trouble comes after the precautions
			healthy, headline = false, len(list)
		}
		i := slices.IndexFunc(list, func(s statement) bool { return s.Code == f.Code && s.Tone == tones[f.Severity] })
		if i < 0 {
			i, list = len(list), append(list, statement{Tone: tones[f.Severity], Sentence: title(f, findings[0]), Code: f.Code, Since: f.Since})
		}
		s := &list[i]
		s.Open = s.Open || f.Acknowledged == nil
		if f.Since.Before(s.Since) {
			s.Since = f.Since
		}
		if len(s.Findings) == textsShown {
			s.More++
			continue
		}
		f.Text, f.Remedies = strings.TrimSuffix(f.Text, "."), unlessShown(f.Remedies, shown)
		s.Findings = append(s.Findings, finding{Finding: f})
	}
	switch {
	case healthy:
		return slices.Insert(list, 0, statement{Tone: good, Sentence: "The cluster is healthy."})
	case len(list) == 0:
		return []statement{{Tone: warn, Sentence: "The state of the cluster is not known."}}
	}
	return slices.Concat(list[headline:headline+1], list[:headline], list[headline+1:])
}

// openFirst moves acknowledged findings behind the others of their code, which are adjacent.
func openFirst(findings []health.Finding) (list []health.Finding) {
	var later []health.Finding
	for i, f := range findings {
		if f.Acknowledged == nil {
			list = append(list, f)
		} else {
			later = append(later, f)
		}
		if i+1 == len(findings) || findings[i+1].Code != f.Code {
			list, later = append(list, later...), nil
		}
	}
	return list
}

// title is a finding's heading. It does not claim that guests run if the worst one denies it.
func title(f, worst health.Finding) string {
	text := f.Code.Kind().Title
	if f.Expected && f.Code == health.CopiesMissing {
		text = "Guests run, but some copies are missing, as expected."
	}
	if rest, found := strings.CutPrefix(text, "Guests run, but "); found && worst.Severity == health.Critical {
		return strings.ToUpper(rest[:1]) + rest[1:]
	}
	return text
}

// unlessShown returns a finding's remedies for the page, and adds them to shown. It leaves them out
// only all together: a later one must not pass for the next step.
func unlessShown(remedies []health.Remedy, shown map[string]bool) (list []health.Remedy) {
	if !slices.ContainsFunc(remedies, func(r health.Remedy) bool { return !shown[r.Text] }) {
		return nil
	}
	for i, r := range remedies {
		if shown[r.Text] = true; i > 0 { // the page has that word as a label
			r.Text = strings.TrimPrefix(r.Text, "otherwise ")
		}
		list = append(list, r)
	}
	return list
}

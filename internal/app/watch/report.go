package watch

import (
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Reason is why a report is made.
type Reason string

const (
	Change Reason = "change"
	Repeat Reason = "repeat"
)

// Report is what the program receives. ID, Reason, Severity and Summary contain no name that a
// user has chosen.
type Report struct {
	ID       string           `json:"id"`
	Reason   Reason           `json:"reason"`
	Severity string           `json:"severity"` // the highest of the findings that are not acknowledged, or "ok"
	Summary  string           `json:"summary"`  // their codes
	Time     time.Time        `json:"time"`
	Cluster  string           `json:"cluster,omitempty"`
	Node     string           `json:"node,omitempty"` // that answered
	Status   string           `json:"status"`
	Findings []health.Finding `json:"findings"`
	Ended    []health.Finding `json:"ended"` // of the previous report
}

// newReport lists all findings, but is judged by those that call for a person. The end of the
// others is not reported, so they must not keep a report from saying "ok".
func newReport(reason Reason, o Observation, calls, before []health.Finding) Report {
	r := Report{ID: idOf(calls), Reason: reason, Severity: "ok", Summary: summaryOf(calls), Time: time.Now(), Cluster: o.Members.Cluster,
		Node: o.Node, Status: o.Status, Findings: append([]health.Finding{}, o.Findings...), Ended: []health.Finding{}}
	if len(calls) == 0 && len(o.Findings) > 0 {
		r.Summary = "only information"
	}
	for _, s := range []health.Severity{health.Warning, health.Critical} {
		if slices.ContainsFunc(calls, func(f health.Finding) bool { return f.Severity == s && f.Acknowledged == nil }) {
			r.Severity = string(s)
		}
	}
	for _, f := range before {
		if o.Serves && !slices.ContainsFunc(o.Findings, func(g health.Finding) bool { return g.Key == f.Key }) {
			r.Ended = append(r.Ended, f)
		}
	}
	return r
}

// briefsOf keeps what a later report says of findings that have ended.
func briefsOf(list []health.Finding) (briefs []health.Finding) {
	for _, f := range list {
		briefs = append(briefs, health.Finding{Key: f.Key, About: f.About, Severity: f.Severity, Since: f.Since, Text: f.Text, Acknowledged: f.Acknowledged})
	}
	return briefs
}

// hasNews reports whether findings differ from those of the last report in more than being
// acknowledged.
func hasNews(now, reported []health.Finding) bool {
	for _, f := range now {
		known := func(g health.Finding) bool {
			return g.Key == f.Key && g.Severity == f.Severity && g.Acknowledged == nil
		}
		if f.Acknowledged == nil && !slices.ContainsFunc(reported, known) {
			return true
		}
	}
	return slices.ContainsFunc(reported, func(g health.Finding) bool {
		return !slices.ContainsFunc(now, func(f health.Finding) bool { return f.Key == g.Key })
	})
}

// idOf hashes the set of codes, subjects and severities, and which of them are acknowledged.
func idOf(list []health.Finding) string {
	var lines []string
	for _, f := range list {
		if f.Acknowledged != nil {
			f.Severity += " acknowledged"
		}
		lines = append(lines, fmt.Sprintf("%q %q %d %q %q\n", f.Code, f.Subject.Kind, f.Subject.Node, f.Subject.Name, f.Severity))
	}
	slices.Sort(lines)
	sum := sha256.Sum256([]byte(strings.Join(slices.Compact(lines), "")))
	return fmt.Sprintf("%x", sum[:8])
}

// summaryOf lists the codes, for a subject line.
func summaryOf(list []health.Finding) string {
	var codes []string
	for _, f := range list {
		if code := plain.Text(string(f.Code)); f.Acknowledged == nil && !slices.Contains(codes, code) {
			codes = append(codes, code)
		}
	}
	switch {
	case len(list) == 0:
		return "no findings"
	case len(codes) == 0:
		return "only acknowledged findings"
	}
	return strings.Join(codes, ", ")
}

// print writes the report as the program reads it.
func (r Report) print(w io.Writer, style output.Style) {
	switch style {
	case output.JSON:
		output.Value(w, r)
		return
	case output.Raw:
		for _, f := range r.Findings {
			output.Fields(w, f.Severity, f.Code, plain.Text(f.Subject.Label()), f.Since, plain.Text(f.Text))
		}
		return
	}
	line := func(format string, v ...any) { fmt.Fprintln(w, plain.Text(fmt.Sprintf(format, v...))) }
	title := func(f health.Finding) string { return strings.TrimSuffix(string(f.Code)+", "+f.Label(), ", ") }
	line("Cluster status: %s", r.Status)
	if len(r.Findings) > 0 {
		fmt.Fprint(w, "\nFindings:\n")
	}
	for _, f := range r.Findings {
		line("  %-8s  %s, since %s", f.Severity, title(f), units.Minute(f.Since))
		line("            %s", f.Text)
		if f.Acknowledged != nil {
			line("            %s", f.Acknowledged.Text())
		}
		if f.VDICount > 0 {
			line("            VDIs: %s", f.Affected())
		}
		for _, remedy := range f.Remedies {
			line("            Remedy: %s", remedy.Text)
		}
	}
	if len(r.Ended) > 0 {
		fmt.Fprint(w, "\nEnded:\n")
	}
	for _, f := range r.Ended {
		line("  %-8s  %s", f.Severity, title(f))
	}
	if r.Node != "" {
		fmt.Fprintln(w)
		line("Reported by %s at %s.", r.Node, units.Minute(r.Time))
	}
}

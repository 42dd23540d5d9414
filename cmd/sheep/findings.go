package main

import (
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// findingsText lists the findings for `cluster info`, each with its text and its remedies.
func findingsText(findings []health.Finding) string {
	var b strings.Builder
	for _, f := range findings {
		about := ""
		if f.Subject != (health.Subject{}) {
			about = ", " + f.Label()
		}
		plain.Fprintf(&b, "  %-8s  %s%s, since %s\n", f.Severity, f.Code, about, units.Minute(f.Since))
		if f.Text != "" {
			plain.Fprintf(&b, "            %s\n", f.Text)
		}
		if f.Acknowledged != nil {
			plain.Fprintf(&b, "            %s\n", f.Acknowledged.Text())
		}
		if f.VDICount > 0 {
			plain.Fprintf(&b, "            VDIs: %s\n", f.Affected())
		}
		for _, r := range f.Remedies {
			plain.Fprintf(&b, "            Remedy: %s\n", r.Text)
		}
	}
	if b.Len() == 0 {
		return ""
	}
	return "\nFindings:\n" + b.String()
}

// unsaid returns the findings for the long form. For a node that has no quorum, the status line and
// the next step are the text and the remedies of its finding, which therefore does not repeat them.
func unsaid(st *manage.Status) []health.Finding {
	findings, deciding := slices.Clone(st.Findings), health.CodeOf(string(st.Is))
	if deciding != health.NoQuorum && deciding != health.CutOff && deciding != health.Joining {
		return findings
	}
	if i := slices.IndexFunc(findings, func(f health.Finding) bool { return f.Code == deciding }); i >= 0 {
		findings[i].Text, findings[i].Remedies = "", nil
	}
	return findings
}

// headline is the status line. Scripts compare its first word, so a cluster whose writes fail for
// lack of space still runs.
func headline(st *manage.Status) string {
	if st.Is != manage.Running || len(st.Findings) == 0 {
		return st.Text
	}
	worst := st.Findings[0]
	if title := worst.Code.Kind().Title; worst.Severity == health.Critical && title != "" && worst.Key != (health.Key{Code: health.DataDamaged}) {
		return "running, but " + strings.ToLower(title[:1]) + title[1:len(title)-1]
	}
	return st.Text
}

// troublesText is the short form of the findings: each code once, with its best remedy. It leaves
// out what the status line and the next step have said.
func troublesText(st *manage.Status) string {
	var b strings.Builder
	var others []string
	var advised [][]health.Op
	count, deciding := map[health.Code]int{}, health.CodeOf(string(st.Is))
	if st.Is == manage.Running {
		deciding = health.DriveFull // only the next step is about it
	}
	for _, f := range st.Findings {
		if count[f.Code]++; f.Code == deciding && count[f.Code] == 1 && st.Next != "" && len(f.Remedies) > 0 {
			advised = append(advised, f.Remedies[0].Steps)
		}
	}
	for _, f := range st.Findings {
		n := count[f.Code]
		if delete(count, f.Code); n == 0 {
			continue
		}
		// A finding that is not acknowledged stands for its code.
		if i := slices.IndexFunc(st.Findings, func(g health.Finding) bool { return g.Code == f.Code && g.Acknowledged == nil }); i >= 0 && f.Acknowledged != nil {
			f = st.Findings[i]
		}
		if !f.IsTrouble() {
			if others = append(others, string(f.Code)); f.Acknowledged != nil {
				others[len(others)-1] += " (acknowledged)"
			}
			continue
		}
		plain.Fprintf(&b, "  %-8s  %s, since %s", f.Severity, f.Code, units.Minute(f.Since))
		if f.Code != deciding || st.Is == manage.Running {
			plain.Fprintf(&b, ": %s", f.Text)
		}
		if n > 1 {
			plain.Fprintf(&b, " (and %d more)", n-1)
		}
		if b.WriteString("\n"); f.Acknowledged != nil {
			plain.Fprintf(&b, "            %s\n", f.Acknowledged.Text())
			continue
		}
		if f.VDICount > 0 {
			f.VDIs = f.VDIs[:min(len(f.VDIs), vdisShown)]
			plain.Fprintf(&b, "            VDIs: %s\n", f.Affected())
		}
		if len(f.Remedies) > 0 && !slices.ContainsFunc(advised, func(steps []health.Op) bool { return slices.Equal(steps, f.Remedies[0].Steps) }) {
			advised = append(advised, f.Remedies[0].Steps)
			for _, r := range health.Brief(f.Remedies) {
				plain.Fprintf(&b, "            Remedy: %s\n", r.Text)
			}
		}
	}
	also := ""
	if len(others) > 0 {
		also = "Other findings: " + strings.Join(others, ", ") + ". "
	}
	return "\nFindings:\n" + b.String() + also + "`sheep status --all` shows everything.\n"
}

// vdisShown is how many VDIs the short form names.
const vdisShown = 5

package main

import (
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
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
		fmt.Fprintf(&b, "  %-8s  %s%s, since %s\n", f.Severity, f.Code, about, units.Minute(f.Since))
		fmt.Fprintf(&b, "            %s\n", f.Text)
		if f.VDICount > 0 {
			fmt.Fprintf(&b, "            VDIs: %s\n", f.Affected())
		}
		for _, r := range f.Remedies {
			fmt.Fprintf(&b, "            Remedy: %s\n", r.Text)
		}
	}
	if b.Len() == 0 {
		return ""
	}
	return "\nFindings:\n" + b.String()
}

package health

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func readFromRoot(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile("../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestEveryCodeIsDocumented(t *testing.T) {
	listed := map[Code]bool{}
	for _, table := range regexp.MustCompile(`(?m)^\| code \| meaning \|.*\n(\|.*\n)+`).FindAllString(readFromRoot(t, "docs/reference/findings.md"), -1) {
		for _, row := range regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|").FindAllStringSubmatch(table, -1) {
			listed[Code(row[1])] = true
		}
	}
	for _, k := range Kinds {
		if !listed[k.Code] {
			t.Errorf("docs/reference/findings.md needs a row for `%s`", k.Code)
		}
		delete(listed, k.Code)
	}
	for code := range listed {
		t.Errorf("docs/reference/findings.md has a row for `%s`, which is not a code", code)
	}
}

func TestDocumentedConditionsAreTheRealOnes(t *testing.T) {
	gives := map[Code]string{}
	for _, c := range conditions {
		if c.is != "running" {
			gives[c.code] = "`" + c.is + "`"
		}
	}
	gives[NoQuorum] += ", `" + noRoomToVote + "`"
	rows := regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|.*\\|.*\\|([^|\n]*)\\|$")
	for _, row := range rows.FindAllStringSubmatch(readFromRoot(t, "docs/reference/findings.md"), -1) {
		if want := gives[Code(row[1])]; strings.TrimSpace(row[2]) != want {
			t.Errorf("docs/reference/findings.md: the condition of `%s` is %q, not %q", row[1], want, row[2])
		}
	}
}

// A finding has a series only while it lasts, so a wrong code in an alert would go unnoticed.
func TestAlertsNameCodes(t *testing.T) {
	selectors := regexp.MustCompile(`\bcode(?:=|=~|!~)"([^"]*)"`).FindAllStringSubmatch(readFromRoot(t, "scripts/monitoring/alerts.yml"), -1)
	if len(selectors) == 0 {
		t.Fatal("no alert selects findings")
	}
	for _, selector := range selectors {
		for code := range strings.SplitSeq(selector[1], "|") {
			if Code(code).Kind().Title == "" {
				t.Errorf("scripts/monitoring/alerts.yml names %q, which is not a code", code)
			}
		}
	}
}

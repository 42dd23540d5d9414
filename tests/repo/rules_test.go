package repo

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestRulesAreFoundBroken: tests/RULES.md has a line for each rule of replication; the tests in
// it exist; where none is named it says why.
func TestRulesAreFoundBroken(t *testing.T) {
	b, err := os.ReadFile("tests/RULES.md")
	if err != nil {
		t.Fatal(err)
	}
	have := testNames(t)
	row := regexp.MustCompile(`^\| (\w[\w-]*) \| .+ \| (.+) \|$`)
	name := regexp.MustCompile("`(Test[^`]+)`")
	rules := map[string]bool{}
	for line := range strings.Lines(string(b)) {
		m := row.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil || m[1] == "rule" {
			continue
		}
		if rules[m[1]] {
			t.Errorf("%s is there twice", m[1])
		}
		rules[m[1]] = true
		shown := name.FindAllStringSubmatch(m[2], -1)
		if len(shown) == 0 && !strings.HasPrefix(m[2], "not needed") {
			t.Errorf("%s is shown by nothing", m[1])
		}
		for _, s := range shown {
			if !have[s[1]] {
				t.Errorf("%s is said to be shown by %s, which does not exist", m[1], s[1])
			}
		}
	}
	for _, r := range designRules(t) {
		if r.series == "R" && !rules[r.code()] {
			t.Errorf("tests/RULES.md has no line for %s", r.code())
		}
	}
}

package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// shownOutput matches a command of a console block that has more than "..." below it.
var shownOutput = regexp.MustCompile(`(?m)^    +\$ (?:.*\\\n)*.*[^\\\n]\n(?:    +\.\.\.\n)*    +[^$. \n]`)

// tests/e2e/cli/manual compares the output of each page that has a stage with the real one.
func TestPagesShowRealOutput(t *testing.T) {
	for _, dir := range []string{"docs/start", "docs/use"} {
		pages, _ := filepath.Glob(dir + "/*.md")
		if len(pages) == 0 {
			t.Errorf("%s has no pages", dir)
		}
		for _, page := range pages {
			text, err := os.ReadFile(page)
			if err != nil {
				t.Fatal(err)
			}
			if !shownOutput.Match(text) {
				t.Errorf("%s shows no command with its output: see docs/develop/manual.md", page)
			}
			stage := "tests/manual/" + strings.TrimSuffix(strings.TrimPrefix(page, "docs/"), ".md") + ".sh"
			if _, err := os.Stat(stage); err != nil {
				t.Errorf("no test runs the commands of %s: %v", page, err)
			}
		}
	}
}

func TestOnlyOutputCountsAsOutput(t *testing.T) {
	for block, want := range map[string]bool{
		"    $ a\n    printed\n":             true,
		"    $ a\n    ...\n    printed\n":    true,
		"    $ a \\\n      b\n    printed\n": true,
		"    $ a \\\n      b\n":              false,
		"    $ a\n    ...\n    $ b\n\ntext":  false,
		"    a\n    b\n":                     false,
	} {
		if shownOutput.MatchString(block) != want {
			t.Errorf("%q: want %v", block, want)
		}
	}
}

package repo

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestFailuresAreShown: tests/FAILURES.md has a line for each of the sixty failures, and every
// test, story, script and trouble of tests/site that it names exists.
func TestFailuresAreShown(t *testing.T) {
	b, err := os.ReadFile("tests/FAILURES.md")
	if err != nil {
		t.Fatal(err)
	}
	have := testNames(t)
	row := regexp.MustCompile(`^\| (\d+) \| .+ \| .+ \| (.+) \|$`)
	name := regexp.MustCompile("`([^`]+)`")
	next := 1
	for line := range strings.Lines(string(b)) {
		m := row.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			continue
		}
		if n, _ := strconv.Atoi(m[1]); n != next {
			t.Fatalf("after failure %d comes %d", next-1, n)
		}
		next++
		shown := name.FindAllStringSubmatch(m[2], -1)
		if len(shown) == 0 {
			t.Errorf("failure %s is shown by nothing", m[1])
		}
		for _, s := range shown {
			file := s[1]
			if !strings.Contains(file, "/") {
				found, _ := filepath.Glob("tests/e2e/*/" + file)
				file = strings.Join(found, " ")
			}
			if _, err := os.Stat(file); err != nil && !have[s[1]] {
				t.Errorf("failure %s is said to be shown by %s, which does not exist", m[1], s[1])
			}
		}
	}
	troubles, err := os.ReadFile("tests/site/troubles.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("`tests/site` \\(([a-z-]+)\\)").FindAllStringSubmatch(string(b), -1) {
		if !strings.Contains(string(troubles), "{"+strconv.Quote(m[1])) {
			t.Errorf("tests/site has no trouble %s", m[1])
		}
	}
	if next != 61 {
		t.Errorf("the last failure is %d", next-1)
	}
}

// testNames are all tests and fuzz tests of the module.
func testNames(t *testing.T) map[string]bool {
	names := map[string]bool{}
	decl := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w+)\(`)
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		b, err := os.ReadFile(path)
		for _, m := range decl.FindAllSubmatch(b, -1) {
			names[string(m[1])] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

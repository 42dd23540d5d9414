package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestPackageGuides: the comments of the packages on a write's path list all their files, and the
// functions that they name as `type.method` at the start of a step exist.
func TestPackageGuides(t *testing.T) {
	for _, dir := range []string{"cluster/replica", "cluster/client"} {
		names, _ := filepath.Glob(dir + "/*.go")
		var guide, code string
		var all []string
		for _, name := range names {
			switch text, err := os.ReadFile(name); {
			case err != nil:
				t.Fatal(err)
			case filepath.Base(name) == "doc.go":
				guide = string(text)
			case !strings.HasSuffix(name, "_test.go"):
				all, code = append(all, filepath.Base(name)), code+string(text)
			}
		}
		listed := regexp.MustCompile(`\w+\.go\b`).FindAllString(guide, -1)
		for _, name := range slices.Concat(all, listed) {
			if slices.Contains(all, name) != slices.Contains(listed, name) {
				t.Errorf("%s/doc.go lacks %s in its list of files, or there is no such file", dir, name)
			}
		}
		methods := map[string]bool{}
		for _, m := range regexp.MustCompile(`\nfunc \(\w+ \*?(\w+)\) (\w+)`).FindAllStringSubmatch(code, -1) {
			methods[m[1]+"."+m[2]] = true
		}
		steps := regexp.MustCompile(`(?m)^//\t *(\w+\.\w{3,})  `).FindAllStringSubmatch(guide, -1)
		if len(steps) < 10 {
			t.Errorf("%s/doc.go follows a write in only %d steps", dir, len(steps))
		}
		for _, step := range steps {
			if !methods[step[1]] {
				t.Errorf("%s/doc.go names %s, which does not exist", dir, step[1])
			}
		}
	}
}

package repo

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// architecture returns one section of ARCHITECTURE.md.
func architecture(t *testing.T, heading string) string {
	_, section, found := strings.Cut(files(t, "ARCHITECTURE.md")["ARCHITECTURE.md"], "\n## "+heading+"\n")
	if !found {
		t.Fatalf("ARCHITECTURE.md has no section %q", heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

func TestArchitectureListsEveryPackage(t *testing.T) {
	packages := map[string]bool{}
	for name := range files(t, ".go") {
		if !strings.HasPrefix(name, "tests/tools/") { // the page names that folder as a whole
			packages[path.Dir(name)] = true
		}
	}
	for _, row := range regexp.MustCompile(`(?m)^    (\S+) +\S`).FindAllStringSubmatch(architecture(t, "Packages"), -1) {
		if !packages[row[1]] {
			t.Errorf("ARCHITECTURE.md lists %s twice, or it is no package", row[1])
		}
		delete(packages, row[1])
	}
	for _, name := range slices.Sorted(maps.Keys(packages)) {
		t.Errorf("ARCHITECTURE.md lacks the package %s", name)
	}
}

func TestArchitectureGuidesThroughTheState(t *testing.T) {
	_, table, _ := strings.Cut(architecture(t, "A guide to cluster/state"), "\n|")
	var all []string
	for name := range files(t, ".go") {
		if path.Dir(name) == "cluster/state" && !strings.HasSuffix(name, "_test.go") {
			all = append(all, strings.TrimSuffix(path.Base(name), ".go"))
		}
	}
	for _, listed := range regexp.MustCompile("`(.+?)`").FindAllStringSubmatch(table, -1) {
		before := len(all)
		all = slices.DeleteFunc(all, func(name string) bool {
			matches, _ := path.Match(listed[1], name)
			return matches
		})
		if len(all) == before {
			t.Errorf("ARCHITECTURE.md lists %s twice, or cluster/state has no such file", listed[1])
		}
	}
	for _, name := range all {
		t.Errorf("the guide in ARCHITECTURE.md lacks cluster/state/%s.go", name)
	}
}

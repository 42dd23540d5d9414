package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A mutation is a deliberate bug, read from a patch file.
type mutation struct {
	name     string // the file's name without ".patch"
	rules    []string
	bug      string
	tests    []test // each of them must fail
	uncaught string // why no test can fail
	hunks    []hunk
}

// A test is one run of a package's test binary.
type test struct {
	pkg   string // directory, relative to the module's root
	name  string // may name a subtest
	flags string
}

// A hunk replaces lines of one function.
type hunk struct {
	pkg, function string
	old, new      []string
}

// loadMutations reads all patches of the module at root.
func loadMutations(root string) ([]*mutation, error) {
	files, err := filepath.Glob(filepath.Join(root, "tests/mutations/*/*.patch"))
	if err != nil {
		return nil, err
	}
	var all []*mutation
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		m, err := parsePatch(strings.TrimSuffix(filepath.Base(file), ".patch"), string(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		if slices.ContainsFunc(all, func(other *mutation) bool { return other.name == m.name }) {
			return nil, fmt.Errorf("%s: another patch has the same name", file)
		}
		all = append(all, m)
	}
	return all, nil
}

func parsePatch(name, text string) (*mutation, error) {
	m := &mutation{name: name}
	for i, line := range strings.Split(text, "\n") {
		if !m.parseLine(line) {
			return nil, fmt.Errorf("line %d is not valid: %q", i+1, line)
		}
	}
	switch {
	case len(m.rules) == 0 || m.bug == "" || len(m.hunks) == 0:
		return nil, errors.New("a patch needs a Rule line, a Bug line and a hunk")
	case (len(m.tests) == 0) == (m.uncaught == ""):
		return nil, errors.New("a patch needs either Test lines or an Uncaught line")
	}
	return m, nil
}

func (m *mutation) parseLine(line string) (ok bool) {
	fields := strings.Fields(line)
	switch {
	case len(fields) == 0:
		return true
	case fields[0] == "@@" && len(fields) == 3:
		m.hunks = append(m.hunks, hunk{pkg: fields[1], function: fields[2]})
		return true
	case len(m.hunks) > 0:
		h := &m.hunks[len(m.hunks)-1]
		if line[0] != '+' {
			h.old = append(h.old, line[1:])
		}
		if line[0] != '-' {
			h.new = append(h.new, line[1:])
		}
		return strings.Contains("+- ", line[:1])
	}
	switch key, value, _ := strings.Cut(line, ": "); {
	case key == "Rule":
		m.rules = strings.Split(value, ", ")
	case key == "Bug":
		m.bug = value
	case key == "Uncaught":
		m.uncaught = value
	case key == "Test" && len(fields) >= 3:
		m.tests = append(m.tests, test{fields[1], fields[2], strings.Join(fields[3:], " ")})
	default:
		return false
	}
	return true
}

// apply returns a function's body with the hunk applied. A hunk without old lines is inserted at
// the top.
func (h hunk) apply(body string) (string, error) {
	lines := strings.Split(body, "\n")
	if len(h.old) == 0 {
		return strings.Join(slices.Concat(h.new, lines), "\n"), nil
	}
	var matches []int
	for i := 0; i+len(h.old) <= len(lines); i++ {
		if slices.EqualFunc(lines[i:i+len(h.old)], h.old, sameCode) {
			matches = append(matches, i)
		}
	}
	if len(matches) != 1 {
		return "", fmt.Errorf("%s %s contains these lines %d times, want once:\n%s",
			h.pkg, h.function, len(matches), strings.Join(h.old, "\n"))
	}
	return strings.Join(slices.Replace(lines, matches[0], matches[0]+len(h.old), h.new...), "\n"), nil
}

// sameCode compares two lines, ignoring indentation and trailing comments.
func sameCode(a, b string) bool {
	a, _, _ = strings.Cut(a, " // ")
	b, _, _ = strings.Cut(b, " // ")
	return strings.TrimSpace(a) == strings.TrimSpace(b)
}

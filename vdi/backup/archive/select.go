package archive

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// vdiNames returns the names of a cluster's VDIs, sorted, without those that backups and restores
// make for their own use.
func vdiNames(m *state.Map) (names []string) {
	for _, v := range m.VDIs {
		if m.Working(v.Name) == v && !v.BackupHelper() {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return names
}

// Select returns the VDIs that a run includes: those that match one of the names or patterns. If
// there is none, it returns all that expect a backup. The error names a pattern without a match.
func Select(m *state.Map, patterns []string) (names []string, missing error) {
	f := newFilter(patterns)
	names = slices.DeleteFunc(vdiNames(m), func(name string) bool {
		return !f.matches(name) || len(patterns) == 0 && !m.Working(name).ExpectsBackup()
	})
	if p := f.unused(); p != "" {
		missing = missingf("no VDI matches %s", p)
	}
	return names, missing
}

// filter matches names against patterns. Without a pattern, all names match.
type filter struct {
	patterns []string
	used     []bool
}

func newFilter(patterns []string) filter { return filter{patterns, make([]bool, len(patterns))} }

func (f filter) matches(name string) bool {
	found := len(f.patterns) == 0
	for i, p := range f.patterns {
		if state.Selects(p, name) {
			found, f.used[i] = true, true
		}
	}
	return found
}

// unused returns a pattern that has not matched, or "".
func (f filter) unused() string {
	if i := slices.Index(f.used, false); i >= 0 {
		return cmp.Or(f.patterns[i], `""`)
	}
	return ""
}

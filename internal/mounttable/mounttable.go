// Package mounttable finds the mount that holds a directory, and reads /etc/fstab.
package mounttable

import (
	"io"
	"iter"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// Table lists mounts in the kernel's order.
type Table []*mountinfo.Info

// Read returns the mounts of this process.
func Read() (Table, error) { return mountinfo.GetMounts(nil) }

// Parse reads the mounts of any process from its file mountinfo.
func Parse(r io.Reader) (Table, error) { return mountinfo.GetMountsFromReader(r, nil) }

// Holding returns the innermost mount at or above an absolute path, or the zero value. Of several
// at one place, the last is on top.
func (t Table) Holding(path string) (found mountinfo.Info) {
	for _, m := range t {
		if len(m.Mountpoint) >= len(found.Mountpoint) && strings.HasPrefix(path+"/", strings.TrimSuffix(m.Mountpoint, "/")+"/") {
			found = *m
		}
	}
	return found
}

// Resolve makes a path absolute and follows its symbolic links, as far as it can.
func Resolve(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	return path
}

var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace

// Fstab yields the source and the directory of each entry in the text of /etc/fstab.
func Fstab(text string) iter.Seq2[string, string] {
	return func(yield func(source, dir string) bool) {
		for line := range strings.Lines(text) {
			f := strings.Fields(line)
			if len(f) >= 2 && f[0][0] != '#' && !yield(strings.ReplaceAll(unescape(f[0]), `"`, ""), filepath.Clean(unescape(f[1]))) {
				return
			}
		}
	}
}

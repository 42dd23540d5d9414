package nodedir

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The end-to-end test hosts/private-files starts from the files of release 0.6.
func TestMakePrivateClosesOnlyTheNodesOwnFiles(t *testing.T) {
	dir := t.TempDir()
	// Names that end with a slash are directories.
	want := map[string]fs.FileMode{"./": 0o755, "obj/": 0o700, "obj/00000001/": 0o755, "obj/00000002.unreadable/": 0o755, "aside/": 0o700, "catalog.new": 0o700, "nbd.sock": 0o755, "photos/": 0o755,
		"audit/": 0o755, "audit/2026.pdf": 0o755, "audit/uses.jsonl.1": 0o700, "events/": 0o755, "reserve/": 0o755,
		"ssd/": 0o755, "ssd/000": 0o700, "notes": 0o755}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		path, create := filepath.Join(dir, name), os.MkdirAll
		if !strings.HasSuffix(name, "/") {
			create = func(path string, mode fs.FileMode) error { return os.WriteFile(path, nil, mode) }
		}
		if err := errors.Join(create(path, 0o755), os.Chmod(path, 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{"journal": "ssd", "shards": "photos", "lock": "notes", "ssd/001": "../notes"} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	for _, first := range []bool{true, false} {
		if wasOpen, err := MakePrivate(dir); wasOpen != first || err != nil {
			t.Errorf("first call %v: got %v, %v", first, wasOpen, err)
		}
	}
	for name, mode := range want {
		if st, err := os.Stat(filepath.Join(dir, name)); err != nil || st.Mode().Perm() != mode {
			t.Errorf("%s: got %v, %v; want %v", name, st, err, mode)
		}
	}
}

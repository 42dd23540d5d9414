package nodedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// The end-to-end test hosts/private-files starts from the files of release 0.6.
func TestMakePrivateClosesOnlyTheNodesOwnFiles(t *testing.T) {
	dir := t.TempDir()
	want := map[string]fs.FileMode{".": 0o755, "obj": 0o700, "obj/00000001": 0o755, "aside": 0o700, "catalog.new": 0o700, "nbd.sock": 0o755, "photos": 0o755}
	for name := range want {
		if path := filepath.Join(dir, name); errors.Join(os.MkdirAll(path, 0o755), os.Chmod(path, 0o755)) != nil {
			t.Fatal("cannot create", path)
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

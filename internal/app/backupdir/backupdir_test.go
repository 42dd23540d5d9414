package backupdir

import (
	"io/fs"
	"testing"
	"testing/fstest"
)

func TestExposureOfBackups(t *testing.T) {
	for _, c := range []struct {
		top, folder, file fs.FileMode
		names, data       bool
	}{
		{0o755, 0o700, 0o600, true, false},
		{0o755, 0o700, 0o644, true, false},
		{0o755, 0o755, 0o640, true, false},
		{0o755, 0o755, 0o644, true, true},
		{0o711, 0o755, 0o644, false, true},
		{0o711, 0o700, 0o600, false, false},
	} {
		archive := fstest.MapFS{".": {Mode: fs.ModeDir | c.top}, "vm": {Mode: fs.ModeDir | c.folder}, "vm/1.backup": {Mode: c.file}}
		if names, data := exposure(archive); names || data {
			t.Errorf("%v: another directory is taken for an archive", c)
		}
		archive[archiveMark] = &fstest.MapFile{Mode: 0o644}
		if names, data := exposure(archive); names != c.names || data != c.data {
			t.Errorf("%v: got %v, %v", c, names, data)
		}
	}
}

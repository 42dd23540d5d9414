package mounttable

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

// An overlay of many layers has a very long line, which must not hide the other mounts.
func TestHolding(t *testing.T) {
	mounts, err := mountinfo.GetMountsFromReader(strings.NewReader(`30 1 8:1 / / rw - ext4 /dev/sda1 rw
31 30 8:16 / /srv rw - xfs /dev/sdb rw
32 31 0:40 / /srv rw - tmpfs tmpfs rw
33 32 0:41 / /srv/a\040b rw - btrfs /dev/sdc rw
34 30 0:42 / /merged rw - overlay overlay rw,lowerdir=`+strings.Repeat("/layer:", 10_000)+"/base\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"/": "/dev/sda1", "/srv2": "/dev/sda1", "/srv/a": "tmpfs", "/srv/a b": "/dev/sdc", "/srv/a b/c": "/dev/sdc"} {
		if got := Table(mounts).Holding(path).Source; got != want {
			t.Errorf("%s is on %s, want %s", path, got, want)
		}
	}
}

func FuzzFstab(f *testing.F) {
	f.Add("# a comment\nUUID=\"4\" /srv/disk\\040two/ ext4 nofail 0 2\r\n\nshort")
	f.Fuzz(func(t *testing.T, text string) {
		for source, dir := range Fstab(text) {
			if strings.Contains(source, `"`) || dir != filepath.Clean(dir) {
				t.Errorf("%q at %q", source, dir)
			}
		}
	})
}

package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

func TestMissingMount(t *testing.T) {
	table := []byte(`# <file system> <mount point> <type>
UUID=1 / ext4 defaults 0 1
UUID=2 none swap sw 0 0
UUID=3 /srv ext4 defaults 0 2
UUID=4 /srv/disk\040two/ ext4 nofail 0 2
`)
	mounts, srv := "/,/proc", ",/srv"
	for _, c := range [][3]string{
		{"/srv", mounts, "/srv"},
		{"/srv/node/a", mounts, "/srv"},
		{"/srv/disk two", mounts, "/srv/disk two"},
		{"/srv", mounts + srv, ""},
		{"/srv/node", mounts + srv, ""},
		{"/srv/disk two/node", mounts + srv, "/srv/disk two"},
		{"/srv/disk two/node", mounts + srv + ",/srv/disk two", ""},
		{"/var/lib/sheepdog", mounts, ""},
	} {
		var mounted mounttable.Table
		for at := range strings.SplitSeq(c[1], ",") {
			mounted = append(mounted, mounttable.Table{{Mountpoint: at}}...)
		}
		if got := missingMount(c[0], string(table), mounted); got != c[2] {
			t.Errorf("%s: %q is missing, want %q", c[0], got, c[2])
		}
	}
}

// Two directories on one file system are no more space than one.
func TestFileSystemCountsOnce(t *testing.T) {
	_, n, first, second := twoDisks(t)
	size := func() uint64 { return n.Map().Node(n.Self().Node).Disk }
	one := size()
	if doubt := n.DiskDoubt(second); !strings.Contains(doubt, "on the file system of "+first) {
		t.Errorf("doubt: %q", doubt)
	}
	if _, err := n.AddDisk(t.Context(), second); err != nil {
		t.Fatal(err)
	}
	if two := size(); two > one || two < one-1 {
		t.Errorf("%d bytes with one directory, %d with two", one, two)
	}
	if doubt := n.DiskDoubt(second); doubt != "" {
		t.Errorf("doubt about a disk: %q", doubt)
	}
}

// A node is not made anew where its first disk should be mounted, if another one tells whose it is.
// Nothing is written there.
func TestFirstDirectoryIsNotMounted(t *testing.T) {
	dir := t.TempDir()
	cfg := config(t, dir, 1)
	cfg.Dirs = append(cfg.Dirs, filepath.Join(dir, "second"))
	n := startNode(t, cfg)
	format(t, n, 1)
	eventually(t, 5*time.Second, "it serves", allServe(n))
	stop(t, n)
	away := filepath.Join(dir, "away")
	if err := os.Rename(cfg.Dirs[0], away); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(cfg.Dirs[0], 0o700); err != nil {
		t.Fatal(err)
	}
	refusedAtStart(t, cfg, "mount the drive that belongs to "+cfg.Dirs[0])
	if err := os.Remove(cfg.Dirs[0]); err != nil { // it is empty
		t.Error(err)
	}
	if err := os.Rename(away, cfg.Dirs[0]); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, cfg)
	eventually(t, 10*time.Second, "it serves", allServe(n))
}

package daemon

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

var someMounts = mounttable.Table{
	{Mountpoint: "/", FSType: "ext4", Options: "rw,relatime"},
	{Mountpoint: "/srv", FSType: "xfs"},
	{Mountpoint: "/srv/a b", FSType: "ext4", Options: "rw", VFSOptions: "rw,nobarrier,user=ann"},
	{Mountpoint: "/srv", FSType: "tmpfs"},
}

func TestFindMount(t *testing.T) {
	for dir, want := range map[string]string{"/srv2": "/ ext4 []", "/srv": "/srv tmpfs []", "/srv/a b/c": "/srv/a b ext4 [nobarrier]"} {
		if p := findMount(someMounts, dir); fmt.Sprint(p.MountPoint, " ", p.FileSystem, " ", p.Options) != want {
			t.Errorf("%s: %+v", dir, p)
		}
	}
}

func TestNeedsJournal(t *testing.T) {
	sys := fstest.MapFS{
		"dev/block/8:1":             {Mode: fs.ModeSymlink, Data: []byte("../../devices/block/sda/sda1")},
		"dev/block/8:2":             {Mode: fs.ModeSymlink, Data: []byte("../../devices/block/sda/sda2")},
		"fs/ext4/sda1/journal_task": {Data: []byte("<none>\n")},
		"fs/ext4/sda2/journal_task": {Data: []byte("311\n")},
	}
	for minor := range 3 {
		if got := needsJournal(sys, 8, minor); got != (minor == 1) {
			t.Errorf("device %d: %v", minor, got)
		}
	}
}

var someQEMU = strings.Join([]string{"qemu-system-x86_64",
	"driver=nbd,export=a,,b,reconnect-delay=300",
	`{"driver":"nbd","export":"c","reconnect-delay":300}`,
	"file=nbd+unix:///d?socket=/s,file.reconnect-delay=5",
	"driver=nbd,export=e,reconnect-delay=0",
	"driver=nbd,export=f",
}, "\x00")

func TestParseReconnecting(t *testing.T) {
	if got := parseReconnecting(someQEMU); !slices.Equal(got, []string{"a,b", "c", "d"}) {
		t.Error(got)
	}
}

func FuzzProcfs(f *testing.F) {
	f.Add(someQEMU)
	f.Fuzz(func(t *testing.T, text string) {
		if slices.Contains(parseReconnecting(text), "") {
			t.Errorf("%q", parseReconnecting(text))
		}
	})
}

package daemon

import (
	"fmt"
	"slices"
	"strings"
	"testing"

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

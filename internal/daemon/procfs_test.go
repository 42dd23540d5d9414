package daemon

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const someMounts = `/dev/sda1 / ext4 rw,relatime 0 0
/dev/sdb /srv xfs rw 0 0
/dev/sdc /srv/a\040b ext4 rw,nobarrier,user=ann 0 0
tmpfs /srv tmpfs rw 0 0
`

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
	f.Add(someMounts)
	f.Add(someQEMU)
	f.Fuzz(func(t *testing.T, text string) {
		if p := findMount(text, "/srv/x"); !strings.HasPrefix("/srv/x/", p.MountPoint) || slices.Contains(parseReconnecting(text), "") {
			t.Errorf("%+v, %q", p, parseReconnecting(text))
		}
	})
}

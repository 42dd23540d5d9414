package nodedir

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

func epochDir(t testing.TB) string {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, Epoch), 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestSavedNames(t *testing.T) {
	dir := epochDir(t)
	want := wire.Names{Hosts: map[string][]netip.Addr{"a.test": {netip.MustParseAddr("10.0.0.1")}}}
	if err := SaveNames(dir, want); err != nil {
		t.Fatal(err)
	}
	if got := ReadNames(dir); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for why, content := range map[string][]byte{
		"no checksum":    []byte(`{"format":1,"hosts":{"a.test":["10.0.0.1"]}}`),
		"a later format": metafile.Seal([]byte(`{"format":2,"hosts":{"a.test":["10.0.0.1"]}}`)),
	} {
		if err := os.WriteFile(namesFile(dir), content, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := ReadNames(dir); len(got.Hosts) > 0 {
			t.Errorf("%s: got %v", why, got)
		}
	}
}

func FuzzSavedNames(f *testing.F) {
	f.Add(`"format":1,"hosts":{"a.test":["10.0.0.1","","fe80::1%eth0"]}}`)
	dir := epochDir(f)
	f.Fuzz(func(t *testing.T, members string) {
		if err := os.WriteFile(namesFile(dir), metafile.Seal([]byte("{"+members)), 0o600); err != nil {
			t.Fatal(err)
		}
		wire.Remember(ReadNames(dir))
		for host, addrs := range wire.Remembered().Hosts {
			if !addrs[0].IsValid() {
				t.Errorf("%q has the addresses %v", host, addrs)
			}
		}
	})
}

package server

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

const formatOne = `{"format":1,"locks":[{"owner":{"host":"local","process":7},"name":"vm","disk":12,` +
	`"shared":false,"follows":true,"count":1,"vids":[5,6],"gen":3,"gateway":"g"}]}`

func FuzzLockFile(f *testing.F) {
	known := map[string][]record{
		formatOne:                   {{Owner: owner{"local", 7}, Name: "vm", Disk: 12, Follows: true, Count: 1, Vids: []uint32{5, 6}, Gen: 3, Gateway: "g"}},
		formatOne[:90]:              nil,
		`{"format":2,"locks":[{}]}`: nil,
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		name := filepath.Join(t.TempDir(), "locks")
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := readLockFile(vfs.OS{}, name)
		if want, ok := known[text]; ok && !reflect.DeepEqual(got, want) || err != nil && got != nil {
			t.Errorf("got %+v, %v", got, err)
		}
	})
}

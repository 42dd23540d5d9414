package node

import (
	"bytes"
	"compress/gzip"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func FuzzParseSavedMap(f *testing.F) {
	saved, err := new(mapSaver).encode(state.New(), time.Unix(1e9, 0))
	if err != nil {
		f.Fatal(err)
	}
	plain, err := state.EncodeMap(state.New())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(saved, false)
	f.Add(saved[:len(saved)-1], false)
	f.Add(plain, true)
	f.Fuzz(func(t *testing.T, b []byte, compress bool) {
		if compress { // past the checksum
			var z bytes.Buffer
			w := gzip.NewWriter(&z)
			w.Write(b)
			w.Close()
			b = z.Bytes()
		}
		m, _, err := nodedir.ParseSavedMap(b)
		if err != nil {
			return
		}
		again, err := new(mapSaver).encode(m, time.Unix(1e9, 0))
		if err != nil {
			t.Fatalf("a map that was read cannot be saved: %v", err)
		}
		if m2, at, err := nodedir.ParseSavedMap(again); err != nil || m2.Index != m.Index || len(m2.VDIs) != len(m.VDIs) || at.Unix() != 1e9 {
			t.Fatalf("saved again, it reads differently, at %v: %v", at, err)
		}
	})
}

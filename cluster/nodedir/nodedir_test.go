package nodedir

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore"
)

func FuzzIdentity(f *testing.F) {
	f.Add([]byte(`{"format":1,"uuid":"x","incarnations":[1,2]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		parseIdentity(b, false)
		parseIdentity(b, true)
	})
}

func TestRule21DamagedIncarnations(t *testing.T) {
	for _, bad := range []string{"x\n", "1\n\n", "10000000000000000\n", strings.Repeat("1\n", IncarnationsMax+1)} {
		if list, err := ParseIncarnations([]byte(bad)); !errors.Is(err, objstore.ErrFormat) {
			t.Errorf("%.20q: %v, %v", bad, list, err)
		}
	}
}

func FuzzIncarnations(f *testing.F) {
	f.Add([]byte("1\nffffffffffffffff\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		list, err := ParseIncarnations(b)
		if err != nil {
			return
		}
		if again, err := ParseIncarnations(EncodeIncarnations(list)); err != nil || !slices.Equal(again, list) {
			t.Errorf("%x is read back as %x, %v", list, again, err)
		}
	})
}

package machine

import (
	"slices"
	"testing"
)

func TestOnlyWholeLinesCount(t *testing.T) {
	line := string(format(0xabc, 7, 0, 1536, 1, 5, 2, 0, 1))
	r, ok := parse(line)
	if !ok || r.machine != 0xabc || r.number != 7 || r.Failed || r.Capacity != 1536 || !r.button ||
		!slices.Equal(r.Stamps, []uint32{5, 5, 0}) {
		t.Fatalf("%q gives %+v, %v", line, r, ok)
	}
	for i := 1; i < len(line)-2; i++ {
		for _, torn := range []string{line[:i], line[i:], line[:i] + line} {
			if r, ok := parse(torn); ok {
				t.Errorf("%q gives %+v", torn, r)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(string(format(1, 2, 0, 1536, 0, 5, 2)))
	f.Add(string(format(1, 2, 0, 1536, 0, 5, 0xffffffff)))
	f.Fuzz(func(t *testing.T, line string) {
		if r, _ := parse(line); len(r.Stamps) > BlocksMax {
			t.Errorf("%d stamps", len(r.Stamps))
		}
	})
}

package bucket

import (
	"slices"
	"testing"
)

func FuzzParseSpan(f *testing.F) {
	f.Add(wholeWrite(7).key())
	f.Add("free/7-0-1.tmp")
	f.Fuzz(func(t *testing.T, key string) {
		s, ok := parseSpan(key)
		if again, valid := parseSpan(s.key()); !valid || again != s || ok != (s.key() == key) {
			t.Errorf("%q gives %v, %v", key, s, ok)
		}
	})
}

func TestSpansCoverNoOtherPack(t *testing.T) {
	got := spansOf([]packID{{2, 4}, {1, 3}, {1, 0}, {1, 1}})
	if !slices.Equal(got, []span{{1, 0, 1}, {1, 3, 3}, {2, 4, 4}}) {
		t.Error(got)
	}
}

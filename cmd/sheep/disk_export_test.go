package main

import (
	"slices"
	"testing"
)

// Chunks are read in parallel, so missing ranges arrive in any order, and some of them twice.
func TestMissingRangesAreJoined(t *testing.T) {
	got := joinRanges([]missingRange{{40, 5, "d"}, {10, 10, "b"}, {0, 10, "a"}, {12, 4, "c"}, {21, 1, "e"}, {40, 8, "d"}})
	if want := []missingRange{{0, 20, "a"}, {21, 1, "e"}, {40, 8, "d"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Package tier keeps slow tests out of go test -short, which has to stay quick.
// docs/develop/testing.md describes the tiers.
package tier

import "testing"

// Slow skips the test with -short, except under the race detector: that always runs with -short,
// and must not lose the test.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() && !race {
		t.Skip("too slow for -short")
	}
}

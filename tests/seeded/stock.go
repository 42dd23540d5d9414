//go:build !replay

package seeded

import "testing"

func replay(*testing.T, Run) {}

// Aside calls f. In a replay, the run is the same with and without the call, as long as f does not
// block. Use it for logs.
func Aside(f func()) { f() }

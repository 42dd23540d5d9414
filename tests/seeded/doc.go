// Package seeded is what the random tests share: their seeds, streams of random numbers, the
// command that repeats a failure, and a record of what the runs have covered.
//
//	func TestSomething(t *testing.T) {
//		seeded.Each(t, seeded.Range(0, 10), func(t *testing.T, seed uint64) {
//			world.Run(t, world.Options{Seed: seed}, ...) // one bubble of testing/synctest
//		})
//	}
//
// The test needs a line in [Drivers]. Under go test a seed fixes only the faults. Under
// `go run ./tests/replay` it fixes every step. docs/develop/simulation.md describes both.
package seeded

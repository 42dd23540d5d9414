package replica_test

import (
	"bytes"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Primaries and a secondary answer from their read queues while the blocks are overwritten, and
// while the queues refuse some reads.
func TestQueuedReadsSeeTheLastWrite(t *testing.T) {
	for _, from := range []string{"primary", "secondary"} {
		withOne(t, world.Options{}, func(t *testing.T, r *one) {
			m := r.primary
			if from == "secondary" {
				m = r.others[0]
				r.moveTo(m)
			}
			var submits atomic.Int64
			m.Disturb(func(op, _ string) error {
				if op == "submit" && submits.Add(1)%5 == 0 {
					return errors.New("refused")
				}
				return nil
			})
			m.FS().SetUncached(true)
			const piece = 256 << 10
			var wg sync.WaitGroup
			for i := range int64(4) {
				wg.Go(func() {
					at, got := int64(r.index)<<22+i*piece, make([]byte, 4096)
					for round := range byte(4) {
						want := bytes.Repeat([]byte{byte(i)<<4 + round + 1}, piece)
						if _, err := r.disk.WriteAt(want, at); err != nil {
							t.Error(err)
						}
						for off := int64(piece - 4096); off >= 0; off -= 4096 {
							if _, err := r.disk.ReadAt(got, at+off); err != nil || !bytes.Equal(got, want[:4096]) {
								t.Errorf("%s, round %d: read %#x, want %#x: %v", from, round, got[0], want[0], err)
							}
						}
					}
				})
			}
			wg.Wait()
			if n := m.Node().Engine().Stats.DirectReads.Load(); n == 0 || submits.Load() < 5 {
				t.Errorf("%s: %d direct reads in %d submissions", from, n, submits.Load())
			}
		})
	}
}

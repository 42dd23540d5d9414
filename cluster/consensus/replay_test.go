package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// A dozen guests with snapshot rules, backups and a mirror cause two commands a second.
func TestStartReplaysOnlyTheLastMinutes(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		const perMinute = 120
		x := newTrio(t)
		defer x.close()
		x.formatted()
		for i := range 6 * perMinute {
			must(x.cons[0].Propose(t.Context(), setting(i)))
			time.Sleep(time.Minute / perMinute)
		}
		for i, mem := range x.mem {
			stored := must(inspect(mem))
			if n := len(stored.tail()); n > 5*perMinute {
				t.Errorf("node %d would replay %d entries", i, n)
			}
		}
	})
}

package mirror_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// withLostRound has the site with two servers lose the set's second round in a force.
func withLostRound(t *testing.T, primary, standby world.Options, f func(a, b *site, second []byte)) {
	twoSites(t, primary, standby, func(a, b *site) {
		a.create("db", 2*object)
		a.write("db", 0, noise(1, 256<<10))
		b.pull(mirror.Updated)
		forced := a
		if standby.Nodes == 3 {
			forced = b
		}
		forced.first, forced.other.line.first = "n2", "n2"
		var second []byte
		forced.w.ForceOlderCopy(func() {
			a.write("db", object, noise(2, 4096))
			second = a.contents("db")
			b.pull(mirror.Updated)
		})
		f(a, b, second)
	})
}

func TestM12RoundsWaitForAPerson(t *testing.T) {
	for _, from := range []state.MirrorRole{state.MirrorStandby, state.MirrorPrimary} {
		t.Run(string(from), func(t *testing.T) {
			withLostRound(t, world.Pair(), world.Options{Nodes: 1}, func(a, b *site, second []byte) {
				for range 2 { // a comparison that finds differences decides nothing
					if r := b.try(); r.Err == nil || !strings.Contains(r.Err.Error(), "`sheep mirror verify shop`") || !bytes.Equal(b.contents("db"), second) {
						a.Fatalf("the round after the force: %+v", r)
					}
					a.verify()
				}
				repaired := a
				if from == state.MirrorPrimary {
					repaired = b
				}
				_, err := repaired.repair("db", from)
				a.ok(err)
				a.verify()
				a.write("db", 4096, noise(3, 4096))
				if sent := b.pull(mirror.Updated); sent > 128<<10 {
					a.Errorf("the next round took %d bytes", sent)
				}
				a.equal("db")
			})
		})
	}
}

// A rollback takes the repaired blocks away again, so the next round cannot count on them.
func TestM12RollbackAfterARepair(t *testing.T) {
	withLostRound(t, world.Pair(), world.Options{Nodes: 1}, func(a, b *site, _ []byte) {
		r, err := a.repair("db", state.MirrorStandby)
		a.ok(err)
		_, tag, _ := strings.Cut(r.Kept, ":")
		a.do(state.Command{Rollback: &state.Rollback{Name: "db", Snap: tag}})
		b.pull(mirror.Updated)
		a.equal("db")
	})
}

func TestM12ForcedStandbyStartsAgain(t *testing.T) {
	withLostRound(t, world.Options{Nodes: 2}, world.Pair(), func(a, b *site, _ []byte) {
		r := b.try()
		if r.Outcome != mirror.Updated || !slices.ContainsFunc(r.Warnings, func(w string) bool { return strings.Contains(w, "forced recovery") }) {
			a.Fatalf("the round after the force: %+v", r)
		}
		a.equal("db")
	})
}

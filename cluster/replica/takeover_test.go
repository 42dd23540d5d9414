package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// loseEntriesOf has the group's entries from a machine get lost.
func (r *one) loseEntriesOf(from *world.Machine) {
	r.when(func(m *world.Message) world.Fate {
		if m.Kind == wire.KindAppend && m.From == from.Host && m.Group == uint32(r.id) {
			return world.Lost
		}
		return world.Arrives
	})
}

// One member loses a write with its power. The other was only silent and has it in its tail, but
// dies before it has passed it on.
func TestR17WriteSurvivesOnlyWhenAllMembersHaveIt(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withOne(t, world.Options{Nodes: 5, Copies: 2, MinCopies: 2, Seed: seed}, func(t *testing.T, r *one) {
				if err := r.disk.Flush(); err != nil {
					t.Fatal(err)
				}
				silent := r.others[0]
				r.when(lose(wire.KindCommits))
				r.write(0, 2)
				silent.Pause()
				r.primary.CutPower()
				r.Until(time.Minute, "the set is lost", func() bool { return r.group().Primary.Node == state.NoNode })
				r.loseEntriesOf(silent)
				r.start(r.primary)
				silent.Resume()
				r.Until(time.Minute, "the set resumes", func() bool { return r.group().Resumes > 0 })
				r.Pass(time.Second)
				silent.Kill()
				r.when(nil)
				r.Pass(5 * time.Second)
				r.start(silent)
				r.Whole()
				if err := r.disk.Flush(); err != nil {
					t.Fatal(err)
				}
				if x := r.read(0); x != 2 {
					t.Errorf("a flushed block reads %d", x)
				}
			})
		})
	}
}

// The last other member says where it stands, and dies before it has the new primary's entry.
func TestR10TakeoverGoesOnWhenAMemberEnds(t *testing.T) {
	withOne(t, world.Options{Nodes: 5}, func(t *testing.T, r *one) {
		r.when(lose(wire.KindAppend))
		r.primary.Kill()
		r.Until(time.Minute, "the set shrinks", func() bool { return len(r.group().InSync) == 2 })
		r.Pass(500 * time.Millisecond)
		r.look()
		r.others[0].Kill()
		r.when(nil)
		if x := r.read(0); x != 1 {
			t.Errorf("reads %d", x)
		}
	})
}

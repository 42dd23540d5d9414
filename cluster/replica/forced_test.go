package replica_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// The older copy is a former primary's, whose last numbers went to other writes since.
func TestR17ForcedCopyHasOtherEntriesOfTheSameNumbers(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, Copies: 2, MinCopies: 1}, func(t *testing.T, r *one) {
		r.when(lose(wire.KindAppend))
		for block := range int64(20) {
			r.writing(1+block, 9)
		}
		r.Pass(50 * time.Millisecond)
		r.guest.Kill()
		r.primary.Kill()
		r.when(nil)
		r.come()
		r.write(0, 2)
		r.others[0].CutPower()
		r.Pass(10 * time.Second)
		r.start(r.primary)
		r.Pass(10 * time.Second)
		r.Propose(&state.Command{Force: &state.Force{Groups: []state.GroupTerm{{Group: r.id, Term: r.group().Term}}}})
		r.Pass(5 * time.Second)
		r.start(r.others[0])
		r.Whole()
		if err := r.disk.Flush(); err == nil && r.read(0) != 2 {
			t.Error("a flush succeeded over a lost write")
		}
	})
}

// A replica that is being resynced hears of a commit before it has taken any entry. A force then
// continues with its copy, whose log ends before that commit.
func TestForcedMixtureForgetsTheCommitOfItsResync(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, MinCopies: 1}, func(t *testing.T, r *one) {
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		away, other := r.others[0], r.others[1]
		away.Kill()
		for block := range int64(10) {
			r.write(1+block, 2)
		}
		var asked, told atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			switch {
			case m.Group != uint32(r.id):
			case m.Kind == wire.KindSyncStart && !m.Answer && m.To == away.Host && !asked.Swap(true):
				return world.Fate(100 * time.Millisecond)
			case m.Kind == wire.KindAppend && m.To == other.Host:
				return world.Fate(500 * time.Millisecond)
			case m.Kind == wire.KindCommits && m.Flags == 0 && m.To == away.Host:
				told.Store(true)
			case m.Kind == wire.KindSyncEnd && m.To == away.Host:
				return world.Lost
			}
			return world.Arrives
		})
		away.Start()
		r.Until(time.Minute, "the resync begins", asked.Load)
		r.write(20, 2)
		r.Until(time.Second, "the replica hears of the commit", told.Load)
		r.Pass(10 * time.Millisecond)
		r.guest.Kill()
		r.Kill(world.Power, r.primary, other)
		r.when(nil)
		r.Pass(10 * time.Second)
		r.Propose(&state.Command{Force: &state.Force{Groups: []state.GroupTerm{{Group: r.id, Term: r.group().Term}}}})
		if !slices.Contains(r.group().InSync, away.Node().Self()) {
			t.Fatal("the force has chosen another copy")
		}
		r.come()
		r.write(0, 3)
	})
}

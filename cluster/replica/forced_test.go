package replica_test

import (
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

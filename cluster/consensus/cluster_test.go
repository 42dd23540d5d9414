package consensus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// What whole clusters decide.

// propose has a machine's node propose the i-th setting.
func propose(ctx context.Context, m *world.Machine, i int) (state.Result, error) {
	r, err := m.Node().Propose(ctx, &state.Command{ID: fmt.Sprint("c", i), Set: &state.Set{Key: "rebuild-after", Value: fmt.Sprintf("%ds", 100+i)}})
	if err == nil {
		err = r.Err()
	}
	return r, err
}

func TestScenario27LeaderWhoseDiskHangsIsReplaced(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		hung := w.Leader()
		release := hung.Log().Hang()
		start := w.Now()
		ctx, cancel := context.WithTimeout(w.Ctx, 20*time.Second)
		defer cancel()
		// goes to the leader that hangs, and then to another
		if _, err := propose(ctx, w.Others(hung)[0], 1); err != nil {
			t.Error(err)
		}
		d := w.Now() - start
		t.Logf("decided after %s", d)
		if d > 6*time.Second {
			t.Error("too late")
		}
		release()
		w.Until(10*time.Second, "the hung node has it too", w.Agree)
	})
}

// slowLogs makes every write of every log take 1 to 2.5 s, until the test ends.
func slowLogs(w *world.World) (lift func()) {
	set := func(takes func() time.Duration) {
		for _, m := range w.Machines() {
			m.Log().Slow(takes)
		}
	}
	set(func() time.Duration { return time.Second + rand.N(1500*time.Millisecond) })
	return func() { set(nil) }
}

// When all logs are slow, another leader would do no better.
func TestR36SlowLogsEndNoLease(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		leader, before := w.Leader(), w.Map()
		defer slowLogs(w)()
		ctx, cancel := context.WithTimeout(w.Ctx, 10*time.Minute)
		defer cancel()
		go func() {
			defer cancel()
			for i := range 24 { // so that some write of the leader takes over 2 s
				if _, err := propose(ctx, w.Machine(i%3), i); err != nil {
					t.Errorf("proposal %d: %v", i, err)
					return
				}
			}
		}()
		for began := w.Now(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if slices.ContainsFunc(w.Machines(), func(m *world.Machine) bool { return !m.Node().Leased() }) {
				t.Errorf("a node has no lease after %v", w.Now()-began)
				break
			}
		}
		<-ctx.Done()
		if w.Leader() != leader || !reflect.DeepEqual(w.Map().Nodes, before.Nodes) {
			t.Error("the leader or a node has changed")
		}
	})
}

// An election needs six writes, which take far longer here than raft's usual timeouts.
func TestR36SlowLogsElectALeader(t *testing.T) {
	for _, warned := range []bool{false, true} {
		t.Run(fmt.Sprint("slow writes before: ", warned), func(t *testing.T) {
			world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
				dead := w.Leader()
				others := w.Others(dead)
				defer slowLogs(w)()
				ctx, cancel := context.WithTimeout(w.Ctx, 20*time.Minute) // votes may be split many times
				defer cancel()
				for i := 0; warned && i < 2; i++ {
					if _, err := propose(ctx, dead, i); err != nil {
						t.Fatal(err)
					}
				}
				w.Kill(world.Vanish, dead)
				began := w.Now()
				if _, err := propose(ctx, others[0], 2); err != nil {
					t.Error(err)
				}
				t.Logf("decided after %v", w.Now()-began)
			})
		})
	}
}

func TestProposalsThroughEveryNode(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		for i := range 30 {
			m := w.Machine(i % 3)
			r, err := propose(w.Ctx, m, i)
			if err != nil {
				t.Fatalf("proposal %d: %v", i, err)
			}
			if m.Node().Map().Index < r.Index {
				t.Fatal("the proposer does not see its own command")
			}
		}
		w.Kill(world.Vanish, w.Machines()[1:]...)
		short, cancel := context.WithTimeout(w.Ctx, 2*time.Second)
		defer cancel()
		if _, err := propose(short, w.Machine(0), 99); err == nil {
			t.Error("a minority decided")
		}
	})
}

// TestNothingOfTheOldLevelFollowsTheRaise: whatever follows the command that raises the level is
// written at that level, also what was proposed before anybody had applied it.
func TestNothingOfTheOldLevelFollowsTheRaise(t *testing.T) {
	world.Run(t, world.Options{Level: state.OldestLevel}, func(t *testing.T, w *world.World) {
		leader := w.Leader()
		raise := &state.Raise{Level: state.NewestLevel}
		for _, n := range w.Map().Nodes {
			raise.Members = append(raise.Members, state.Member{Node: n.ID, Inc: n.Inc})
		}
		var wg sync.WaitGroup
		for i := range 60 {
			wg.Go(func() {
				if i != 20 {
					if _, err := propose(w.Ctx, leader, i); err != nil {
						t.Errorf("proposal %d: %v", i, err)
					}
				} else if r, err := leader.Node().Propose(w.Ctx, &state.Command{Raise: raise}); err != nil || r.Code != state.OK {
					t.Errorf("raise: %v %s", err, r.Error)
				}
			})
		}
		wg.Wait()
		var levels []byte
		logs := leader.Log().Store
		last, err := logs.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		for i := uint64(1); i <= last; i++ {
			var l raft.Log
			if err := logs.GetLog(i, &l); err == nil && l.Type == raft.LogCommand {
				levels = append(levels, l.Data[consensus.EntryHead])
			}
		}
		if !slices.IsSorted(levels) || !slices.Contains(levels, state.OldestLevel) || levels[len(levels)-1] != state.NewestLevel {
			t.Errorf("levels of the commands in raft's log: %v", levels)
		}
	})
}

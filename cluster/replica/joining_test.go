package replica_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A resync fails in the moment when its replica is proposed for the set, and before that is decided
// the set changes for another reason. The replica is brought up to date again, and no flush waits
// for the one that failed.
func TestR9FailedJoinerOfAnOlderTermIsForgotten(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, MinCopies: 1}, func(t *testing.T, r *one) {
		left, joins := r.others[0], r.others[1]
		joins.Kill()
		r.write(0, 2)
		hit := make(chan struct{})
		var once atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			if m.From != r.primary.Host || !r.adds(proposed(m)) || once.Swap(true) {
				return world.Arrives
			}
			r.primary.Node().Engine().FailResyncs(r.id)
			close(hit)
			return world.Fate(time.Second)
		})
		joins.Start()
		if !answered(hit, time.Minute) {
			t.Fatal("it is not proposed")
		}
		r.Kill(world.Kill, joins, left)
		r.write(0, 3)
		time.Sleep(time.Second)
		flushed := make(chan struct{})
		go func() {
			if err := r.disk.Flush(); err != nil {
				t.Error(err)
			}
			close(flushed)
		}()
		if !answered(flushed, 20*time.Second) {
			r.Dump()
			t.Error("a flush waits for a replica that is gone")
		}
		r.start(joins, left)
		r.Whole()
	})
}

// Who looks at an object of a group waits until what is numbered of it is committed, and no longer
// than this node is the group's primary: it may never hear of that commit then.
func TestWaitForACommitEndsWithTheRole(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		r.when(lose(wire.KindAppend)) // to whoever is suspected for that, and cannot leave
		r.writing(0, 2)
		time.Sleep(100 * time.Millisecond)
		looked := make(chan struct{})
		go func() {
			r.primary.Node().Engine().Check(r.Ctx, []uint32{uint32(r.id)}, func(replica.CheckProgress) {})
			close(looked)
		}()
		if answered(looked, time.Second) {
			t.Fatal("it did not wait")
		}
		g := r.group()
		r.Propose(&state.Command{Sync: &state.SyncChange{By: g.Primary, Changes: []state.SetChange{{Group: g.ID, Term: g.Term, To: r.others[0].Node().Self().Node}}}})
		if !answered(looked, time.Second) {
			t.Error("another is the primary, and it waits on")
		}
	})
}

// A new replica is drained while its joining is on the way to raft. It is no target any more, and
// becomes a member all the same. It must still have its copy then.
func TestR21JoinerKeepsItsCopyWhileItsJoiningIsUndecided(t *testing.T) {
	withOne(t, world.Options{Nodes: 5}, func(t *testing.T, r *one) {
		hit := make(chan state.Member, 1)
		var once atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			cmd := proposed(m)
			if m.From != r.primary.Host || cmd == nil || cmd.Sync == nil {
				return world.Arrives
			}
			for _, c := range cmd.Sync.Changes {
				if c.Group == r.id && len(c.Add) > 0 && !once.Swap(true) {
					hit <- c.Add[0]
				}
			}
			return world.Fate(time.Second)
		})
		drained := r.others[0].Node().Self().Node
		r.Propose(&state.Command{NodeOut: &state.NodeOut{Node: drained, Drain: true}})
		var joiner state.Member
		select {
		case joiner = <-hit:
		case <-time.After(time.Minute):
			t.Fatal("nobody is proposed")
		}
		r.Propose(&state.Command{NodeOut: &state.NodeOut{Node: joiner.Node, Drain: true}})
		r.Until(5*time.Second, "it is a member", func() bool { return slices.Contains(r.group().InSync, joiner) })
		at := slices.IndexFunc(r.Machines(), func(m *world.Machine) bool { return m.Node().Self() == joiner })
		objects := func() int {
			c, _ := r.Machines()[at].Node().Engine().Copy(r.id, true)
			return len(c.Versions)
		}
		if objects() != 1 {
			t.Error("a member of the set has given its copy up")
		}
		r.when(nil)
		r.Whole()
		r.Until(time.Minute, "its copy goes in the end", func() bool { return objects() == 0 })
	})
}

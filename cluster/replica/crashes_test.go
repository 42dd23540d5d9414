package replica_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Takeovers whose primaries crash one after the other. No drive loses flushed data in these tests.

// A power cut leaves three members with logs of three lengths, while the guest's host keeps
// running. The longest begins to make the middle one equal, and dies. The shortest is the only
// whole copy then, so it takes the middle one's objects back, and dies too. The middle one must not
// report its old log as recovered, or the client would send nothing again.
func TestR19RevertedMemberRewindsItsLog(t *testing.T) {
	for _, level := range []int{state.NewestLevel, 6} { // at level 6, primaries do not show their terms
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			withOne(t, world.Options{Nodes: 5, LoseUnsynced: true, Level: level}, revertMember)
		})
	}
}

func revertMember(t *testing.T, r *one) {
	if err := r.disk.Flush(); err != nil {
		t.Fatal(err)
	}
	place := func(m *world.Machine) int { return slices.Index(r.group().InSync, m.Node().Self()) }
	slices.SortFunc(r.others, func(a, b *world.Machine) int { return place(a) - place(b) })
	long, middle, short := r.primary, r.others[0], r.others[1]
	r.write(1, 7)
	r.write(0, 2)
	middle.Node().Stores()[0].SyncWait() // the kernel writes its pages back
	r.write(2, 7)
	long.Node().Stores()[0].SyncWait()
	r.Kill(world.Power, long, middle, short)

	var from atomic.Pointer[string]
	r.when(func(m *world.Message) world.Fate {
		if m.Kind == wire.KindSyncEnd && !m.Answer && m.Group == uint32(r.id) && m.To == middle.Host {
			from.Store(new(m.From))
			return world.Lost
		}
		return world.Arrives
	})
	r.start(long, middle, short)
	for _, m := range []*world.Machine{long, short} {
		r.Until(time.Minute, m.Host+" has copied its objects", func() bool { return from.Load() != nil && *from.Load() == m.Host })
		m.Kill()
	}
	r.when(nil)
	r.Until(time.Minute, "the resume ends", func() bool { return r.group().RecoveredAt == r.group().Resumes })
	r.start(long, short)
	r.Whole()
	if err := r.disk.Flush(); err != nil {
		t.Fatal(err)
	}
	if got := r.read(0); got != 2 {
		t.Errorf("the write of 2 was answered, and so was the flush, but the block reads %d", got)
	}
}

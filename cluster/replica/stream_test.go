package replica_test

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A member that cannot leave the set refuses entries because its drive has failed. On a slow link
// the refusals arrive one by one, and must not each cause all entries to be sent again.
func TestR10EntriesAreNotSentAgainToAFailedDrive(t *testing.T) {
	for _, takeover := range []bool{false, true} {
		t.Run(fmt.Sprint("in a takeover: ", takeover), func(t *testing.T) {
			o := world.Options{Nodes: 3, Groups: 8, MinCopies: 3, Disks: 2}
			if takeover {
				o.MinCopies = 2
			}
			withOne(t, o, func(t *testing.T, r *one) { writeToFailedDrive(t, r, takeover) })
		})
	}
}

func writeToFailedDrive(t *testing.T, r *one, takeover bool) {
	const writes, size = 32, 16 << 10
	member, primary := r.others[0], r.primary
	keepOneDrive(r.World, member)
	trouble := world.NewTrouble(world.Outage, member.Dirs()[1])
	var sent atomic.Int64
	r.when(func(m *world.Message) world.Fate {
		switch {
		case m.To != member.Host || m.Kind != wire.KindAppend || m.Answer || len(m.Data) == 0:
		case takeover && m.From == primary.Host:
			return world.Lost
		case sent.Add(int64(len(m.Data))) == int64(len(m.Data)):
			member.Disturb(trouble.Call)
			member.Node().Stores()[0].SetMeta("probe", []byte("fails"))
			r.Net.Slow(member.Host, 200<<10)
		}
		return world.Arrives
	})
	data, results := bytes.Repeat([]byte("tail"), size/4), make(chan error, writes)
	for i := range int64(writes) {
		go func() {
			_, err := r.disk.WriteAt(data, r.off(i*size/objstore.BlockSize))
			results <- err
		}()
	}
	if r.Pass(100 * time.Millisecond); takeover {
		primary.Kill()
	}
	r.Pass(20 * time.Second)
	most := int64(3 * writes * size)
	if !takeover { // a change of the map ends the suspicion until the member reports its drive again
		most *= 3
	}
	if n := sent.Load(); n < 2*size || n > most {
		t.Errorf("the member was sent %d bytes for writes of %d", n, writes*size)
	}

	trouble.End()
	r.Until(10*time.Minute, "the writes are answered", func() bool { return len(results) == writes })
	for range writes {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	r.Net.HealAll()
	if takeover {
		primary.Start()
	}
	r.disk.Holds(bytes.Repeat(data, writes), r.off(0), "after the drive's return")
	r.Whole()
}

// A change of the map ends the suspicion of such a member, so nothing asks it to sync any more. Its
// entries must be sent again at once, or writes would wait for a timeout.
func TestR10RefusedEntriesAreSentAgainWhenTheMapChanges(t *testing.T) {
	withOne(t, world.Options{Nodes: 3, Groups: 8, MinCopies: 3}, func(t *testing.T, r *one) {
		r.when(func(m *world.Message) world.Fate {
			if m.To == r.others[0].Host && !m.Answer && (m.Kind == wire.KindAppend || m.Kind == wire.KindSync) {
				return m.Refuse(wire.StatusNoSpace)
			}
			return world.Arrives
		})
		written := r.writing(1, 2)
		if answered(written, 3*time.Second) {
			t.Fatal("the write did not wait for the member")
		}
		r.Propose(&state.Command{Set: &state.Set{Key: "min-copies", Value: "2"}})
		if !answered(written, 500*time.Millisecond) {
			t.Error("the write still waits")
		}
		r.when(nil)
		r.Whole()
	})
}

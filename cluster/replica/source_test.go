package replica_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// giveFile gives the object a file on the primary, and makes it durable everywhere.
func (r *one) giveFile() {
	r.T.Helper()
	if err := r.disk.Flush(); err != nil {
		r.T.Fatal(err)
	}
	if err := r.primary.Node().Stores()[0].Checkpoint(); err != nil {
		r.T.Fatal(err)
	}
}

// restartDamaged starts the group's machines. The primary finds the object's tables rotten.
func (r *one) restartDamaged() {
	r.T.Helper()
	file := objects(r.primary)[0]
	flip(r.World, r.primary, file, 1*objstore.BlockSize+200)
	flip(r.World, r.primary, file, 4*objstore.BlockSize+200)
	r.start(r.Machines()...)
}

func TestR19DamagedObjectComesFromTheLongestLog(t *testing.T) {
	for behind := range 2 {
		t.Run(fmt.Sprint(behind), func(t *testing.T) {
			withOne(t, world.Options{Nodes: 3}, func(t *testing.T, r *one) {
				r.giveFile()
				r.Net.Cut(r.primary.Host, r.others[behind].Host)
				r.writing(0, 2)
				time.Sleep(50 * time.Millisecond)
				r.guest.Kill() // it would send it again
				r.Kill(world.Kill)
				r.Net.HealAll()
				r.restartDamaged()
				r.come()
				if x := r.read(0); x != 2 {
					t.Errorf("reads %d", x)
				}
				r.Whole()
			})
		})
	}
}

// loseWritesToRot leaves some acknowledged writes only with the primary, and only in an object that
// it cannot read. restart starts the machines. All the writes must be there afterwards.
func loseWritesToRot(t *testing.T, restart func(*one)) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withOne(t, world.Options{Nodes: 3, Seed: seed}, func(t *testing.T, r *one) {
				r.giveFile()
				for block := range int64(20) {
					r.write(block, 2)
				}
				if err := r.primary.Node().Stores()[0].SyncWait(); err != nil {
					t.Fatal(err)
				}
				r.Kill(world.Power)
				restart(r)
				for block := range int64(20) {
					if x := r.read(block); x != 2 {
						t.Fatalf("block %d reads %d", block, x)
					}
				}
				r.Whole()
			})
		})
	}
}

func TestR17WritesInADamagedObjectAreSentAgain(t *testing.T) {
	loseWritesToRot(t, (*one).restartDamaged)
}

// The primary dies when a member has its log's number and the older object.
func TestR17LossOutlivesThePrimaryThatFoundIt(t *testing.T) {
	loseWritesToRot(t, func(r *one) {
		var equal atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindSyncEnd && m.Answer && m.Group == uint32(r.id) {
				equal.Store(true)
				return world.Lost
			}
			return world.Arrives
		})
		r.restartDamaged()
		r.Until(time.Minute, "a member is made equal", equal.Load)
		r.primary.Kill()
		r.when(nil)
		r.read(0)
		r.start(r.primary)
	})
}

// loseFileUnnoticed has a secondary lose the object's file. Its primary hears nothing of that, and
// tells it of no further commit, so its last entry stays in its tail.
func (r *one) loseFileUnnoticed(m *world.Machine) {
	r.T.Helper()
	r.giveFile()
	r.checkpoint(m)
	r.when(func(m *world.Message) world.Fate {
		if m.Kind == wire.KindCommits || m.Kind == wire.KindRotten {
			return world.Lost
		}
		return world.Arrives
	})
	m.FS().Remove(r.file(m))
	scrubbing(r.World, "1T")
	r.Until(time.Minute, "the scrub misses the file", m.Node().Stores()[0].Group(objstore.GroupID(r.id)).Damaged)
}

// The member with the longest log was only silent, while the others lost their power. It has to
// fetch an object that an entry of its tail has changed, and that entry cannot commit before.
func TestR19DamagedObjectWithAnUncommittedEntryIsFetched(t *testing.T) {
	for _, c := range []struct{ copies, survived int }{{2, 0}, {3, 0}, {3, 1}, {3, 2}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			withOne(t, world.Options{Nodes: 7, Copies: c.copies, Groups: 16, LoseUnsynced: true}, func(t *testing.T, r *one) {
				scrubbing(r.World, "1")
				silent, rest := r.others[0], append([]*world.Machine{r.primary}, r.others[1:]...)
				r.loseFileUnnoticed(silent)
				for i := range 2 {
					if r.write(1+int64(i), 2); i < c.survived {
						r.primary.Node().Stores()[0].SyncWait()
					}
				}
				silent.Pause()
				r.Kill(world.Power, rest...)
				r.Pass(10 * time.Second)
				r.when(nil)
				r.start(rest...)
				silent.Resume()
				for block, want := range []byte{1, 2, 2} {
					if got := r.read(int64(block)); got != want {
						t.Errorf("block %d reads %d", block, got)
					}
				}
				r.Whole()
			})
		})
	}
}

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

package mirror_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// Background work reads what has changed, however large the VDI is (store rule 38).
func TestBackgroundWorkCostsWhatHasChanged(t *testing.T) { compareCosts(t, 100, 8) }

func TestBackgroundWorkOnThirtyThousandObjects(t *testing.T) {
	tier.Long(t)
	compareCosts(t, 3000, 100)
}

func compareCosts(t *testing.T, objects, changes int64) {
	o := world.Options{Copies: 2, MinCopies: 1, Setup: func(_ *world.Machine, o *daemon.Options) {
		o.Node.Store.ScrubPeriod, o.Node.Store.TableCacheBytes = 10000*time.Hour, 16<<20
	}}
	var reads [2]map[string]int64
	t.Run("objects", func(t *testing.T) {
		for i, n := range []int64{objects, 10 * objects} {
			t.Run(fmt.Sprint(n), func(t *testing.T) {
				twoSites(t, o, world.Options{Nodes: 1, Setup: o.Setup}, func(a, b *site) { reads[i] = readsOfJobs(a, b, n, changes) })
			})
		}
	})
	for job, few := range reads[0] {
		many := reads[1][job]
		if t.Logf("%s: %d and %d reads", job, few, many); few == 0 || 2*many > 3*few {
			t.Errorf("%s takes %d reads among %d objects, and %d among ten times as many", job, few, objects, many)
		}
	}
}

func readsOfJobs(a, b *site, objects, changes int64) map[string]int64 {
	var seed byte
	scatter := func(n int64) {
		seed++
		d, data := a.open("db", false), noise(seed, 4096)
		for i := range n {
			_, err := d.WriteAt(data, i*(objects/n)*object)
			a.ok(err)
		}
		a.ok(d.Close())
	}
	reads := map[string]int64{}
	a.create("db", uint64(objects*object))
	scatter(objects)
	b.pull(mirror.Updated)
	scatter(changes)
	reads["a mirror round"] = a.coldReads(func() { b.pull(mirror.Updated) })

	base := a.w.Snapshot("db", "monday")
	scatter(changes)
	snap := a.w.Snapshot("db", "tuesday")
	reads["a backup"] = a.coldReads(func() {
		src, err := backup.OpenSince(a.w.Ctx, a.user.Client, a.m().VDI(snap), a.m().VDI(base))
		a.ok(err)
		var stream bytes.Buffer
		out, err := backup.NewWriter(&stream, src.Head)
		a.ok(err)
		a.ok(src.Save(a.w.Ctx, out, func(uint64, uint64) {}))
		if a.ok(src.Close(a.w.Ctx)); int64(stream.Len()) < changes*4096 {
			a.Errorf("the backup of %d blocks has %d bytes", changes, stream.Len())
		}
	})
	reads["a deletion"] = a.coldReads(func() { a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snap: "tuesday"}}) })
	reads["a resync"] = a.coldReads(func() {
		a.ok(a.w.Machine(1).Stop())
		scatter(changes)
		a.w.Machine(1).Start()
	})
	return reads
}

// coldReads restarts all nodes of both sites. It then counts their reads of objects' files for a
// job, and for the work that the job leaves.
func (s *site) coldReads(job func()) int64 {
	var reads atomic.Int64
	worlds := []*world.World{s.w, s.other.w}
	settle := func() {
		for _, w := range worlds {
			w.Until(10*time.Minute, "background work", func() bool { return w.WholeNow() && w.Map().Freeing() == 0 })
		}
	}
	for _, w := range worlds {
		for _, m := range w.Machines() {
			s.ok(m.Stop())
			m.Disturb(func(op, name string) error {
				if op == "read" && strings.Contains(name, "/obj/") {
					reads.Add(1)
				}
				return nil
			})
			m.Start()
			w.Pass(5 * time.Second)
			settle()
		}
	}
	reads.Store(0)
	job()
	s.w.Pass(5 * time.Second)
	settle()
	return reads.Load()
}

package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A request that has waited for 10 s is among its primary's waits, with what it waits for, and
// before that it is not.
func TestWaitsSayWhatFor(t *testing.T) {
	for _, x := range []struct {
		why     wire.Reason
		missing int          // nodes that are named
		hinder  func(r *one) // what makes writes wait
		help    func(r *one)
	}{
		{wire.ForCopies, 2, func(r *one) { r.Kill(world.Kill, r.others...) }, func(r *one) { r.start(r.others...) }},
		{wire.ForReplicas, 1, func(r *one) {
			r.others[1].Kill()
			r.Net.Cut(r.primary.Host, r.others[0].Host)
		}, func(r *one) {
			r.Net.HealAll()
			r.others[1].Start()
		}},
		{wire.ForSnapshot, 0, func(r *one) {
			r.when(lose(wire.KindClosed))
			r.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: "d", Tag: "t"}})
		}, func(r *one) { r.when(nil) }},
	} {
		t.Run(string(x.why), func(t *testing.T) {
			withOne(t, world.Options{Nodes: 5, Wire: world.Direct, Setup: world.Witnesses("n0", "n1")}, func(t *testing.T, r *one) {
				x.hinder(r)
				time.Sleep(500 * time.Millisecond)
				e := r.primary.Node().Engine()
				done := r.writing(0, 2)
				time.Sleep(9 * time.Second)
				if !e.SayWaits(time.Time{}).IsZero() {
					t.Error("the log speaks of a wait of 9 s")
				}
				if w := e.Waits(); len(w) != 0 {
					t.Errorf("after 9 s: %+v", w[0])
				}
				time.Sleep(2 * time.Second)
				w := e.Waits()
				if len(w) != 1 || w[0].For != x.why || w[0].Writes != 1 || w[0].Vid == 0 || len(w[0].Nodes) != x.missing || !slices.Equal(w[0].Groups, []uint32{uint32(r.id)}) ||
					w[0].Longest.Round(time.Second) != 11*time.Second {
					t.Errorf("%+v", w)
				}
				if e.SayWaits(time.Time{}).IsZero() {
					t.Error("the log says nothing of a wait of 11 s")
				}
				all := func(*wire.Request) bool { return true }
				key := objstore.MakeKey(objstore.Vid(r.Map().VDIs[0].Root), r.index)
				if list := e.Find(all); len(list) != 1 || !strings.Contains(list[0], fmt.Sprintf("write of object %v at 0+4096 waits for %s ", key, x.why)) ||
					!strings.Contains(list[0], fmt.Sprintf("in group %d: serving, term ", r.id)) {
					t.Errorf("%q", list)
				}
				if list := e.Find(func(*wire.Request) bool { return false }); len(list) != 0 {
					t.Errorf("found what was not looked for: %q", list)
				}
				x.help(r)
				if !answered(done, 20*time.Second) {
					r.Dump()
					t.Error("the write is not answered")
				}
				if w := e.Waits(); len(w) != 0 {
					t.Errorf("when all is well: %+v", w[0])
				}
			})
		})
	}
}

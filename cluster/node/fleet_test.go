package node_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// fleetNodes is how large TestFleet makes its cluster: 300 takes some five minutes and 4 GiB.
var fleetNodes = flag.Int("fleet", 20, "nodes of TestFleet's cluster")

// TestFleet: whole daemons, hundreds of them if asked, in one process and in virtual time, in
// twenty zones: all join, the cluster is formatted, more join, a tenth is killed at once and given
// up, and it heals. It states how long agreement took and how large what is agreed is.
func TestFleet(t *testing.T) {
	tier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		all := *fleetNodes
		maps := memlog.NewSharedMaps()
		w := world.New(t, world.Options{})
		defer w.End()
		start := func(n int) {
			for range n {
				i := len(w.Machines())
				m := w.Add()
				m.Setup = func(o *daemon.Options) {
					o.Node.Zone, o.Node.VNodes = fmt.Sprintf("rack%d", i%20), 48+i%5*8
					o.Node.Join = []string{"n0"}
					o.Node.Store.JournalBytesMax, o.Node.Store.ReserveBytes, o.Node.Store.TableCacheBytes = 1<<20, 64<<10, 64<<10
				}
				// the first make every map themselves, so that agreement means something
				if i >= 4 {
					m.Log().SharedMaps = maps
				}
				m.Start()
			}
		}
		start(all - all/10)
		if err := w.Machine(0).Admin().Format(w.Ctx, manage.FormatRequest{Copies: 3, PGs: 2048}); err != nil {
			t.Fatal(err)
		}
		settled(w, "formatted", 60*time.Second, func() bool { return fewest(w) == 3 })
		joined := time.Now()
		start(all / 10) // a storm
		w.Until(60*time.Second, "they are nodes", func() bool { return len(w.Map().Nodes) == all })
		settled(w, fmt.Sprintf("%d joined at once", all/10), 120*time.Second, w.WholeNow)
		t.Logf("the joins moved what had to move in %s", time.Since(joined))
		m := w.Map()
		b, _ := state.EncodeMap(m)
		t.Logf("%d nodes, %d groups: the agreed map is %d bytes (that is raft's snapshot)", len(m.Nodes), len(m.Groups), len(b))

		gone := slices.Clone(w.Machines())
		rand.New(rand.NewPCG(1, 2)).Shuffle(len(gone), func(i, j int) { gone[i], gone[j] = gone[j], gone[i] })
		gone = gone[:max(1, all/10)]
		var dead []state.Member
		for _, x := range gone {
			dead = append(dead, x.Node().Self())
		}
		killed := time.Now()
		w.Kill(world.Vanish, gone...)
		w.Until(30*time.Second, "the dead are out of service", func() bool { return !slices.ContainsFunc(dead, w.Map().InService) })
		t.Logf("%d killed in one instant are out of service after %s", len(gone), time.Since(killed))
		lost := 0
		for _, g := range w.Map().Groups {
			if g.Primary.Node == state.NoNode {
				lost++
			}
		}
		set(w, "rebuild-after", "10s")
		given := time.Now()
		d := w.Until(10*time.Minute, "whole again", func() bool { return torn(w.Map()) <= lost })
		t.Logf("given up after 10 s and whole again %s later, but for %d groups all of whose members died; %s after the killing", d, lost, time.Since(given))
		w.Until(30*time.Second, "all agree", w.Agree)
		entries, bytes := logged(w, m.Index)
		t.Logf("healing took %d entries of raft's log, %d bytes", entries, bytes)
		for _, x := range gone {
			x.Start()
		}
		back(w, 2*time.Minute)
		w.Until(30*time.Second, "all agree", w.Agree)
		var ms runtime.MemStats
		runtime.ReadMemStats(&ms)
		t.Logf("%s of virtual time; %d goroutines, %d MiB in use", w.Now(), runtime.NumGoroutine(), ms.HeapInuse>>20)
	})
}

// settled waits until every node serves under the newest map, and ok.
func settled(w *world.World, what string, within time.Duration, ok func() bool) {
	w.T.Helper()
	d := w.Until(within, what, func() bool { return w.AllServe() && ok() })
	took := w.Until(within, what+": all agree", w.Agree)
	entries, bytes := logged(w, 0)
	w.T.Logf("%s: all %d serve after %s, and agree %s later; raft's log: %d entries, %d bytes", what, len(w.Machines()), d, took, entries, bytes)
}

// torn counts the groups that do not have three copies where they shall be.
func torn(m *state.Map) (n int) {
	for _, g := range m.Groups {
		if g.Primary.Node == state.NoNode || len(g.InSync) != 3 || slices.ContainsFunc(g.InSync, func(b state.Member) bool { return !slices.Contains(g.Target, b.Node) }) {
			n++
		}
	}
	return n
}

// logged counts the commands in raft's log after index, as the leader still has it.
func logged(w *world.World, after uint64) (entries, bytes int) {
	m := w.Leader()
	if m == nil {
		return 0, 0
	}
	logs := m.Log().Store
	first, _ := logs.FirstIndex()
	last, _ := logs.LastIndex()
	for i := max(first, after+1); i <= last; i++ {
		var l raft.Log
		if logs.GetLog(i, &l) == nil && l.Type == raft.LogCommand {
			entries++
			bytes += len(l.Data)
		}
	}
	return entries, bytes
}

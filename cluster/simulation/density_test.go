package simulation

import (
	"flag"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

var (
	densityDisks = flag.Int("density.disks", 100, "attached disks of TestManyDisks and TestCostByDisks; they also run a tenth of them")
	densityNodes = flag.Int("density.nodes", 5, "nodes of these tests")
)

// TestManyDisks takes attached disks through a rolling restart and a round of snapshots.
func TestManyDisks(t *testing.T) {
	tier.Long(t)
	few := manyDisks(t, *densityDisks/10)
	if many := manyDisks(t, *densityDisks); many.exceeds(12, few) {
		t.Error("ten times the disks cost more than twelve times the work")
	}
}

func manyDisks(t *testing.T, count int) (done work) {
	var meter workMeter
	world.Run(t, world.Options{Nodes: *densityNodes, Groups: 256, Wire: meter.wire}, func(t *testing.T, w *world.World) {
		f := newFleet(t, w, count)
		done = meter.of(w, func() {
			f.boot()
			for _, m := range w.Machines() {
				t.Logf("restart of %s: %v", m.Host, meter.of(w, func() { f.restart(m) }))
				time.Sleep(time.Second)
			}
			f.write()
			for batch := range slices.Chunk(f.names, 32) {
				w.Snapshot(batch[0], "round", batch[1:]...)
			}
			f.write()
		})
		time.Sleep(12 * time.Second) // a session that nobody keeps alive lasts for 10 s
		t.Logf("%d disks in %v: %v", count, w.Now().Round(time.Second), done)
		f.checkSessions()
		for i, p := range f.programs {
			if m := p.Map(); len(m.VDIs) != 2 {
				t.Fatalf("the client of %s has %d entries", f.names[i], len(m.VDIs))
			}
		}
	})
	return done
}

// occasions are what happens to a cluster with many disks, in this order.
var occasions = []struct {
	name string
	do   func(*fleet)
}{
	{"a boot of all guests", (*fleet).boot},
	{"ten idle seconds", func(*fleet) { time.Sleep(10 * time.Second) }},
	{"a new leader", func(f *fleet) { f.restart(f.w.Leader()); f.write() }},
	{"a group snapshot of all disks", func(f *fleet) { f.w.Snapshot(f.names[0], "all", f.names[1:]...); f.write() }},
	{"the status", readStatus},
	{"the metrics", readMetrics},
	{"minutely snapshots of all disks", takeMinutely},
}

// TestCostByDisks compares each occasion with that of a tenth of the disks.
func TestCostByDisks(t *testing.T) {
	tier.Long(t)
	few, many := costByDisks(t, *densityDisks/10), costByDisks(t, *densityDisks)
	for i, o := range occasions {
		t.Logf("%s:\n%v\n%v", o.name, few[i], many[i])
		// The cluster's own commands, such as the write counts, may fall into any occasion.
		if few[i].commands++; many[i].exceeds(12, few[i]) {
			t.Errorf("%s: ten times the disks cost more than twelve times the work", o.name)
		}
	}
}

func costByDisks(t *testing.T, count int) (costs []work) {
	var meter workMeter
	world.Run(t, world.Options{Nodes: *densityNodes, Groups: 256, Wire: meter.wire}, func(t *testing.T, w *world.World) {
		f := newFleet(t, w, count)
		for _, o := range occasions {
			costs = append(costs, meter.of(w, func() { o.do(f) }))
		}
		f.checkSessions()
	})
	return costs
}

func readStatus(f *fleet) {
	for range 10 { // one might coincide with periodic work
		if _, err := f.w.Leader().Admin().Status(f.w.Ctx); err != nil {
			f.t.Fatal(err)
		}
	}
}

func readMetrics(f *fleet) {
	for _, m := range f.w.Machines() {
		conn, err := f.w.Network("monitor").Dial(m.Host+world.Port, time.Second)
		if err != nil {
			f.t.Fatal(err)
		}
		io.WriteString(conn, "GET /metrics HTTP/1.0\r\nHost: "+m.Host+"\r\n\r\n")
		text, _ := io.ReadAll(conn)
		if conn.Close(); !strings.Contains(string(text), "\nsheepdog_") {
			f.t.Fatalf("the metrics of %s: %.200s", m.Host, text)
		}
	}
}

// takeMinutely lasts equally long at both sizes, so that both include the same periodic work. The
// leader takes 32 snapshots a second.
func takeMinutely(f *fleet) {
	end := time.Now().Add(time.Duration(*densityDisks/32+3) * time.Second)
	defer func() { time.Sleep(time.Until(end)) }()
	for _, name := range f.names {
		f.w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{state.SnapshotsSetting: "10 minutely"}}})
	}
	f.w.Until(3*time.Minute, "all disks have a minutely snapshot", func() bool {
		m := f.w.Map()
		return !slices.ContainsFunc(f.names, func(name string) bool { return len(m.Snapshots(name)) < 2 })
	})
	f.write()
}

// TestCostOfOneDisk counts what is done to one disk, with ten times its size and with ten times the
// nodes.
func TestCostOfOneDisk(t *testing.T) {
	tier.Long(t)
	small, large, wide := costOfOneDisk(t, 3, 1<<40), costOfOneDisk(t, 3, 10<<40), costOfOneDisk(t, 30, 1<<40)
	for _, c := range []struct {
		name               string
		small, large, wide work
	}{
		{"a session's first flush", small.flush, large.flush, wide.flush},
		{"a backup", small.backup, large.backup, wide.backup},
		{"a deletion", small.deletion, large.deletion, wide.deletion},
	} {
		t.Logf("%s:\n 1 TiB,  3 nodes: %v\n10 TiB,  3 nodes: %v\n 1 TiB, 30 nodes: %v", c.name, c.small, c.large, c.wide)
	}
	if large.flush.sends > 200 || large.deletion.commands > 15 {
		t.Error("a first flush or a deletion grows with the size of the disk")
	}
	if wide.flush.sends > 50*30 { // tries until each node knows of the session, and periodic work
		t.Error("a first flush takes more than a few requests for each node")
	}
	if large.backup.bytes > small.backup.bytes+(9<<40)/(4<<20) {
		t.Error("a backup takes more than a byte for each empty object")
	}
	if wide.deletion.commands > 15 {
		t.Error("the commands of a deletion grow with the nodes")
	}
}

type diskCosts struct{ flush, backup, deletion work }

func costOfOneDisk(t *testing.T, nodes int, size uint64) (c diskCosts) {
	var meter workMeter
	world.Run(t, world.Options{Nodes: nodes, Groups: 1024, Wire: meter.wire}, func(t *testing.T, w *world.World) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		w.Create("d", size)
		earlier := w.Program("earlier").Disk("d") // it flushes what the format has left
		must(earlier.Flush())
		must(earlier.Close())
		w.Pass(2 * time.Second)
		p := w.Program("guest")
		d := p.Disk("d")
		c.flush = meter.of(w, func() { must(d.Flush()) })
		for i := range int64(20) {
			_, err := d.WriteAt([]byte{1}, i*int64(size/20))
			must(err)
		}
		must(d.Close())
		w.Snapshot("d", "s")
		c.backup = meter.of(w, func() {
			s, err := backup.Open(w.Ctx, p.Client, "d", "s", "")
			must(err)
			must(s.Send(w.Ctx, io.Discard, 0))
			must(s.Close(w.Ctx))
		})
		c.deletion = meter.of(w, func() {
			w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snapshots: w.Map().Index}})
			w.Until(time.Minute, "the disk is collected", func() bool { return len(w.Map().VDIs) == 0 })
		})
	})
	return c
}

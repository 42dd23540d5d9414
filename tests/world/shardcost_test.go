package world

import (
	"bytes"
	"errors"
	"flag"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
)

var costStripes = flag.Int("world.stripes", 40, "the smaller group of TestShardWorkFollowsTheChange")

// trims is how many objects are trimmed. The dearest counts, since some are still in memory.
const trims = 5

// shardCosts counts the reads of objects on the primary and the names in lists of shards, for three
// events in a group of n stripes.
func shardCosts(t *testing.T, n int) (trim, restart, replacement int64) {
	var cost atomic.Int64
	count := func(m *Message) Fate {
		if m.Kind == wire.KindShardList && m.Answer {
			cost.Add(int64(max(1, len(m.Meta)/len(new(wire.Shard).Append(nil)))))
		}
		return Arrives
	}
	small := func(_ *Machine, o *daemon.Options) {
		o.Node.StripeBlocksMin, o.Node.Store.ScrubPeriod = 2, 168*time.Hour
		o.Node.Store.TableCacheBytes = 128 << 10 // the tables of neither size fit
	}
	Run(t, Options{Nodes: 4, Groups: 1, Intercept: count, Setup: small}, func(t *testing.T, w *World) {
		v := &shardedVDI{w: w, name: "vm", code: shardCode21}
		v.root = w.CreateCoded("vm", uint64(n)*objstore.ObjectSize, shardCode21).Vid
		w.Until(time.Minute, "the pool is ready", w.WholeNow)
		d := w.Machine(0).Disk("vm")
		for i := range int64(n) {
			if _, err := d.WriteAt(bytes.Repeat([]byte{1, 2, 3, byte(i)}, 2048), i*objstore.ObjectSize); err != nil {
				t.Fatal(err)
			}
		}
		v.compact()
		g := w.Map().Groups[len(w.Map().Groups)-1]
		primary := w.machineOfNode(g.Primary.Node)
		primary.Disturb(func(op, name string) error {
			if strings.Contains(op, "read") && strings.Contains(name, "/obj/") {
				cost.Add(1)
			}
			return nil
		})
		settle := func() { // until the store has tidied up after earlier writes
			for cost.Store(1); cost.Swap(0) > 0; w.Pass(30 * time.Second) {
				if err := primary.Node().Stores()[0].Checkpoint(); err != nil {
					t.Fatal(err)
				}
			}
		}
		settle()
		for i := range trims {
			if err := d.ZeroAt(int64(i*n/trims)*objstore.ObjectSize, objstore.ObjectSize); err != nil {
				t.Fatal(err)
			}
			w.Pass(3 * time.Second)
			trim = max(trim, cost.Swap(0))
		}
		if err := d.Close(); err != nil || len(v.files()) != 3*(n-trims) {
			t.Fatalf("after the trims, %d stripes have %d shards: %v", n-trims, len(v.files()), err)
		}
		settle()

		id := g.Holders[slices.IndexFunc(g.Holders, func(id state.NodeID) bool { return !slices.Contains(g.Target, id) })]
		old := w.machineOfNode(id)
		old.Stop()
		w.Pass(5 * time.Second)
		old.Disturb(func(op, name string) error {
			if op == "readdir" && strings.Contains(name, "/shards/") {
				cost.Add(int64(n))
			}
			return nil
		})
		old.Start()
		w.Pass(10 * time.Second)
		old.Disturb(nil)
		restart = cost.Swap(0)

		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Drain: true}})
		w.Until(30*time.Minute, "the holder is replaced, and empty", func() bool {
			return !w.Map().Group(g.ID).HoldsShards(id) && old.Node().Stores()[0].Shards().Bytes() == 0
		})
		replacement = cost.Swap(0)
		if err := w.CheckStripes(); err != nil {
			t.Error(err)
		}
	})
	t.Logf("%d stripes: a trim costs %d, a restart %d, a replacement %d", n, trim, restart, replacement)
	return trim, restart, replacement
}

func TestShardWorkFollowsTheChange(t *testing.T) {
	trim, restart, replacement := shardCosts(t, *costStripes+trims)
	trim10, restart10, replacement10 := shardCosts(t, 10**costStripes+trims)
	if 2*trim10 > 3*trim || 2*restart10 > 3*restart || max(trim10, restart10) > 64 || replacement10 > 12*replacement {
		t.Error("the cost grows faster than the change")
	}
}

// Each primary stops with a dead stripe that it has not deleted. The next one has to find it.
func TestANewPrimaryFindsDeadStripes(t *testing.T) {
	Run(t, Options{Groups: 1, LoseUnsynced: true}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode12, 3)
		away := w.Machine(2)
		away.Kill()
		d := w.Machine(0).Disk("vm")
		if err := errors.Join(d.ZeroAt(2*objstore.ObjectSize, objstore.ObjectSize), d.Close()); err != nil {
			t.Fatal(err)
		}
		w.Pass(5 * time.Second)
		for _, m := range w.Others(away) { // the end of the record has to survive
			if err := m.Node().Stores()[0].Checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		if n := len(v.files()); n != 6 {
			t.Fatalf("%d of 6 shards are left for the older copy", n)
		}
		w.Blackout()
		v.objects = v.objects[:2]
		v.awaitComplete("after the blackout")
		v.holds("in the end")
	})
}

// A holder needs longer for a listing than a call may take, until the folder is in its cache.
func TestASlowListingOfShardsIsRepeated(t *testing.T) {
	patient := func(_ *Machine, o *daemon.Options) { o.Node.Store.HangTimeout = time.Hour }
	Run(t, Options{Groups: 1, Setup: patient}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 1)
		g := w.Map().Groups[len(w.Map().Groups)-1]
		files := v.files()
		slow := files[slices.IndexFunc(files, func(f shardFile) bool { return f.m.Node().Self() != g.Primary })]
		slow.lose()
		var cached atomic.Bool
		slow.m.Disturb(func(op, name string) error {
			if op == "readdir" && strings.Contains(name, "/shards/") && !cached.Swap(true) {
				time.Sleep(replica.CallTimeout * 3 / 2)
			}
			return nil
		})
		if findings, repaired := v.repair(); len(findings) > 0 || repaired != 1 {
			t.Errorf("the check repairs %d shards, and finds %q", repaired, findings)
		}
	})
}

// A bad sector in one folder costs neither the drive nor, for long, any redundancy. No other node
// could take the holder's place.
func TestShardsOfAnUnreadableFolderAreRebuiltInPlace(t *testing.T) {
	often := func(_ *Machine, o *daemon.Options) { o.Node.Store.ScrubPeriod = time.Minute }
	Run(t, Options{Groups: 1, Setup: often}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 2)
		bad := v.files()[0]
		var moved atomic.Bool
		bad.m.Disturb(func(op, name string) error {
			folder := filepath.Dir(name) == bad.dir+"/shards"
			if folder && op == "rename" {
				moved.Store(true)
			} else if folder && op == "readdir" && strings.HasSuffix(name, ".unreadable") == moved.Load() {
				return syscall.EIO
			}
			return nil
		})
		w.Until(5*time.Minute, "the folder is set aside", moved.Load)
		v.awaitComplete("after the rebuild")
		if err := bad.store.Err(); err != nil {
			t.Errorf("the drive has failed: %v", err)
		}
		v.holds("after the rebuild")
		bad.m.Disturb(nil)
	})
}

// A holder can read no folder of shards. They go to its other drive, or else to another node.
func TestShardsOfAnUnreadableFolderAreRebuilt(t *testing.T) {
	often := func(_ *Machine, o *daemon.Options) { o.Node.Store.ScrubPeriod = time.Minute }
	for drives := 1; drives <= 2; drives++ {
		Run(t, Options{Nodes: 4, Groups: 1, Disks: drives, Setup: often}, func(t *testing.T, w *World) {
			v := w.sharded("vm", shardCode21, 2)
			g := w.Map().Groups[len(w.Map().Groups)-1]
			files := v.files()
			bad := files[slices.IndexFunc(files, func(f shardFile) bool { return f.m.Node().Self() != g.Primary })]
			bad.m.Disturb(func(op, name string) error {
				if strings.HasPrefix(name, bad.dir+"/shards/") && (op == "readdir" || op == "open") {
					return syscall.EIO
				}
				return nil
			})
			for limit := time.Now().Add(30 * time.Minute); len(v.files()) < 6; w.Pass(5 * time.Second) {
				if time.Now().After(limit) {
					t.Fatalf("%d of 6 shards are readable, and the status is %q", len(v.files()), w.shardStatus().Text)
				}
			}
			if failed := bad.store.Err() != nil; failed != (drives == 1) {
				t.Errorf("with %d drives, the drive's error is %v", drives, bad.store.Err())
			}
			v.holds("after the rebuild")
			bad.m.Disturb(nil)
		})
	}
}

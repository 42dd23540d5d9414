package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

var (
	shardCode12 = state.Coding{Data: 1, Parity: 2, Compress: true}
	shardCode21 = state.Coding{Data: 2, Parity: 1, Compress: true}
	shardCode22 = state.Coding{Data: 2, Parity: 2, Compress: true}
	shardCode42 = state.Coding{Data: 4, Parity: 2, Compress: true}
)

// shardedVDI is a VDI with one small stripe in each object.
type shardedVDI struct {
	w       *World
	name    string
	root    uint32
	code    state.Coding
	objects [][]byte
}

// writeSharded makes the VDI, and leaves its blocks plain.
func (w *World) writeSharded(name string, code state.Coding, objects int) *shardedVDI {
	w.T.Helper()
	return w.fillSharded(name, w.CreateCoded(name, uint64(objects)*objstore.ObjectSize, code).Vid, code, objects)
}

func (w *World) fillSharded(name string, root uint32, code state.Coding, objects int) *shardedVDI {
	w.T.Helper()
	v := &shardedVDI{w: w, name: name, code: code, root: root}
	w.Until(time.Minute, "the pool is ready", w.WholeNow)
	d := w.Machine(0).Disk(name)
	random := rand.NewChaCha8([32]byte{name[0]})
	for i := range objects {
		data := make([]byte, 64*objstore.BlockSize)
		for block := range slices.Chunk(data, objstore.BlockSize) {
			random.Read(block[:1024])
		}
		if _, err := d.WriteAt(data, int64(i)*objstore.ObjectSize); err != nil {
			w.T.Fatal(err)
		}
		v.objects = append(v.objects, data)
	}
	if err := d.Close(); err != nil {
		w.T.Fatal(err)
	}
	return v
}

func (w *World) sharded(name string, code state.Coding, objects int) *shardedVDI {
	w.T.Helper()
	v := w.writeSharded(name, code, objects)
	v.compact()
	v.awaitComplete("after encoding")
	return v
}

func (w *World) eachEngine(f func(*replica.Engine)) {
	for _, m := range w.Machines() {
		if n := m.Node(); n != nil {
			f(n.Engine())
		}
	}
}

// compact begins when no group is about to get another primary, which would leave it out.
func (v *shardedVDI) compact() {
	v.w.Until(time.Minute, "the preferred primaries serve", func() bool {
		m := v.w.Map()
		return !slices.ContainsFunc(m.Groups, func(g *state.Group) bool { return g.Primary.Node != m.PreferredPrimary(g) })
	})
	v.compactNow()
}

func (v *shardedVDI) compactNow() {
	for _, m := range v.w.Machines() {
		if n := m.Node(); n != nil {
			n.Erasure().Compact(v.w.Ctx, v.root, nil, func(replica.CheckProgress) {})
		}
	}
}

// repair is `sheep vdi check`. It returns the findings, and how much it has repaired.
func (v *shardedVDI) repair() (findings []string, repaired int64) {
	v.w.eachEngine(func(e *replica.Engine) {
		var last replica.CheckProgress
		e.RepairFamily(v.w.Ctx, v.root, nil, func(p replica.CheckProgress) { findings, last = append(findings, p.Findings...), p })
		repaired += last.Repaired
	})
	return findings, repaired
}

func (v *shardedVDI) holds(when string) {
	v.w.T.Helper()
	i := slices.IndexFunc(v.w.Machines(), func(m *Machine) bool { return m.Node() != nil })
	d := v.w.Machine(i).Disk(v.name)
	defer d.Close()
	for i, data := range v.objects {
		d.Holds(data, int64(i)*objstore.ObjectSize, when)
	}
}

// shardFile is a shard on a working drive of a running node.
type shardFile struct {
	shard.ID
	m     *Machine
	store *objstore.Store
	dir   string
}

func (v *shardedVDI) files() (list []shardFile) {
	for _, m := range v.w.Machines() {
		n := m.Node()
		if n == nil {
			continue
		}
		for _, d := range n.Disks() {
			if d.Store == nil {
				continue
			}
			for _, group := range slices.Sorted(maps.Keys(d.Store.Shards().Usage())) {
				entries, _ := d.Store.Shards().List(group)
				for _, e := range entries {
					if objstore.Key(e.Key).Root() == v.root {
						list = append(list, shardFile{e.ID, m, d.Store, d.Dir})
					}
				}
			}
		}
	}
	return list
}

func (v *shardedVDI) filesOn(m *Machine) []shardFile {
	return slices.DeleteFunc(v.files(), func(f shardFile) bool { return f.m != m })
}

// complete reports whether every shard is on its holder, once, and passes its checksums.
func (v *shardedVDI) complete() bool {
	files, m := v.files(), v.w.Map()
	return len(files) == len(v.objects)*v.code.Shards() && !slices.ContainsFunc(files, func(f shardFile) bool {
		holders := m.Group(state.GroupID(f.Group)).Holders
		return holders[(uint64(f.Index)+f.N)%uint64(len(holders))] != f.m.Node().Self().Node || f.read() == nil
	})
}

func (v *shardedVDI) awaitComplete(when string) {
	v.w.T.Helper()
	looks := 0
	v.w.Until(5*time.Minute, "all shards are on their holders, and nowhere else, "+when, func() bool {
		looks++
		return looks%10 == 1 && v.w.WholeNow() && v.w.HoldersSettled() && v.complete()
	})
}

func (f shardFile) read() []byte {
	data, _ := f.store.Shards().ReadWhole(f.ID)
	return data
}

// shardFaults are the ways in which a shard can fail.
var shardFaults = []func(shardFile) error{
	func(f shardFile) error { return f.store.Shards().Delete(f.Group, []shard.ID{f.ID}) },
	func(f shardFile) error { return f.m.FS().Flip(shard.Path(f.dir, f.ID), 8*5000) },
	// other bytes with valid checksums
	func(f shardFile) error { return f.store.Shards().Replace(f.ID, bytes.Repeat([]byte{7}, int(f.Size))) },
}

func (f shardFile) lose()    { f.suffer(0) }
func (f shardFile) corrupt() { f.suffer(1) }

func (f shardFile) suffer(fault int) {
	if err := shardFaults[fault%len(shardFaults)](f); err != nil {
		f.m.w.T.Fatal(err)
	}
}

func (w *World) shardStatus() manage.Status {
	w.T.Helper()
	st, err := w.Machine(0).Admin().Status(w.Ctx)
	if err != nil {
		w.T.Fatal(err)
	}
	return st
}

// refusingPuts has holders refuse shards while on is true.
func refusingPuts(on *atomic.Bool) func(*Message) Fate {
	return func(m *Message) Fate {
		if m.Kind == wire.KindShardPut && !m.Answer && on.Load() {
			return m.Refuse(wire.StatusFailed)
		}
		return Arrives
	}
}

func (w *World) machineOfNode(id state.NodeID) *Machine {
	return w.Machine(slices.IndexFunc(w.Machines(), func(m *Machine) bool { return m.Node() != nil && m.Node().Self().Node == id }))
}

func TestAnyMShardsAreReadAroundAndRebuilt(t *testing.T) {
	for _, code := range []state.Coding{shardCode12, shardCode21, shardCode42} {
		t.Run(fmt.Sprint(code.Data, ":", code.Parity), func(t *testing.T) {
			Run(t, Options{Nodes: code.Shards(), Groups: 1}, func(t *testing.T, w *World) {
				v := w.sharded("vm", code, 1)
				files := v.files()
				var want [][]byte
				for _, f := range files {
					want = append(want, f.read())
				}
				for set := range uint(1) << len(files) {
					for fault := 0; fault < len(shardFaults) && bits.OnesCount(set) == code.Parity; fault++ {
						when := fmt.Sprintf("fault %d of shards %b", fault, set)
						for i, f := range files {
							if set>>i&1 != 0 {
								f.suffer(fault)
							}
						}
						v.holds(when)
						if findings, _ := v.repair(); len(findings) > 0 {
							t.Fatalf("%s: the repair leaves %q", when, findings)
						}
						for i, f := range files {
							if !bytes.Equal(f.read(), want[i]) {
								t.Fatalf("%s: shard %v was not rebuilt", when, f.ID)
							}
						}
					}
				}
			})
		})
	}
}

func TestReadsAndTheScrubHaveShardsRebuilt(t *testing.T) {
	often := func(_ *Machine, o *daemon.Options) { o.Node.Store.ScrubPeriod = time.Minute }
	Run(t, Options{Groups: 1, Setup: often}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 1)
		files := v.files()
		slices.SortFunc(files, func(a, b shardFile) int { return int(a.Index) - int(b.Index) })
		rebuilt := func(f shardFile, want []byte) func() bool { return func() bool { return bytes.Equal(f.read(), want) } }
		data, parity := files[0].read(), files[2].read()
		for fault := range shardFaults {
			files[0].suffer(fault)
			v.holds("with a bad shard")
			w.Until(5*time.Second, "the read has the shard rebuilt", rebuilt(files[0], data))
			files[2].suffer(fault)
			w.Until(2*time.Minute, "the scrub has the parity rebuilt", rebuilt(files[2], parity))
		}
	})
}

func TestReadsWaitForTooManyLostShards(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 1}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode22, 1)
		files := v.files()
		saved := files[0].read()
		d := w.Machine(0).Disk("vm")
		got, done := make([]byte, len(v.objects[0])), make(chan error, 1)
		loseThree := func() {
			for i, f := range files[:3] {
				f.suffer(i % 2 * 2)
			}
			go func() { _, err := d.ReadAt(got, 0); done <- err }()
			w.Pass(15 * time.Second)
			if len(done) > 0 {
				t.Fatalf("a read with one of four shards ends: %v", <-done)
			}
			if st := w.shardStatus(); st.Is != manage.DataAway || st.Shards == nil || st.Shards.Unreadable != 1 {
				t.Fatalf("the status is %s, %q, with %+v", st.Is, st.Text, st.Shards)
			}
		}
		loseThree()
		if findings, _ := v.repair(); len(findings) != 1 || !strings.Contains(findings[0], "cannot be read") {
			t.Errorf("the check finds %q", findings)
		}
		if err := errors.Join(files[0].store.Shards().Put(files[0].ID, saved), <-done); err != nil || !bytes.Equal(got, v.objects[0]) {
			t.Fatalf("with a second shard the read gives other bytes, or: %v", err)
		}
		v.awaitComplete("after a shard came back")

		loseThree()
		if _, err := w.Machine(0).Admin().ForceRecovery(w.Ctx, manage.ForceRequest{}); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err == nil {
			t.Fatal("a read of a stripe that was given up succeeds")
		}
		w.Until(time.Minute, "the cluster runs", func() bool {
			st := w.shardStatus()
			return st.Is == manage.Running && st.Shards != nil && st.Shards.Lost == 1
		})
		if _, err := d.WriteAt(v.objects[0], 0); err != nil {
			t.Fatal(err)
		}
		d.Close()
		v.compact()
		v.awaitComplete("after the blocks were written again")
		v.holds("written again")
	})
}

func TestShardsCountAgainAfterTransientReadErrors(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 1)
		for _, m := range w.Machines() {
			m.Disturb(func(op, name string) error {
				if (op == "open" || op == "read") && strings.Contains(name, "/shards/") {
					return syscall.EIO
				}
				return nil
			})
		}
		if findings, _ := v.repair(); len(findings) != 1 {
			t.Fatalf("while no shard can be read, the check finds %q", findings)
		}
		for _, m := range w.Machines() {
			m.Disturb(nil)
		}
		if findings, _ := v.repair(); len(findings) != 0 {
			t.Errorf("afterwards it finds %q", findings)
		}
		w.Until(time.Minute, "the cluster runs", func() bool { return w.shardStatus().Is == manage.Running })
	})
}

// Holders die, are drained and come back. In the end, each shard is on its holder only.
func TestShardsFollowTheirHolders(t *testing.T) {
	Run(t, Options{Nodes: 6, Groups: 4, Secure: true}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode22, 8)
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "10s"}})
		holders := slices.DeleteFunc(w.Others(w.Machine(0)), func(m *Machine) bool { return len(v.filesOn(m)) == 0 })
		dead, drained := holders[0], holders[1]
		id := dead.Node().Self().Node
		dead.CutPower()
		w.Until(time.Minute, "the node is out", func() bool { return w.Map().Node(id).Out })
		v.awaitComplete("after a node died")
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: drained.Node().Self().Node, Drain: true}})
		v.awaitComplete("after a node was drained")
		if left := v.filesOn(drained); len(left) > 0 {
			t.Errorf("the drained node has %d shards", len(left))
		}
		dead.Start()
		w.Until(time.Minute, "the node is back", func() bool { return !w.Map().Node(id).Out })
		v.awaitComplete("after the node came back")
		v.holds("in the end")
		w.Whole()
	})
}

func TestE6AHolderStaysUntilItsSuccessorHasEveryShard(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 1}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 2)
		id := state.GroupID(v.files()[0].Group)
		before := w.Map().Group(id)
		successor := w.Machine(slices.IndexFunc(w.Machines(), func(m *Machine) bool { return len(v.filesOn(m)) == 0 }))
		refused := fmt.Sprintf("%016x.", v.files()[0].Key)
		successor.Disturb(func(op, name string) error {
			if op == "create" && strings.Contains(name, "/shards/") && strings.Contains(name, refused) {
				return syscall.ENOSPC
			}
			return nil
		})
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: before.Holders[0], Drain: true}})
		w.Pass(8 * time.Second)
		if g := w.Map().Group(id); !slices.Equal(g.Holders, before.Holders) {
			t.Fatalf("the successor has %d of 2 shards, and the holders went from %v to %v", len(v.filesOn(successor)), before.Holders, g.Holders)
		}
		if short := w.shardStatus().Shortages; len(short) != 1 || short[0].Node != successor.Node().Self().Node {
			t.Errorf("space is missing at %+v", short)
		}
		successor.Disturb(nil)
		v.awaitComplete("after the successor took its shards")
		if len(v.filesOn(successor)) != 2 {
			t.Error("the successor has not got the shards")
		}
		v.holds("after the replacement")
	})
}

func TestE4ShardsStayWhileTheGroupLacksCopies(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode12, 1)
		away := w.Machine(2)
		away.Kill()
		d := w.Machine(0).Disk("vm")
		if err := errors.Join(d.ZeroAt(0, objstore.ObjectSize), d.Close()); err != nil {
			t.Fatal(err)
		}
		v.compact()
		w.Pass(10 * time.Second)
		freed := int64(0)
		w.eachEngine(func(e *replica.Engine) { freed += e.Stats.StripesFreed.Load() })
		if n := len(v.files()); n != 2 || freed != 1 {
			t.Fatalf("%d stripes were freed, and %d of the 2 shards are left that the older copy needs", freed, n)
		}
		away.Start()
		w.Until(time.Minute, "the shards are deleted", func() bool { return w.WholeNow() && len(v.files()) == 0 })
	})
}

func TestE4APowerCutBringsNoRecordBackWithoutItsShards(t *testing.T) {
	for seed := range uint64(3) {
		Run(t, Options{Groups: 1, Seed: seed}, func(t *testing.T, w *World) {
			v := w.sharded("vm", shardCode21, 1)
			d := w.Machine(0).Disk("vm")
			if err := d.ZeroAt(0, objstore.ObjectSize); err != nil { // not flushed
				t.Fatal(err)
			}
			v.compact()
			w.Until(time.Minute, "the shards are deleted", func() bool { return len(v.files()) == 0 })
			w.Blackout()
			w.Whole()
			clear(v.objects[0])
			v.holds("after the power cut")
		})
	}
}

// A holder loses power at each of its syncs, while it takes new shards and then rebuilt ones.
func TestPowerCutsOfAHolder(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 1}, func(t *testing.T, w *World) {
		first := w.sharded("first", shardCode21, 1)
		g := w.Map().Group(state.GroupID(first.files()[0].Group))
		holder := w.machineOfNode(g.Holders[slices.IndexFunc(g.Holders, func(id state.NodeID) bool { return !slices.Contains(g.Target, id) })])
		cutDuring := func(sync int, work func()) {
			holder.FS().CutAtSync(sync)
			work()
			holder.CutPower()
			holder.Start()
			w.Until(time.Minute, "the holder is back", func() bool { return w.AllServe() && w.WholeNow() })
		}
		for sync := 1; sync <= 3; sync++ {
			v := w.writeSharded(fmt.Sprint(sync, "vm"), shardCode21, 1)
			cutDuring(sync, func() { w.wg.Go(v.compactNow); w.Pass(100 * time.Millisecond) })
			v.compact()
			v.awaitComplete("after a power cut during the encoding")
			v.filesOn(holder)[0].lose()
			cutDuring(sync, func() { w.wg.Go(func() { v.repair() }); w.Pass(100 * time.Millisecond) })
			v.awaitComplete("after a power cut during the rebuild")
			v.holds("in the end")
		}
		w.Whole()
	})
}

func TestShardsOnSeveralDrives(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 8, Disks: 3}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 16)
		m := w.Machine(slices.IndexFunc(w.Machines(), func(m *Machine) bool {
			return slices.ContainsFunc(v.filesOn(m), func(f shardFile) bool { return f.dir != m.Dirs()[0] })
		}))
		on := func(dir string) int {
			return len(slices.DeleteFunc(v.filesOn(m), func(f shardFile) bool { return f.dir != dir }))
		}
		rebuilt := func() (n int64) {
			w.eachEngine(func(e *replica.Engine) { n += e.Stats.ShardsRebuilt.Load() })
			return n
		}
		removed := m.Dirs()[1]
		if on(removed) == 0 {
			removed = m.Dirs()[2]
		}
		if err := m.Node().RemoveDisk(removed); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "the drive is removed", func() bool { return len(m.Node().Disks()) == 2 })
		if !v.complete() && w.HoldersSettled() {
			t.Fatal("the removed drive took shards with it")
		}
		v.awaitComplete("after a drive was removed")

		const added = "/added"
		if err := m.FS().Mkdir(added); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Node().AddDisk(w.Ctx, added); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "the new drive is filled", func() bool { return m.diskAt(added).State == m.diskAt(m.Dirs()[0]).State })
		v.awaitComplete("after a drive was added")

		for i := 0; i < 16 && on(added)+on(m.Node().Disks()[1].Dir) == 0; i++ { // all are on the first drive
			v = w.sharded(fmt.Sprint("more", i), shardCode21, 16)
		}
		fails := slices.MaxFunc([]string{added, m.Node().Disks()[1].Dir}, func(a, b string) int { return on(a) - on(b) })
		before, lost := rebuilt(), on(fails)
		if lost == 0 {
			t.Fatal("all shards of the node are on its first drive")
		}
		m.Disturb(func(_, name string) error {
			if strings.HasPrefix(name, fails+"/") {
				return syscall.EIO
			}
			return nil
		})
		for _, d := range m.Node().Disks() {
			if d.Dir == fails {
				d.Store.SetMeta("probe", []byte("x"))
			}
		}
		v.holds("with a failed drive")
		v.awaitComplete("after a drive failed")
		if got := rebuilt() - before; got < int64(lost) {
			t.Errorf("%d shards were lost, and %d rebuilt", lost, got)
		}
		w.Whole()
	})
}

func TestShardsStayOnDrivesOfTheirClass(t *testing.T) {
	Run(t, Options{Groups: 2, Disks: 2}, func(t *testing.T, w *World) {
		setClass := func(m *Machine, drive int, class string) {
			w.Propose(&state.Command{SetClass: &state.SetClass{Disk: m.Node().Disks()[drive].UUID, Class: class}})
		}
		for _, m := range w.Machines() {
			setClass(m, 1, "fast")
		}
		root := w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 4 * objstore.ObjectSize, Code: &shardCode21, Class: "fast"}}).Vid
		v := w.fillSharded("vm", root, shardCode21, 4)
		v.compact()
		v.awaitComplete("after encoding")
		allOn := func(dir string) bool {
			return !slices.ContainsFunc(v.files(), func(f shardFile) bool { return f.dir != dir })
		}
		if !allOn(w.Machine(0).Dirs()[1]) {
			t.Fatal("shards went to a drive of another class")
		}
		for _, m := range w.Machines() {
			setClass(m, 0, "fast")
			setClass(m, 1, "slow")
		}
		w.Until(2*time.Minute, "the shards follow the class", func() bool { return allOn(w.Machine(0).Dirs()[0]) })
		v.awaitComplete("after the move")
		v.holds("after the move")
	})
}

// A node that a forced recovery gave up returns with the shards that a stripe lacks.
func TestAFormerHolderCompletesAStripe(t *testing.T) {
	Run(t, Options{Nodes: 5, Groups: 1}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 1)
		g := w.Map().Group(state.GroupID(v.files()[0].Group))
		files := slices.DeleteFunc(v.files(), func(f shardFile) bool { return f.m.Node().Self() == g.Primary })
		away := slices.IndexFunc(files, func(f shardFile) bool { return f.m != w.Machine(0) })
		id := files[away].m.Node().Self().Node
		files[away].m.Kill()
		files[(away+1)%len(files)].lose()
		v.repair()
		w.Until(time.Minute, "the stripe is reported", func() bool {
			st := w.shardStatus()
			return !w.Map().Node(id).Up && st.Shards != nil && st.Shards.Unreadable == 1
		})
		if _, err := w.Machine(0).Admin().ForceRecovery(w.Ctx, manage.ForceRequest{}); err != nil {
			t.Fatal(err)
		}
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Drain: true}})
		w.Until(time.Minute, "the node is replaced", func() bool { return w.HoldersSettled() && !w.Map().Group(g.ID).HoldsShards(id) })
		files[away].m.Start()
		w.Until(time.Minute, "the node is back", func() bool { return w.AllServe() })
		v.awaitComplete("after the former holder returned")
		v.holds("in the end")
	})
}

func TestMissingShardsShowInTheStatus(t *testing.T) {
	var refuse atomic.Bool
	Run(t, Options{Nodes: 5, Groups: 1, Intercept: refusingPuts(&refuse)}, func(t *testing.T, w *World) {
		v := w.sharded("vm", state.Coding{Data: 3, Parity: 2}, 1)
		files := v.files()
		g := w.Map().Group(state.GroupID(files[0].Group))
		files = slices.DeleteFunc(files, func(f shardFile) bool { return f.m.Node().Self() == g.Primary })
		okToStop := func() bool {
			check, err := w.Machine(0).Admin().OKToStop(w.Ctx, manage.StopRequest{Nodes: fmt.Sprint(files[2].m.Node().Self().Node)})
			return err == nil && check.OK
		}
		w.Until(time.Minute, "a node can stop", okToStop)
		refuse.Store(true)
		files[0].lose()
		files[1].corrupt()
		if findings, repaired := v.repair(); len(findings) != 2 || repaired != 0 {
			t.Errorf("the check repairs %d, and finds %q", repaired, findings)
		}
		w.Pass(3 * time.Second)
		st := w.shardStatus()
		if st.Is != manage.Degraded || !strings.Contains(st.Text, "2 shards missing") || st.Survives.Node || okToStop() {
			t.Errorf("the status is %s, %q; it survives %q; a node can stop: %v", st.Is, st.Text, st.Survives.Text, okToStop())
		}
		if _, err := w.Machine(0).Admin().AwaitStatus(w.Ctx, manage.WaitRequest{Seconds: 2}); err == nil {
			t.Error("the cluster passes for healthy")
		}
		if rows, err := w.Machine(0).Admin().Recovery(w.Ctx); err != nil || len(rows) != 2 || rows[0].Progress.Left != 1 {
			t.Errorf("in recovery: %+v, %v", rows, err)
		}
		brief, cancel := context.WithTimeout(w.Ctx, 2*time.Second)
		defer cancel()
		if _, err := w.Machine(0).Admin().AwaitRecovery(brief, struct{}{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the wait for the recovery ends with %v", err)
		}
		refuse.Store(false)
		if _, err := w.Machine(0).Admin().AwaitRecovery(w.Ctx, struct{}{}); err != nil || !v.complete() {
			t.Errorf("after the recovery: %v; complete: %v", err, v.complete())
		}
		if _, err := w.Machine(0).Admin().AwaitStatus(w.Ctx, manage.WaitRequest{Seconds: 120}); err != nil || !v.complete() || !okToStop() {
			t.Errorf("healthy: %v; complete: %v; a node can stop: %v", err, v.complete(), okToStop())
		}
	})
}

// Reads wait for the shards on drives that are not mounted, and those drives cannot be removed.
func TestShardsOnMissingDrives(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 1, Disks: 2}, func(t *testing.T, w *World) {
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "1h"}})
		v := w.sharded("vm", state.Coding{Data: 3, Parity: 1}, 1)
		g := w.Map().Group(state.GroupID(v.files()[0].Group))
		files := slices.DeleteFunc(v.files(), func(f shardFile) bool { return slices.Contains(g.Target, f.m.Node().Self().Node) })
		m, drive := files[0].m, files[0].m.Dirs()[1]
		if from, to := files[0].store, m.Node().Disks()[1].Store; from != to {
			if err := m.Node().Engine().Holder().Move(w.Ctx, g.ID, from, to); err != nil {
				t.Fatal(err)
			}
		}
		m.Kill()
		files[1].lose()
		m.unmount(drive)
		m.Start()
		w.Until(time.Minute, "the stripe is reported", func() bool {
			st := w.shardStatus()
			return w.AllServe() && st.Shards != nil && st.Shards.Unreadable == 1 && st.Shards.Missing == 2
		})
		if err := m.Admin().RemoveDisk(w.Ctx, drive); err == nil || !strings.Contains(err.Error(), "encoded data") {
			t.Errorf("the removal of the drive: %v", err)
		}
		m.mount()
		v.awaitComplete("after the drive came back")
		v.holds("in the end")
	})
}

// A holder that was down while a VDI and its pool went deletes the shards by itself.
func TestShardsOfARemovedPoolAreDeleted(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 2}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 2)
		last := v.files()[len(v.files())-1]
		last.m.Kill()
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "5s"}})
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		w.Until(2*time.Minute, "the pool is removed", func() bool { return w.Map().GroupRemoved(state.GroupID(last.Group)) })
		last.m.Start()
		w.Until(time.Minute, "all shards are deleted", func() bool { return w.AllServe() && len(v.files()) == 0 })
	})
}

package world

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

var sectorSeeds = flag.Int("sectors.seeds", 15, "how many clusters TestE7RandomBadSectors runs")

// sectorVDI is a VDI with one stripe, and a model of the damage to its shards.
type sectorVDI struct {
	*shardedVDI
	data   []byte
	record *stripe.Record
	shards []shardFile // by index
	bad    map[[2]int]bool
	asked  *Machine // has no shard, if that is possible
}

// sectorBlocks makes shards of 2:1 longer than one cut of shard.Pieces can resolve.
const sectorBlocks = 160

func (w *World) sectorVDI(code state.Coding) *sectorVDI {
	v := &sectorVDI{shardedVDI: w.writeSharded("vm", code, 1), bad: map[[2]int]bool{}}
	v.data = make([]byte, sectorBlocks*objstore.BlockSize)
	random := rand.NewChaCha8([32]byte{})
	for block := range slices.Chunk(v.data, objstore.BlockSize) {
		random.Read(block[:1+random.Uint64()%objstore.BlockSize])
	}
	v.asked = w.Machine(0)
	v.write(0, v.data)
	v.compact()
	v.awaitComplete("after encoding")
	w.Whole() // all replicas have the stripe, so it outlives its primary
	v.shards = v.files()
	slices.SortFunc(v.shards, func(a, b shardFile) int { return int(a.Index) - int(b.Index) })
	v.record = v.runs()[0].Record
	if i := slices.IndexFunc(w.Machines(), func(m *Machine) bool { return len(v.filesOn(m)) == 0 }); i >= 0 {
		v.asked = w.Machine(i)
	}
	return v
}

func (v *sectorVDI) write(block int, data []byte) {
	d := v.asked.Disk(v.name)
	_, err := d.WriteAt(data, int64(block)*objstore.BlockSize)
	if err = errors.Join(err, d.Close()); err != nil {
		v.w.T.Fatal(err)
	}
}

func (v *sectorVDI) group() *state.Group { return v.w.Map().Group(state.GroupID(v.shards[0].Group)) }

// runs lists the encoded blocks, as the primary has them.
func (v *sectorVDI) runs() []objstore.EncodedRun {
	g := v.group()
	for _, h := range v.w.machineOfNode(g.Primary.Node).Node().Engine().Holdings() {
		if h.Group != g.ID || h.Shards {
			continue
		}
		chain := []objstore.VidGen{{Vid: v.root, Gen: v.w.Map().VDI(v.root).Gen}}
		runs, err := h.Store.Group(objstore.GroupID(g.ID)).ReadAround(objstore.MakeKey(v.root, 0), chain, 0, sectorBlocks, make([]byte, len(v.data)), nil, false)
		if err != nil {
			v.w.T.Fatal(err)
		}
		return runs
	}
	v.w.T.Fatal("the primary has no copy")
	return nil
}

func (v *sectorVDI) pages() int { return (v.record.ShardSize() + shard.PageData - 1) / shard.PageData }

// spoil makes one page of a shard bad.
func (v *sectorVDI) spoil(index, page int) {
	if f := v.shards[index]; !v.bad[[2]int{index, page}] {
		v.bad[[2]int{index, page}] = true
		if err := f.m.FS().Flip(shard.Path(f.dir, f.ID), 8*4096*int64(page)); err != nil {
			v.w.T.Fatal(err)
		}
	}
}

// unreadable lists the blocks that neither their own shard nor K others can give. away is the index
// of a shard that does not count, or -1.
func (v *sectorVDI) unreadable(away int) (blocks []int) {
	good := func(index, page int) bool { return index != away && !v.bad[[2]int{index, page}] }
	for block := range sectorBlocks {
		readable := true
		for _, r := range v.record.Ranges(block, 1) {
			for page := r.Off / shard.PageData; page <= (r.Off+r.Len-1)/shard.PageData; page++ {
				have := 0
				for i := range v.shards {
					if good(i, page) {
						have++
					}
				}
				readable = readable && (good(r.Shard, page) || have >= v.code.Data)
			}
		}
		if !readable {
			blocks = append(blocks, block)
		}
	}
	return blocks
}

// read reads blocks, and fails the test if that waits.
func (v *sectorVDI) read(d *Disk, from, to int) ([]byte, error) {
	v.w.T.Helper()
	got, done := make([]byte, (to-from)*objstore.BlockSize), make(chan error, 1)
	go func() {
		_, err := d.ReadAt(got, int64(from)*objstore.BlockSize)
		done <- err
	}()
	select {
	case err := <-done:
		return got, err
	case <-time.After(5 * time.Second):
		v.w.T.Fatalf("the read of blocks %d to %d waits", from, to-1)
		return nil, nil
	}
}

// reads checks all blocks but some, in reads that are as long as possible.
func (v *sectorVDI) reads(but []int, when string) {
	v.w.T.Helper()
	d := v.asked.Disk(v.name)
	defer d.Close()
	from := 0
	for _, to := range append(slices.Clone(but), sectorBlocks) {
		if from < to {
			got, err := v.read(d, from, to)
			if err != nil || !bytes.Equal(got, v.data[from*objstore.BlockSize:to*objstore.BlockSize]) {
				v.w.T.Fatalf("%s: blocks %d to %d have other bytes, or: %v", when, from, to-1, err)
			}
		}
		from = to + 1
	}
}

// fails checks that each of some blocks gives a read error.
func (v *sectorVDI) fails(blocks []int) {
	v.w.T.Helper()
	d := v.asked.Disk(v.name)
	defer d.Close()
	for _, block := range blocks {
		if _, err := v.read(d, block, block+1); !errors.Is(err, syscall.EIO) {
			v.w.T.Fatalf("the read of the lost block %d gives %v", block, err)
		}
	}
}

var namedRange = regexp.MustCompile(`(\d+) bytes at offset (\d+) of vm`)

// check is `sheep cluster check`. It returns the blocks that the findings name.
func (v *sectorVDI) check() (verdict manage.Verdict, named []int) {
	verdict, err := v.asked.Admin().Verify(v.w.Ctx, manage.VerifyRequest{})
	if err != nil {
		v.w.T.Fatal(err)
	}
	for _, m := range namedRange.FindAllStringSubmatch(strings.Join(verdict.Findings, "\n"), -1) {
		size, _ := strconv.Atoi(m[1])
		offset, _ := strconv.Atoi(m[2])
		for at := offset; at < offset+size; at += objstore.BlockSize {
			named = append(named, at/objstore.BlockSize)
		}
	}
	return verdict, named
}

// protected checks that all blocks but some have copies, or lie in a stripe with K+M good shards.
// It returns how many have copies.
func (v *sectorVDI) protected(but []int) (plain int) {
	v.w.T.Helper()
	plain = sectorBlocks
	for _, run := range v.runs() {
		good := 0
		for _, f := range v.files() {
			if f.Term == run.Record.Name.Term && f.N == run.Record.Name.N && run.Record.CheckShard(int(f.Index), f.read()) == nil {
				good++
			}
		}
		for block := run.First; block < run.First+len(run.CRCs); block++ {
			if plain--; good < v.code.Shards() && !slices.Contains(but, block) {
				v.w.T.Fatalf("block %d lies in a stripe with %d good shards", block, good)
			}
		}
	}
	return plain
}

func (v *sectorVDI) awaitStatus(what string, ok func(manage.Status) bool) (st manage.Status) {
	v.w.T.Helper()
	for range 600 {
		v.w.Pass(250 * time.Millisecond)
		var err error
		if st, err = v.asked.Admin().Status(v.w.Ctx); err == nil && ok(st) && (st.Shards == nil || st.Shards.Pending == 0) {
			return st
		}
	}
	v.w.T.Fatalf("not in time: %s; the status is %q, with %+v and %+v", what, st.Text, st.Shards, st.Survives)
	return st
}

// stop kills a node, and waits until the others serve without it.
func (v *sectorVDI) stop(m *Machine) state.NodeID {
	id := m.Node().Self().Node
	m.Kill()
	v.w.Until(time.Minute, "the others serve", func() bool { return !v.w.Map().Node(id).Up && v.w.Served() })
	return id
}

func (v *sectorVDI) force() {
	if _, err := v.asked.Admin().ForceRecovery(v.w.Ctx, manage.ForceRequest{}); err != nil {
		v.w.T.Fatal(err)
	}
}

// replace drains a holder, with a forced recovery if the status advises that. Whenever the status
// promises redundancy after that, all blocks but the lost ones must have it.
func (v *sectorVDI) replace(id state.NodeID, lost []int) (forced bool) {
	v.w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Drain: true}})
	v.awaitStatus("the holder is replaced", func(st manage.Status) bool {
		onlyLost := st.Shards != nil && st.Shards.Lost > 0 && st.Shards.Missing+st.Shards.Pending+st.Shards.Unreadable == 0
		if forced && (onlyLost || st.Survives != nil && st.Survives.Node) {
			v.protected(lost)
		}
		if !forced && strings.Contains(st.Next, "recover force") {
			forced = true
			v.force()
		}
		return v.w.HoldersSettled() && !v.group().HoldsShards(id) && v.w.WholeNow()
	})
	return forced
}

// recovers checks that exactly these blocks are lost and named, that all others are protected, and
// that overwriting the lost ones leaves no trace.
func (v *sectorVDI) recovers(lost []int) {
	t := v.w.T
	t.Helper()
	if verdict, named := v.check(); !slices.Equal(named, lost) || verdict.OK != (len(lost) == 0) {
		t.Fatalf("blocks %v are lost, and the check gives %+v", lost, verdict)
	}
	v.protected(lost)
	v.reads(lost, "after the check")
	v.fails(lost)
	st := v.awaitStatus("the cluster runs", func(st manage.Status) bool { return st.Is == manage.Running })
	if told := strings.Contains(st.Text, "lost blocks"); told != (len(lost) > 0) || st.Survives.Node && told != strings.Contains(st.Survives.Text, "lost already") {
		t.Errorf("%d blocks are lost; the status is %q, and survives %q", len(lost), st.Text, st.Survives.Text)
	}
	// A new primary lets the blocks rest again.
	v.w.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "1s"}})
	for began := time.Now(); v.protected(lost) >= 64; v.w.Pass(2 * time.Second) {
		if time.Since(began) > 2*time.Minute {
			t.Fatal("the evacuated blocks are not encoded again")
		}
	}
	for _, block := range lost {
		v.write(block, v.data[block*objstore.BlockSize:][:objstore.BlockSize])
	}
	if verdict, _ := v.check(); !verdict.OK {
		t.Fatalf("the lost blocks were overwritten, and the check gives %+v", verdict)
	}
	v.awaitStatus("nothing is lost any more", func(st manage.Status) bool { return st.Text == "running" })
	v.protected(nil)
	v.reads(nil, "in the end")
}

func TestE7RandomBadSectors(t *testing.T) {
	tier.Long(t)
	codes := []state.Coding{shardCode21, shardCode22, shardCode12, shardCode42, {Data: 3, Parity: 1}}
	fates := []string{"all nodes up", "a node down", "a node lost"}
	for seed := range *sectorSeeds {
		code, fate := codes[seed%len(codes)], seed%len(fates)
		t.Run(fmt.Sprintf("seed %d, %d:%d, %s", seed, code.Data, code.Parity, fates[fate]), func(t *testing.T) {
			Run(t, Options{Nodes: code.Shards() + 1, Groups: 1, Seed: uint64(seed)}, func(t *testing.T, w *World) {
				v, random := w.sectorVDI(code), rand.New(rand.NewPCG(uint64(seed), 7))
				away, id := -1, state.NoNode
				if fate > 0 {
					away = random.IntN(code.Shards())
					id = v.stop(v.shards[away].m)
				}
				// Most pages lose what the code can spare. In half of the runs, some lose more.
				spare, excess := code.Parity-min(fate, 1), random.IntN(2)
				for _, page := range random.Perm(v.pages())[:2+random.IntN(8)] {
					for _, index := range random.Perm(code.Shards())[:random.IntN(spare+excess+1)] {
						v.spoil(index, page)
					}
					v.spoil(random.IntN(code.Shards()), random.IntN(v.pages()))
				}
				lost := v.unreadable(away)
				if random.IntN(2) == 0 { // otherwise the check or the rebuild meets them first
					v.reads(lost, "before any repair")
				}
				switch fate {
				case 1:
					v.check()
					v.reads(lost, "after a check without the node")
					v.shards[away].m.Start()
					w.Until(time.Minute, "the node is back", func() bool { return w.AllServe() && w.WholeNow() })
					lost = v.unreadable(-1)
				case 2:
					if forced := v.replace(id, lost); forced != (len(lost) > 0) {
						t.Errorf("%d blocks are lost; the status advised a force: %v", len(lost), forced)
					}
				}
				t.Logf("%d bad pages cost %d blocks", len(v.bad), len(lost))
				v.recovers(lost)
			})
		})
	}
}

// Without room for the repair of bad sectors in two shards, every block stays readable, and the
// repair follows when there is room.
func TestE7RepairOnFullDrives(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 1}, func(t *testing.T, w *World) {
		v := w.sectorVDI(shardCode21)
		v.spoil(0, 3)
		v.spoil(1, 24)
		for _, m := range w.Machines() {
			m.FS().SetCapacity(m.FS().Used(), 1<<20)
		}
		w.Pass(5 * time.Second)
		if _, named := v.check(); len(named) > 0 {
			t.Errorf("the check on full drives calls blocks %v lost", named)
		}
		v.reads(nil, "on full drives")
		for _, m := range w.Machines() {
			m.FS().SetCapacity(0, 0)
		}
		w.Pass(time.Minute)
		v.recovers(nil)
	})
}

func (w *World) slowRebuilds() {
	w.Propose(&state.Command{Set: &state.Set{Key: "recovery-speed", Value: "64K"}})
}

// With 2:1, a node is lost, and another has one bad sector or has lost its shard.
func TestE7ReadableBlocksLeaveABrokenStripe(t *testing.T) {
	for _, fault := range []string{"bad sector", "lost shard"} {
		t.Run(fault, func(t *testing.T) {
			Run(t, Options{Nodes: 5, Groups: 1}, func(t *testing.T, w *World) {
				// With fewer voters, the status would promise nothing anyway.
				w.Until(time.Minute, "five nodes vote", func() bool { return len(w.Leader().Node().Voters()) == 5 })
				v := w.sectorVDI(shardCode21)
				w.slowRebuilds()
				id := v.stop(v.shards[0].m)
				if fault == "bad sector" {
					v.spoil(1, 24)
				} else {
					v.shards[2].lose()
					for page := range v.pages() {
						v.bad[[2]int{2, page}] = true
					}
				}
				lost := v.unreadable(0)
				if !v.replace(id, lost) {
					t.Error("the holder was replaced without a force")
				}
				v.awaitStatus("the cluster survives a node", func(st manage.Status) bool { return st.Survives.Node })
				v.protected(lost) // without a check
				v.recovers(lost)
			})
		})
	}
}

// A page is corrupt in all shards, and then holders lose theirs. The status must say what the reads
// of its blocks do: they fail for as long as more than M corrupt shards are left.
func TestE7StatusAgreesWithReads(t *testing.T) {
	for _, c := range []struct {
		code       state.Coding
		gone       int
		fail, wait bool
	}{
		{shardCode21, 1, true, false},
		{shardCode22, 1, true, false},
		{shardCode22, 2, false, true},
		{state.Coding{Data: 4, Parity: 1}, 2, true, true}, // some blocks also need a page beside the bad one
	} {
		t.Run(fmt.Sprintf("%d:%d without %d", c.code.Data, c.code.Parity, c.gone), func(t *testing.T) {
			Run(t, Options{Nodes: c.code.Shards() + 1, Groups: 1}, func(t *testing.T, w *World) {
				v := w.sectorVDI(c.code)
				for i := range v.shards {
					v.spoil(i, 3)
				}
				lost := v.unreadable(-1)
				v.check() // the other blocks leave the stripe
				for _, f := range v.shards[:c.gone] {
					f.lose()
				}
				v.check()
				st := v.awaitStatus("the stripe shows", func(st manage.Status) bool { return st.Shards != nil })
				if st.Shards.Lost > 0 != c.fail || st.Shards.Unreadable > 0 != c.wait {
					t.Errorf("the status is %q, with %+v", st.Text, st.Shards)
				}
				if c.wait {
					v.force()
				}
				v.fails(lost)
				v.reads(lost, "beside the bad page")
			})
		})
	}
}

// The bad sector costs only its blocks, also when its node is drained.
func TestE7BadSectorWithOneCopy(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		v := w.sectorVDI(state.Coding{Data: 1, Compress: true})
		v.spoil(0, 24)
		lost := v.unreadable(-1)
		v.fails(lost)
		v.reads(lost, "beside the bad sector")
		st := v.awaitStatus("the loss shows", func(st manage.Status) bool { return st.Shards != nil && st.Shards.Lost == 1 })
		if st.Is != manage.Running || len(st.Waits)+len(st.Disks) > 0 || strings.Contains(st.Next, "force") {
			t.Errorf("the status is %q, advises %q, and has %+v and %+v", st.Text, st.Next, st.Waits, st.Disks)
		}
		if !v.replace(v.shards[0].m.Node().Self().Node, lost) {
			t.Error("the only shard of some blocks was left behind without a force")
		}
		v.recovers(lost)
	})
}

// A guest writes while blocks leave a stripe, which also has the blocks of a snapshot.
func TestE7EvacuationUndoesNoWrite(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
			v := w.sectorVDI(shardCode21)
			old := slices.Clone(v.data)
			if snapshot {
				w.Snapshot("vm", "old")
			}
			w.slowRebuilds()
			v.spoil(0, 0)
			v.spoil(2, 0)
			lost := v.unreadable(-1)
			v.fails(lost)
			d := v.asked.Disk("vm")
			for block := sectorBlocks - 1; block >= 0; block -= 2 {
				data := v.data[block*objstore.BlockSize:][:objstore.BlockSize]
				data[0]++
				if _, err := d.WriteAt(data, int64(block)*objstore.BlockSize); err != nil {
					t.Fatal(err)
				}
				w.Pass(400 * time.Millisecond)
			}
			d.Close()
			v.awaitStatus("the blocks have left", func(st manage.Status) bool { return st.Is == manage.Running })
			v.reads(lost, "after the evacuation")
			if snapshot {
				if verdict, _ := v.check(); len(verdict.Findings) != 1 || !strings.Contains(verdict.Findings[0], "offset 0 of vm:old;") {
					t.Errorf("the check finds %q", verdict.Findings)
				}
				v.shards[1].lose()
				v.name, v.data = "vm:old", old
				v.reads(lost, "the snapshot, without the old stripe")
			}
		})
	}
}

package world

import (
	"errors"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

var (
	churnCode  = flag.String("churn.code", "2:1", "the code of TestOverwritesInAFullCluster")
	churnNodes = flag.Int("churn.nodes", 3, "its nodes")
	churnMiB   = flag.Int("churn.mib", 0, "the size of its VDI; 0 skips the test")
	churnKiB   = flag.Int("churn.kib", 64, "the size of its writes")
)

// tightVDI is an encoded VDI of random bytes, and the guest that overwrites it.
type tightVDI struct {
	w      *World
	disk   *Disk
	want   []byte
	random *rand.ChaCha8
	fresh  int64 // what it took on the drives after its first encoding
}

// tight makes the VDI, and shrinks the drives until it fills so many percent of each.
func (w *World) tight(code string, mib int, percent int64) *tightVDI {
	v := &tightVDI{w: w, want: make([]byte, mib<<20), random: rand.NewChaCha8([32]byte{})}
	v.random.Read(v.want)
	v.disk = codesFill(w, manage.CreateRequest{Name: "vm", Code: code, Compress: new(false)}, v.want)
	w.Whole()
	codesCompact(w, "vm")
	v.fresh = v.stored()
	for _, m := range w.Machines() {
		w.leaveWritable(m, m.Node().Stores()[0].DataBytes()*(100-percent)/percent)
	}
	return v
}

// leaveWritable shrinks a machine's drive until guests can write so many more bytes to it.
func (w *World) leaveWritable(m *Machine, bytes int64) {
	s, capacity := m.Node().Stores()[0], int64(1<<30)
	for range 3 { // what the store keeps for itself depends on the size
		m.FS().SetCapacity(capacity, 0)
		if err := s.Checkpoint(); err != nil {
			w.T.Fatal(err)
		}
		w.Pass(time.Second)
		capacity += replica.RoomMargin + bytes - s.Space().Free
	}
}

// stored is the size of all plain blocks and shards.
func (v *tightVDI) stored() (bytes int64) {
	v.w.eachEngine(func(e *replica.Engine) {
		for _, h := range e.Holdings() {
			bytes += h.Bytes
		}
	})
	return bytes
}

// overwrite reports whether there was space.
func (v *tightVDI) overwrite(off, n int) bool {
	v.w.T.Helper()
	data := make([]byte, n)
	v.random.Read(data)
	_, err := v.disk.WriteAt(data, int64(off))
	if err == nil {
		copy(v.want[off:], data)
	} else if !errors.Is(err, syscall.ENOSPC) {
		v.w.T.Fatal(err)
	}
	return err == nil
}

func (v *tightVDI) shrinksTo(percent int64, when string) {
	v.w.T.Helper()
	for end := time.Now().Add(2 * time.Minute); v.stored() > v.fresh*percent/100; v.w.Pass(time.Second) {
		if time.Now().After(end) {
			v.w.T.Fatalf("%s the VDI takes %d %% of a fresh encoding, want at most %d %%", when, 100*v.stored()/v.fresh, percent)
		}
	}
	v.w.T.Logf("%s the VDI takes %d %% of a fresh encoding", when, 100*v.stored()/v.fresh)
	v.disk.Holds(v.want, 0, when)
}

// No stripe loses a quarter of its blocks, and the copies of the new ones do not fit.
func TestOverwritesGetTheSpaceOfDeadBlocks(t *testing.T) {
	Run(t, Options{Groups: 2}, func(t *testing.T, w *World) {
		v := w.tight("2:1", 16, 85)
		for off := 0; off < len(v.want); off += objstore.ObjectSize {
			if !v.overwrite(off, 900<<10) {
				t.Fatalf("no space at %d MiB", off>>20)
			}
		}
		v.shrinksTo(108, "at rest")
	})
}

// The primary gets no acknowledgements that would show the drive filling up.
func TestIdleGroupFreesDeadBlocksWhenAReplicaFills(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		v := w.tight("2:1", 4, 1)
		w.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "1s"}})
		v.overwrite(0, 512<<10)
		w.Pass(5 * time.Second)
		if got := 100 * v.stored() / v.fresh; got != 112 {
			t.Fatalf("with room the VDI takes %d %% of a fresh encoding, want 112 %%", got)
		}
		w.leaveWritable(w.machineOfNode(w.Map().PoolGroups(1)[0].Target[1]), 0)
		v.shrinksTo(101, "on a full replica")
	})
}

// Other files have taken so much that a holder refuses new stripes.
func TestStripesShrinkOnAFullHolder(t *testing.T) {
	for _, compact := range []bool{false, true} {
		Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
			v := w.tight("2:1", 12, 10)
			for off := 0; off < len(v.want); off += objstore.ObjectSize {
				v.overwrite(off, 900<<10)
			}
			full := w.Machine(0)
			for _, m := range w.Machines() {
				if !slices.Contains(w.Map().PoolGroups(1)[0].Target, m.Node().Self().Node) {
					full = m
				}
			}
			w.leaveWritable(full, -replica.RoomMargin*5/8)
			shards := func() int64 { return full.Node().Stores()[0].DataBytes() }
			before := shards()
			if compact {
				w.Machine(1).Admin().CompactVDI(w.Ctx, manage.VDIRequest{Name: "vm"}) // not all of it fits
			} else {
				w.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "1s"}})
			}
			w.Until(time.Minute, "the holder gains room", func() bool { return shards() < before*9/10 })
			v.disk.Holds(v.want, 0, "after the stripes have shrunk")
		})
	}
}

func TestCompactRewritesStripesWithFewDeadBlocks(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		v := w.tight("2:1", 4, 1)
		v.overwrite(0, 16*objstore.BlockSize)
		codesCompact(w, "vm")
		v.shrinksTo(100, "after compact")
	})
}

// The guest overwrites three times the size of its VDI, or tries to while a node is down.
func TestOverwritesInAFullCluster(t *testing.T) {
	if *churnMiB == 0 {
		t.Skip("scripts/test long overwrites runs it")
	}
	Run(t, Options{Nodes: *churnNodes, Groups: 8}, func(t *testing.T, w *World) {
		v, size := w.tight(*churnCode, *churnMiB, 80), *churnKiB<<10
		third := func() (refused int) {
			for range len(v.want) / size {
				if !v.overwrite(int(v.random.Uint64()%uint64(len(v.want)/size))*size, size) {
					refused++
				}
				time.Sleep(time.Duration(size) * time.Second / (4 << 20))
			}
			t.Logf("at %v: %d writes were refused", w.Now(), refused)
			return refused
		}
		if third() > 0 {
			t.Error("no space with all nodes")
		}
		away := w.Machine(*churnNodes - 1)
		away.Kill()
		third()
		away.Start()
		w.Until(time.Minute, "the node is back", func() bool { return w.AllServe() })
		if third() > 0 {
			t.Error("no space after the node's return")
		}
		w.Whole()
		v.shrinksTo(115, "at rest")
		codesCompact(w, "vm")
		v.shrinksTo(103, "after compact")
	})
}

// Guests that overwrite make the free space swing. That is no reason to wait.
func TestWritesFailOnAFullDriveThatGainsNothing(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		v := w.tight("2:1", 4, 1)
		m := w.machineOfNode(w.Map().PoolGroups(1)[0].Target[1])
		w.leaveWritable(m, -8<<20)
		v.overwrite(0, objstore.BlockSize) // its acknowledgement shows the free space
		done, total := make(chan bool), m.Node().Stores()[0].Space().Total
		go func() { done <- v.overwrite(0, objstore.BlockSize) }()
		for i := range int64(20) {
			m.FS().SetCapacity(total+i%2<<20, 0)
			w.Pass(time.Second)
		}
		select {
		case ok := <-done:
			if ok {
				t.Error("the write has found room")
			}
		default:
			t.Error("the write still waits")
			<-done
		}
	})
}

// The encoder needs the margin of the primary's drive too.
func TestGuestsLeaveTheEncoderItsReserve(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		v := w.tight("2:1", 4, 1)
		w.leaveWritable(w.machineOfNode(w.Map().PoolGroups(1)[0].Primary.Node), -8<<20)
		if v.overwrite(0, 1<<20) {
			t.Error("a write has used the margin")
		}
	})
}

func TestPreallocWarnsWhereItReservesNothing(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		a := w.Machine(0).Admin()
		create := func(r manage.CreateRequest, want string) {
			t.Helper()
			var warnings []string
			a.Observer.Warn = func(n manage.Notice) { warnings = append(warnings, n.Text) }
			r.Size, r.Prealloc = 1<<20, true
			if _, err := a.CreateVDI(w.Ctx, r); err != nil {
				t.Fatal(err)
			}
			if len(warnings) != min(len(want), 1) || !strings.Contains(strings.Join(warnings, ""), want) {
				t.Errorf("%s: the warnings are %q, want %q", r.Name, warnings, want)
			}
		}
		create(manage.CreateRequest{Name: "plain"}, "")
		create(manage.CreateRequest{Name: "compressed", Compress: new(true)}, "with 3 compressed copies: the zeros are compressed")
		create(manage.CreateRequest{Name: "raw", Code: "2:1", Compress: new(false)}, "each write takes 2 new copies")
		w.Propose(&state.Command{DefaultCopies: &state.DefaultCopies{Code: &shardCode21}})
		create(manage.CreateRequest{Name: "default"}, "with code 2:1: the zeros are compressed")
		create(manage.CreateRequest{Name: "copies", Copies: 3}, "")
	})
}

// A node may lead a group before its encoder has looked at the cluster map.
func TestAWriteWaitsForRoomOnAPrimaryThatHasJustStarted(t *testing.T) {
	Run(t, Options{Nodes: 5, Groups: 1}, func(t *testing.T, w *World) {
		v := w.tight("2:1", 4, 1)
		g := w.Map().PoolGroups(1)[0]
		replicas := []*Machine{w.machineOfNode(g.Target[0]), w.machineOfNode(g.Target[1])}
		if err := v.disk.Close(); err != nil {
			t.Fatal(err)
		}
		other := slices.IndexFunc(w.Machines(), func(m *Machine) bool { return !slices.Contains(replicas, m) })
		v.disk = w.Machine(other).Disk("vm")
		for _, m := range replicas {
			w.leaveWritable(m, -8<<20)
		}
		w.Kill(Kill, replicas...)
		w.Pass(5 * time.Second)
		for _, m := range replicas {
			m.Start()
		}
		began := time.Now()
		if !v.overwrite(0, 1<<20) && time.Since(began) < 10*time.Second {
			t.Errorf("the write was refused after %v", time.Since(began))
		}
		v.disk.Holds(v.want, 0, "after the write")
	})
}

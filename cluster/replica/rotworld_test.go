package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

const (
	// where an object's file has its first table, whose other place follows 3 blocks behind it,
	tableAt = 1 * objstore.BlockSize
	dataAt  = 256 * objstore.BlockSize
)

// filled is a disk of a few objects, all of which are in their files on all machines.
func filled(w *world.World) []byte {
	w.Create("alpha", 32<<20)
	d := w.Program("guest").Disk("alpha")
	data := make([]byte, 32<<20)
	rand.NewChaCha8([32]byte{1}).Read(data)
	if _, err := d.WriteAt(data, 0); err != nil {
		w.T.Fatal(err)
	}
	if err := d.Close(); err != nil {
		w.T.Error(err)
	}
	for _, m := range w.Machines() {
		for _, st := range m.Node().Stores() {
			if err := st.Checkpoint(); err != nil {
				w.T.Fatal(err)
			}
		}
	}
	return data
}

// scrubbing sets the speed of all scrubs, in bytes a second; at 1 they look at one object when they
// begin, and at no other.
func scrubbing(w *world.World, speed string) {
	w.Propose(&state.Command{Set: &state.Set{Key: "scrub-speed", Value: speed}})
	time.Sleep(3 * time.Second)
}

// objects are the names of a machine's object files that hold data.
func objects(m *world.Machine) (list []string) {
	for name, size := range m.FS().Files() {
		if strings.Contains(name, "/obj/") && size > dataAt {
			list = append(list, name)
		}
	}
	slices.Sort(list)
	return list
}

func flip(w *world.World, m *world.Machine, name string, at int64) {
	w.T.Helper()
	if err := m.FS().Flip(name, at*8+3); err != nil {
		w.T.Fatal(err)
	}
}

// found sums what the scrubs of a machine say.
func found(w *world.World, m *world.Machine) (bad, repaired uint64) {
	w.T.Helper()
	n, err := m.Admin().Node(w.Ctx)
	if err != nil {
		w.T.Fatal(err)
	}
	for _, d := range n.Self.Disks {
		bad += uint64(d.Scrub.Bad)
	}
	return bad, n.Self.Rot.Repaired
}

// A node comes back, and all its block tables have rotted. Its scrub finds out, and it gets every
// object back without leaving a set: here none may get smaller.
func TestLostTablesComeBackWhereTheyWere(t *testing.T) {
	world.Run(t, world.Options{MinCopies: 3, Groups: 4}, func(t *testing.T, w *world.World) {
		scrubbing(w, "1")
		filled(w)
		m := w.Machine(1)
		if err := m.Stop(); err != nil {
			t.Fatal(err)
		}
		lost := objects(m)
		for _, name := range lost {
			for side := range int64(2) {
				flip(w, m, name, tableAt+side*3*objstore.BlockSize+200)
			}
		}
		m.Start()
		w.Until(time.Minute, "it is in sync", w.WholeNow)
		time.Sleep(5 * time.Second)
		was := w.Map()
		scrubbing(w, "1T")
		w.Until(time.Minute, "it has every object back", func() bool {
			_, repaired := found(w, m)
			return repaired >= uint64(len(lost))
		})
		if len(lost) < 4 || w.Equal() != 4 {
			t.Errorf("%d objects, not all compared", len(lost))
		}
		for i, g := range w.Map().Groups {
			if g.Term != was.Groups[i].Term {
				t.Errorf("group %d: its set has changed: %+v, %+v", g.ID, was.Groups[i], g)
			}
		}
	})
}

// checked is what `sheep cluster check` gets to hear.
func checked(w *world.World) (repaired, left uint64, findings []string) {
	last := map[state.NodeID]manage.CheckEvent{}
	if err := w.Machine(0).Admin().Check(w.Ctx, false, nil, func(e manage.CheckEvent) {
		if e.Error != "" {
			w.T.Errorf("node %d: %s", e.Node, e.Error)
		}
		if e.Finding != "" {
			findings = append(findings, e.Finding)
		}
		if !e.End {
			last[e.Node] = e
		}
	}); err != nil {
		w.T.Fatal(err)
	}
	for _, e := range last {
		repaired, left = repaired+e.Repaired, left+e.Left
	}
	return repaired, left, findings
}

// Blocks, tables and whole files have gone bad on two of three nodes, whose scrubs are off. A check
// repairs all of it, and the next one finds nothing. A block that is bad everywhere is called so,
// and nothing else is.
func TestCheckRepairs(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		scrubbing(w, "1")
		data := filled(w)
		wrong := 0
		for i, m := range w.Machines()[1:] {
			m.Stop()
			for k, name := range objects(m) {
				switch {
				case k%4 == i:
					for b := range int64(20) {
						flip(w, m, name, dataAt+b*30*objstore.BlockSize)
						wrong++
					}
				case k%4 == i+1:
					for side := range int64(2) {
						flip(w, m, name, tableAt+side*3*objstore.BlockSize+200)
					}
					wrong++
				case k == 7:
					m.FS().Remove(name)
					wrong++
				}
			}
			m.Start()
			w.Until(time.Minute, "every group is whole", w.WholeNow)
		}
		time.Sleep(5 * time.Second)
		scrubs := uint64(0) // what they met when they began; a resync may have met something, too
		for _, m := range w.Machines() {
			_, n := found(w, m)
			scrubs += n
		}
		repaired, left, findings := checked(w)
		// an object that is copied from a replica whose blocks are bad has them bad, too, until
		// they are repaired
		most := uint64(wrong) + 20
		if repaired+scrubs > most || repaired == 0 || left != 0 || len(findings) > 0 {
			t.Errorf("%d were bad: %d repaired by scrubs, %d by the check, %d left, %q", wrong, scrubs, repaired, left, findings)
		}
		if repaired, left, findings = checked(w); repaired+left != 0 || len(findings) > 0 {
			t.Errorf("once more: %d repaired, %d left, %q", repaired, left, findings)
		}
		w.Equal()

		name := objects(w.Machine(0))[0]
		for _, m := range w.Machines() {
			flip(w, m, name, dataAt+100*objstore.BlockSize)
		}
		if repaired, left, findings = checked(w); repaired != 0 || left != 3 || len(findings) != 3 || !strings.Contains(findings[0], "no replica has a good copy") {
			t.Errorf("bad everywhere: %d repaired, %d left, %q", repaired, left, findings)
		}
		d := w.Program("reader").Disk("alpha")
		got, lost := make([]byte, objstore.BlockSize), 0
		for off := 0; off < len(data); off += len(got) {
			if _, err := d.ReadAt(got, int64(off)); err != nil {
				lost++
			} else if !bytes.Equal(got, data[off:][:len(got)]) {
				t.Fatalf("wrong bytes at %d", off)
			}
		}
		if lost != 1 {
			t.Errorf("%d blocks cannot be read", lost)
		}
	})
}

// The drive has damaged blocks and headers, and the page cache still has the right bytes. A check
// finds and repairs them, on a primary and on a secondary. An only copy is repaired from the cache.
func TestCheckReadsTheDrive(t *testing.T) {
	for _, nodes := range []int{3, 1} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			world.Run(t, world.Options{Nodes: nodes, Groups: 4}, func(t *testing.T, w *world.World) {
				scrubbing(w, "1")
				data, m := filled(w), w.Machine(0)
				files := objects(m)
				for _, name := range files {
					for _, at := range []int64{dataAt, dataAt + 500*objstore.BlockSize, 10} { // the last is in the header
						if err := m.FS().FlipBeneath(name, at*8); err != nil {
							t.Fatal(err)
						}
					}
				}
				if repaired, left, findings := checked(w); repaired != uint64(2*len(files)) || left != 0 || len(findings) > 0 {
					t.Errorf("%d blocks were bad: %d repaired, %d left, %q", 2*len(files), repaired, left, findings)
				}
				if headers, _ := found(w, m); headers < uint64(len(files)) {
					t.Errorf("%d of %d headers were found", headers, len(files))
				}
				time.Sleep(time.Minute)
				m.CutPower()
				m.Start()
				w.Until(time.Minute, "every group is whole", w.WholeNow)
				if repaired, left, findings := checked(w); repaired+left != 0 || len(findings) > 0 {
					t.Errorf("without the cache: %d repaired, %d left, %q", repaired, left, findings)
				}
				got := make([]byte, len(data))
				if _, err := w.Program("reader").Disk("alpha").ReadAt(got, 0); err != nil || !bytes.Equal(got, data) {
					t.Errorf("the data has changed: %v", err)
				}
			})
		})
	}
}

// A set of three may not get smaller, and its primary does not reach one member, which is in
// service. A block that is bad on the primary is read all the same, from the third; one that is bad
// on the third stays readable while its scrub asks for a repair, which would have to wait.
func TestRotWhileASetIsStalled(t *testing.T) {
	for _, bad := range []string{"primary", "secondary"} {
		t.Run(bad, func(t *testing.T) {
			world.Run(t, world.Options{Nodes: 5, Copies: 3, MinCopies: 3, Wire: world.Direct}, func(t *testing.T, w *world.World) {
				scrubbing(w, "1")
				data := filled(w)
				machines := map[state.Member]*world.Machine{}
				var leader state.Member
				for _, m := range w.Machines() {
					machines[m.Node().Self()] = m
					if m.Node().IsLeader() {
						leader = m.Node().Self()
					}
				}
				index := uint32(0)
				g := w.Map().Group(w.Map().GroupFor(w.Map().VDIs[0], index))
				for slices.Contains(g.InSync, leader) {
					index++
					g = w.Map().Group(w.Map().GroupFor(w.Map().VDIs[0], index))
				}
				primary := machines[g.Primary]
				others := slices.DeleteFunc(slices.Clone(g.InSync), func(m state.Member) bool { return m == g.Primary })
				rotten, silent := machines[others[0]], machines[others[1]]
				if bad == "primary" {
					rotten = primary
				}
				for _, name := range objects(rotten) {
					if strings.HasSuffix(name, fmt.Sprintf("%08x", index)) {
						flip(w, rotten, name, dataAt)
					}
				}
				w.Net.Cut(primary.Host, silent.Host)
				w.Net.Cut(silent.Host, primary.Host)
				time.Sleep(10 * time.Second)
				scrubbing(w, "1T")
				time.Sleep(time.Minute)
				if now := w.Map().Group(g.ID); now.Term != g.Term {
					t.Fatalf("the set was to be stalled: %+v, %+v", g, now)
				}
				d := w.Program("reader").Disk("alpha")
				read := make(chan error, 1)
				got := make([]byte, objstore.ObjectSize)
				go func() {
					_, err := d.ReadAt(got, int64(index)*objstore.ObjectSize)
					read <- err
				}()
				select {
				case err := <-read:
					if err != nil || !bytes.Equal(got, data[index*objstore.ObjectSize:][:objstore.ObjectSize]) {
						t.Errorf("read: %v", err)
					}
				case <-time.After(20 * time.Second):
					t.Error("a read waits for a replica that is away")
				}
				w.Net.HealAll()
				w.Until(5*time.Minute, "it is repaired afterwards", func() bool {
					n, repaired := found(w, rotten)
					return n > 0 && repaired == n
				})
				w.Whole()
			})
		})
	}
}

// Both replicas that are in sync have lost a block, and one that is away has it whole, though it
// missed other changes of the object. It comes back, and the block with it.
func TestGoodCopyComesBack(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		data := filled(w)
		away := w.Machine(2)
		away.Stop()
		w.Until(time.Minute, "the sets do without it", func() bool {
			return !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool { return len(g.InSync) > 2 })
		})
		for _, m := range w.Machines()[:2] {
			for _, name := range objects(m) {
				flip(w, m, name, dataAt+5*objstore.BlockSize)
			}
		}
		d := w.Program("writer").Disk("alpha")
		if _, err := d.ReadAt(make([]byte, objstore.BlockSize), 5*objstore.BlockSize); err == nil {
			t.Fatal("both copies are bad, and it is read")
		}
		for off := int64(0); off < int64(len(data)); off += objstore.ObjectSize {
			if _, err := d.WriteAt(bytes.Repeat([]byte{7}, objstore.BlockSize), off); err != nil {
				t.Fatal(err)
			}
			copy(data[off:], bytes.Repeat([]byte{7}, objstore.BlockSize))
		}
		time.Sleep(time.Minute)
		away.Start()
		w.Until(time.Minute, "it is back", w.WholeNow)
		got := make([]byte, len(data))
		if _, err := d.ReadAt(got, 0); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read: %v", err)
		}
		if _, left, findings := checked(w); left != 0 {
			t.Errorf("not repaired from it: %q", findings)
		}
		w.Equal()
	})
}

// A block that is bad on the old primary arrives whole. One that is bad everywhere stays bad.
func TestR25BadBlocks(t *testing.T) {
	world.Run(t, world.Options{Groups: 1}, func(t *testing.T, w *world.World) {
		scrubbing(w, "1")
		data := filled(w)
		for i, m := range w.Machines() {
			flip(w, m, objects(m)[0], dataAt)
			flip(w, m, objects(m)[0], dataAt+int64(1+i)*objstore.BlockSize)
		}
		w.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "alpha", Copies: 1}})
		w.Until(time.Minute, "the transfer ends", func() bool { return len(w.Map().Transfers) == 0 })
		d := w.Program("reader").Disk("alpha")
		d.Holds(data[objstore.BlockSize:], objstore.BlockSize, "after the transfer")
		if _, err := d.ReadAt(make([]byte, 1), 0); !errors.Is(err, syscall.EIO) {
			t.Errorf("read of the lost block: %v, want EIO", err)
		}
	})
}

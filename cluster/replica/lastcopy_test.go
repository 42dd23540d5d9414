package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// pair is a cluster with one group of two copies, on a and b. The first blocks of its disk d hold
// the twins 1 to 4, in their files on both.
type pair struct {
	*world.World
	a, b *world.Machine
	disk *world.Disk
	id   state.GroupID

	offersLost atomic.Bool
}

// withPair has a as the preferred primary if aLeads is set. The third node is a witness, unless the
// options have a Setup.
func withPair(t *testing.T, o world.Options, aLeads bool, f func(t *testing.T, p *pair)) {
	t.Helper()
	p := new(pair)
	if o.Copies, o.Groups, o.Disks = 2, 1, 2; o.Setup == nil {
		o.Setup = world.Witnesses("n2")
	}
	o.Intercept = func(m *world.Message) world.Fate {
		if m.Kind == wire.KindOffer && p.offersLost.Load() {
			return world.Lost
		}
		return world.Arrives
	}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		p.World = w
		scrubbing(w, "1")
		w.Create("d", 2*objstore.ObjectSize)
		g := w.Map().Groups[0]
		p.id = g.ID
		for _, m := range w.Machines() {
			if i := slices.Index(g.Target, m.Node().Self().Node); i >= 0 && (i == 0) == aLeads {
				p.a = m
			} else if i >= 0 {
				p.b = m
			}
		}
		p.disk = w.Program("guest").Disk("d")
		for b := range 4 {
			p.put(b, twin(byte(b+1)))
		}
		p.restart(p.a)
		p.restart(p.b)
		p.complete()
		f(t, p)
	})
}

func (p *pair) put(block int, data []byte) {
	p.T.Helper()
	_, err := p.disk.WriteAt(data, int64(block)*objstore.BlockSize)
	if err = errors.Join(err, p.disk.Flush()); err != nil {
		p.T.Fatal(err)
	}
}

func (p *pair) holds(block int, want []byte) {
	p.T.Helper()
	p.disk.Holds(want, int64(block)*objstore.BlockSize, fmt.Sprint("block ", block))
}

func (p *pair) lacks(block int) {
	p.T.Helper()
	got := fill(0)
	if _, err := p.disk.ReadAt(got, int64(block)*objstore.BlockSize); !errors.Is(err, syscall.EIO) {
		p.T.Errorf("block %d reads as %d: %v; want EIO", block, got[0], err)
	}
}

// restart leaves a node only what its files hold. between runs while it is stopped.
func (p *pair) restart(m *world.Machine, between ...func(*world.Machine)) {
	p.T.Helper()
	if p.a.Node() == nil { // otherwise m may be the first that is known to have ended
		p.Until(time.Minute, "a has left the set", func() bool { return len(p.Map().Group(p.id).InSync) == 1 })
	}
	if err := m.Stop(); err != nil {
		p.T.Log(err)
	}
	for _, f := range between {
		f(m)
	}
	m.Start()
	p.Until(time.Minute, "it serves", func() bool { return p.AllServe(m) && p.Served() })
}

// complete waits for two copies in sync, and for the preferred primary.
func (p *pair) complete() {
	p.T.Helper()
	p.Until(2*time.Minute, "the group has its copies", func() bool {
		g := p.Map().Group(p.id)
		return p.WholeNow() && g.Primary.Node == g.Target[0]
	})
}

// find returns where a machine's objects hold some bytes.
func find(m *world.Machine, data []byte) (name string, at int64) {
	for _, name := range objects(m) {
		f, err := m.FS().Open(name)
		if err != nil {
			continue
		}
		all := make([]byte, m.FS().Files()[name])
		f.ReadAt(all, 0)
		f.Close()
		if i := bytes.Index(all, data); i >= 0 {
			return name, int64(i)
		}
	}
	return "", 0
}

// spoil corrupts the block with these bytes.
func (p *pair) spoil(data []byte) func(*world.Machine) {
	return func(m *world.Machine) {
		name, at := find(m, data)
		flip(p.World, m, name, at+100)
	}
}

// spoilTables corrupts both places of the first table of the first object.
func (p *pair) spoilTables(m *world.Machine) {
	name, _ := find(m, twin(4))
	for side := range int64(2) {
		flip(p.World, m, name, tableAt+side*3*objstore.BlockSize+200)
	}
}

// copiesOn counts the drives of a machine that have the group.
func (p *pair) copiesOn(m *world.Machine) (n int) {
	for _, st := range m.Node().Stores() {
		if st.Err() == nil && st.Holds(objstore.GroupID(p.id)) {
			n++
		}
	}
	return n
}

// failDrive makes the drive with a's copy fail. The node's own files there still work.
func (p *pair) failDrive() {
	name, _ := find(p.a, twin(1))
	fail := fails("/" + strings.Split(name, "/")[1] + "/")
	p.a.Disturb(func(op, name string) error {
		if strings.HasSuffix(name, "/node.lock") {
			return nil
		}
		return fail(op, name)
	})
}

// repairDrive waits until the node has taken the drive back.
func (p *pair) repairDrive() {
	p.T.Helper()
	p.a.Disturb(nil)
	p.Until(10*time.Minute, "the drive is back", func() bool {
		stores := p.a.Node().Stores()
		return len(stores) == 2 && stores[0].Err() == nil && stores[1].Err() == nil
	})
	p.Pass(5 * time.Second)
}

func (p *pair) settleCopies(want int) {
	p.T.Helper()
	p.Until(2*time.Minute, "the outdated copy is deleted", func() bool { return p.copiesOn(p.a) == want })
	p.complete()
}

// A block goes bad on b, whose copy is the only one in sync. The copy on a returns in some way.
// Only the blocks that have not changed meanwhile are repaired from it, though all have the same
// checksum, and b remembers no entry.
func TestR34OlderCopyRepairsWhatIsCurrent(t *testing.T) {
	// diverge changes block 1, and has blocks 0 and 1 go bad.
	diverge := func(p *pair) {
		p.put(1, twin(11))
		p.put(2, twin(12))
		p.restart(p.b, p.spoil(twin(1)), p.spoil(twin(11)))
	}
	driveReturns := func(restarts bool) func(*pair) {
		return func(p *pair) {
			p.a.Kill()
			diverge(p)
			p.failDrive()
			p.a.Start()
			p.complete()
			p.lacks(0)
			p.offersLost.Store(restarts)
			p.repairDrive()
			if restarts {
				p.lacks(0)
				p.restart(p.a, func(*world.Machine) { p.offersLost.Store(false) })
			}
			p.settleCopies(1)
		}
	}
	for _, c := range []struct {
		name          string
		aLeads, spare bool
		run           func(*pair)
	}{
		{name: "its node returns", run: func(p *pair) {
			p.a.Kill()
			diverge(p)
			p.a.Start()
			p.complete()
		}},
		{name: "its drive returns", run: driveReturns(false)},
		{name: "its drive returns to the primary", aLeads: true, run: driveReturns(false)},
		{name: "its drive returns before a restart", run: driveReturns(true)},
		{name: "the group has moved on", spare: true, run: func(p *pair) {
			id := p.a.Node().Self().Node
			p.a.Kill()
			diverge(p)
			p.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Out: true, Drain: true}})
			p.complete()
			p.lacks(0)
			p.a.Start()
			p.Until(time.Minute, "it serves", func() bool { return p.AllServe() })
			p.settleCopies(0)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var o world.Options
			if c.spare {
				o.Setup = world.Witnesses()
			}
			withPair(t, o, c.aLeads, func(t *testing.T, p *pair) {
				c.run(p)
				p.holds(0, twin(1))
				p.lacks(1)
				p.holds(2, twin(12))
				p.put(1, twin(21))
				p.Whole()
			})
		})
	}
}

// The drive fails under a running node, which rebuilds the group from a copy with a bad block.
func TestR34FailedDriveHasTheLastGoodBlock(t *testing.T) {
	withPair(t, world.Options{}, true, func(t *testing.T, p *pair) {
		p.spoil(twin(1))(p.b)
		p.failDrive()
		p.put(9, fill(9))
		p.Pass(5 * time.Second)
		p.complete()
		p.lacks(0)
		p.repairDrive()
		p.settleCopies(1)
		p.holds(0, twin(1))
		p.Whole()
	})
}

// merge deletes a snapshot, and waits until b has merged it.
func (p *pair) merge(snap string, vid uint32) {
	p.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: snap}})
	p.Until(time.Minute, "the snapshot is merged", func() bool { return p.Map().VDI(vid) == nil })
}

// A snapshot was deleted meanwhile, so the blocks are in another layer than on the older copy. That
// also has their twins in a third layer, and one of those is bad.
func TestR34BlockThatAMergeHasMoved(t *testing.T) {
	for _, parts := range []bool{false, true} {
		t.Run(fmt.Sprint("in parts: ", parts), func(t *testing.T) {
			if parts {
				defer replica.ShortParts(1)()
			}
			withPair(t, world.Options{}, false, func(t *testing.T, p *pair) {
				p.Snapshot("d", "first")
				p.put(0, twin(10))
				p.put(1, twin(11))
				vid := p.Snapshot("d", "s")
				p.put(6, fill(6))
				p.a.Stop()
				p.put(7, fill(7))
				p.merge("s", vid)
				p.spoil(twin(2))(p.a)
				p.restart(p.b, p.spoil(twin(10)), p.spoil(twin(11)))
				p.a.Start()
				p.complete()
				p.holds(0, slices.Concat(twin(10), twin(11)))
			})
		})
	}
}

// setAside returns the finding about blocks that were set aside, or nil.
func (p *pair) setAside() *health.Finding {
	p.Pass(10 * time.Second)
	status, err := p.b.Admin().Status(p.Ctx)
	if err != nil {
		p.T.Fatal(err)
	}
	if i := slices.IndexFunc(status.Findings, func(f health.Finding) bool { return f.Code == health.BlocksSetAside }); i >= 0 {
		return &status.Findings[i]
	}
	return nil
}

// An object changes while a is away, and then loses its tables. a's blocks outlast the resync or
// the deletion of their copy, and a restart. No read returns them until a person says so.
func TestR34UnprovedBlocksAreSetAside(t *testing.T) {
	for name, returns := range map[string]func(*pair){
		"its node returns": func(p *pair) {
			p.a.Start()
			p.complete()
		},
		"its drive returns": func(p *pair) {
			p.failDrive()
			p.a.Start()
			p.complete()
			p.repairDrive()
			p.settleCopies(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, world.Options{}, false, func(t *testing.T, p *pair) {
				p.a.Kill()
				p.put(1, twin(11))
				p.restart(p.b, p.spoilTables)
				returns(p)
				p.restart(p.b)
				p.complete()
				p.lacks(0)
				p.put(2, twin(12))
				if f := p.setAside(); f == nil || !strings.Contains(f.Remedies[0].Text, "`sheep vdi recover d "+f.Subject.Name+"/aside`") {
					t.Fatalf("the finding is %+v", f)
				}
				p.b.RecoverAside(p.disk)
				p.holds(0, slices.Concat(twin(1), twin(2), twin(12), twin(4), fill(0)))
				p.Whole()
				for name := range p.b.FS().Files() {
					if strings.Contains(name, "/aside/") {
						p.b.FS().Remove(name)
					}
				}
				if f := p.setAside(); f != nil {
					t.Errorf("without the files: %+v", f)
				}
			})
		})
	}
}

func TestR20UnreadableTwin(t *testing.T) {
	withPair(t, world.Options{}, false, func(t *testing.T, p *pair) {
		p.a.Kill()
		p.put(1, twin(11))
		for _, st := range p.b.Node().Stores() {
			st.Checkpoint()
		}
		p.spoil(twin(1))(p.b)
		p.spoil(twin(11))(p.b)
		p.a.Start()
		p.complete()
		p.holds(0, twin(1))
		p.lacks(1)
	})
}

// The only copy has lost an object's table, and writes wait for a second copy.
func TestR35GroupIsRebuiltAroundALostTable(t *testing.T) {
	for heals, heal := range map[string]func(*pair) []byte{
		"an overwrite": func(p *pair) []byte {
			p.put(0, bytes.Repeat([]byte{7}, objstore.ObjectSize))
			return fill(7)
		},
		"a discard": func(p *pair) []byte {
			if err := p.disk.Do(&client.Op{Kind: wire.KindTrim, Len: objstore.ObjectSize}); err != nil {
				p.T.Fatal(err)
			}
			return fill(0)
		},
	} {
		t.Run(heals, func(t *testing.T) {
			withPair(t, world.Options{MinCopies: 2}, false, func(t *testing.T, p *pair) {
				p.put(objstore.BlocksPerObject, fill(8))
				p.restart(p.b, p.spoilTables, func(*world.Machine) {
					p.a.Stop()
					p.spoilTables(p.a)
					p.a.Start()
				})
				p.complete()
				p.put(objstore.BlocksPerObject+1, fill(9))
				p.put(2, fill(2))
				p.holds(2, fill(2))
				p.holds(objstore.BlocksPerObject, fill(8))
				p.lacks(0)
				p.lacks(100)
				p.holds(0, heal(p))
				p.Whole()
				p.Until(time.Minute, "the damage is forgotten", func() bool {
					return p.a.Node().Engine().Damaged()+p.b.Node().Engine().Damaged() == 0
				})
			})
		})
	}
}

// The group is rebuilt from a copy that has lost an object's table. The drive that returns still
// has the object, but not the block that was written since.
func TestR35OlderCopyRepairsAnObjectThatWasWrittenOff(t *testing.T) {
	withPair(t, world.Options{}, false, func(t *testing.T, p *pair) {
		p.a.Kill()
		p.restart(p.b, p.spoilTables)
		p.failDrive()
		p.a.Start()
		p.complete()
		p.put(1, twin(11))
		p.lacks(0)
		p.repairDrive()
		p.settleCopies(1)
		p.holds(0, slices.Concat(twin(1), twin(11), twin(3), twin(4), fill(0)))
		p.Whole()
	})
}

// One copy has lost the object's table, and the other one block of it.
func TestR35LostTableMeetsABadBlock(t *testing.T) {
	withPair(t, world.Options{}, false, func(t *testing.T, p *pair) {
		p.spoil(twin(2))(p.a)
		p.restart(p.b, p.spoilTables)
		p.complete()
		p.holds(0, twin(1))
		p.lacks(1)
		p.holds(2, twin(3))
	})
}

// A change of the number of copies would take a bad block out of the reach of the older copy.
func TestR34TransferWaitsForAnOlderCopy(t *testing.T) {
	withPair(t, world.Options{}, false, func(t *testing.T, p *pair) {
		p.a.Kill()
		p.put(1, twin(11))
		p.restart(p.b, p.spoil(twin(1)))
		p.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "d", Copies: 1}})
		p.Pass(20 * time.Second)
		p.a.Start()
		p.Until(5*time.Minute, "the transfer ends", func() bool { return len(p.Map().Transfers) == 0 })
		p.holds(0, twin(1))
	})
}

// No replica that took the entries is left when the drive returns: b has lost its tables too.
func TestR34AgesOutliveTheirReplica(t *testing.T) {
	withPair(t, world.Options{}, true, func(t *testing.T, p *pair) {
		p.a.Kill()
		p.put(1, twin(11))
		p.restart(p.b, p.spoil(twin(1)), p.spoil(twin(11)))
		p.failDrive()
		p.a.Start()
		p.complete()
		p.restart(p.b, p.spoilTables)
		p.put(2, twin(12))
		p.Until(time.Minute, "b has the object from a", func() bool {
			checked(p.World)
			return !slices.ContainsFunc(p.b.Node().Stores(), func(st *objstore.Store) bool { return st.Metrics().ObjectsDamaged > 0 })
		})
		p.repairDrive()
		p.settleCopies(1)
		p.holds(0, twin(1))
		p.lacks(1)
	})
}

// A copy of another history proves nothing, although its versions equal the group's. Its blocks are
// still not thrown away.
func TestR34DisownedCopyIsOffered(t *testing.T) {
	withPair(t, world.Options{Setup: world.Witnesses()}, false, func(t *testing.T, p *pair) {
		id := p.a.Node().Self().Node
		for _, st := range p.a.Node().Stores() {
			if st.Holds(objstore.GroupID(p.id)) {
				if err := errors.Join(st.Group(objstore.GroupID(p.id)).Disown(), st.SyncWait()); err != nil {
					t.Fatal(err)
				}
			}
		}
		p.a.Kill()
		p.restart(p.b, p.spoil(twin(1)))
		p.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Out: true, Drain: true}})
		p.complete()
		p.a.Start()
		p.Until(time.Minute, "it serves", func() bool { return p.AllServe() })
		p.settleCopies(0)
		p.lacks(0)
		for _, m := range p.Machines() {
			m.RecoverAside(p.disk)
		}
		p.holds(0, twin(1))
	})
}

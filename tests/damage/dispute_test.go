package damage

import (
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// These faults stand for those that nobody has thought of: the store cannot notice them.

// forgetWrites puts back an older version of the whole store.
func (s *site) forgetWrites(m *world.Machine) {
	s.must(revert(m.FS(), s.older[m], m.Dirs()...))
}

// forgetObjects leaves the store its logs, and no object.
func (s *site) forgetObjects(m *world.Machine) {
	s.editGroups(m, func(g *objstore.Group) {
		s.must(g.Objects(0, func(o objstore.ObjectInfo) bool { s.must(g.DeleteObject(o.Key)); return true }))
	})
}

// editGroups changes the store of a stopped node.
func (s *site) editGroups(m *world.Machine, edit func(*objstore.Group)) {
	store, err := objstore.Open(objstore.Config{Dir: drive, FS: m.FS(), Logger: slog.New(slog.DiscardHandler), SegmentBytes: 256 << 10, JournalBytesMax: 4 << 20, ReserveBytes: 1 << 20})
	s.must(err)
	for _, id := range store.Groups() {
		edit(store.Group(id))
	}
	s.must(store.Close())
}

// serveAlone has a node continue alone after a fault. It returns the nodes that are still off.
func (s *site) serveAlone(m *world.Machine, fault func(*site, *world.Machine)) []*world.Machine {
	s.blackout()
	fault(s, m)
	s.start(s.quorumWith(m)...)
	if wrong, _ := s.look(30 * time.Second); wrong == 0 {
		s.t.Fatal("the node has noticed the fault, so this tests nothing")
	}
	return s.Others(s.running()...)
}

func (s *site) awaitDispute() {
	s.t.Helper()
	s.finding(health.DataDisputed)
	time.Sleep(5 * time.Second)
	s.readsNothingWrong("during the dispute")
}

func TestR40CopyRefusesAResyncThatLacksItsWrites(t *testing.T) {
	for name, fault := range map[string]func(*site, *world.Machine){"writes": (*site).forgetWrites, "objects": (*site).forgetObjects} {
		t.Run(name, func(t *testing.T) {
			withSite(t, pair, 6, func(s *site) {
				s.start(s.serveAlone(s.Machine(0), fault)...)
				s.awaitDispute()
				if time.Sleep(time.Minute); s.reports(health.JobStalled) {
					s.t.Error("the status blames the refused resync on the node")
				}
				s.Blackout()
				s.awaitDispute()
				if f := s.finding(health.DataDisputed); stepsOf(f) != "force | manual force" {
					s.t.Errorf("the finding is %+v", f)
				}
				s.force()
				s.heal()
				s.readsAll("after the force")
			})
		})
	}
}

func TestR40ForceChoosesADisputingCopyThatIsInDoubt(t *testing.T) {
	withSite(t, pair, 6, func(s *site) {
		other := s.serveAlone(s.Machine(0), (*site).forgetWrites)[0]
		s.damage(other, harmNamed("reach/missing"))
		s.start(other)
		s.awaitDispute()
		s.force()
		s.heal()
		s.readsAll("after the force")
	})
}

func TestR40PersonMayKeepTheNewerWrites(t *testing.T) {
	withSite(t, pair, 6, func(s *site) {
		healthy := s.serveAlone(s.Machine(0), (*site).forgetWrites)[0]
		guest := s.guest()
		disk := guest.Disk("vm")
		for i, object := range s.model {
			copy(object, noise(s.rng, len(object)))
			_, err := disk.WriteAt(object, int64(i)*objstore.ObjectSize)
			s.must(err)
		}
		s.must(disk.Close())
		s.start(healthy)
		s.awaitDispute()
		healthy.Stop()
		s.force()
		s.start(healthy)
		s.heal()
		s.readsAll("after the force")
	})
}

// The copy has also missed the merge of a snapshot, and a backup of the faulty data.
func TestR40CopyRefusesItsDeletion(t *testing.T) {
	withSite(t, pair, 6, func(s *site) {
		s.snapshot("base")
		s.checkpoint()
		s.older[s.Machine(0)] = s.Machine(0).FS().Clone()
		s.write(journaled + 1)
		healthy := s.serveAlone(s.Machine(0), (*site).forgetWrites)[0]
		spare := s.Add()
		spare.Setup = func(o *daemon.Options) { o.Node.Join = []string{s.Machine(0).Host} }
		s.start(spare)
		s.await("the new node serves", func() bool { return s.AllServe(spare) })
		_, err := s.contact().Admin().DrainNode(s.Ctx, manage.NodeRequest{Node: healthy.Host + world.Port})
		s.must(err)
		s.await("the groups have all their copies", func() bool {
			return s.WholeNow() && !slices.ContainsFunc(s.Map().Groups, func(g *state.Group) bool { return len(g.InSync) < 2 })
		})
		s.await("the dead guest has lost the VDI", func() bool { return len(s.Map().Sessions) == 0 })
		late := s.snapshot("late")
		s.Propose(&state.Command{BackedUp: &state.BackedUp{Snapshots: []state.VidGen{{Vid: late.Vid, Gen: late.Gen}}}})
		s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: "base"}})
		s.await("the snapshot is merged", func() bool { return len(s.Map().Merged) > 0 })
		s.start(healthy)
		s.awaitDispute()
		for _, l := range s.force().Losses {
			if l.OlderFrom.IsZero() && l.Restored == 0 || !l.Backup.IsZero() {
				s.t.Errorf("the force reports %+v", l)
			}
		}
		s.heal()
		s.readsAll("after the force")
	})
}

func TestR40ShardsWaitForACopyThatMayDispute(t *testing.T) {
	p := coded
	p.options.Nodes = 5
	withSite(t, p, 1, func(s *site) {
		s.write(1) // all blocks, in a stripe that the older files do not know
		_, err := s.contact().Admin().CompactVDI(s.Ctx, manage.VDIRequest{Name: "vm"})
		s.must(err)
		s.write(journaled)
		faulty, healthy := s.membersOf(0)[0], s.membersOf(0)[1]
		s.set("rebuild-after", "10s")
		s.set("min-copies", "1")
		s.blackout()
		s.forgetWrites(faulty)
		s.start(s.Others(healthy)...)
		time.Sleep(2 * time.Minute)
		s.start(healthy)
		s.awaitDispute()
		s.force()
		s.readsAll("after the force")
	})
}

func TestR40GuardsTheLastFlushBeforeAShutdown(t *testing.T) {
	withSite(t, pair, 6, func(s *site) {
		s.shutDown()
		s.forgetWrites(s.Machine(0))
		s.start(s.Others(s.Machine(1))...)
		s.look(30 * time.Second)
		s.start(s.Machine(1))
		s.awaitDispute()
		s.force()
		s.readsAll("after the force")
	})
}

func TestR40GuardMovesToAnotherDrive(t *testing.T) {
	withSite(t, twoDrives(), 12, func(s *site) {
		m := s.Machine(1)
		guarded := func() (n int) {
			for _, store := range m.Node().Stores() {
				for _, id := range store.Groups() {
					if !store.Group(id).Flushed().IsZero() {
						n++
					}
				}
			}
			return n
		}
		time.Sleep(2 * time.Second)
		before := guarded()
		s.must(m.Admin().RemoveDisk(s.Ctx, second))
		s.await("the drive is removed", func() bool { return len(m.Node().Stores()) == 1 })
		if before == 0 || guarded() < before {
			s.t.Errorf("%d of %d copies know what was flushed", guarded(), before)
		}
	})
}

func TestR40ForceIsNotDisputed(t *testing.T) {
	withSite(t, pair, 6, func(s *site) {
		var before [][]byte
		for _, object := range s.model {
			before = append(before, slices.Clone(object))
		}
		s.ForceOlderCopy(func() {
			s.write(journaled + 1)
			time.Sleep(3 * time.Second)
		})
		s.model = before
		s.readsAll("after the force")
	})
}

// A node has both histories, on two drives. Whatever happens around the force, the chosen one
// survives.
func TestR40CopyOnASecondDriveDisputes(t *testing.T) {
	for name, decide := range map[string]func(*site, *world.Machine){
		"force": func(s *site, _ *world.Machine) { s.force() },
		"restart without an offer": func(s *site, m *world.Machine) {
			s.Kill(world.Power, s.Machine(0), m)
			s.start(m)
			s.force()
			s.start(s.Machine(0))
		},
		"the drive is away during the force": func(s *site, m *world.Machine) {
			m.Stop()
			hide(m, second)
			s.start(m)
			s.force()
			time.Sleep(5 * time.Second)
			m.Disturb(nil) // the choice has waited for the drive
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, twoDrives(), 12, func(s *site) {
				m, faulty := s.Machine(1), s.Machine(0)
				s.blackout()
				s.forgetWrites(faulty)
				hide(m, second)
				s.start(s.Machines()...)
				s.await("the first drive has the group", func() bool { return s.AllServe() && s.WholeNow() })
				if wrong, _ := s.look(30 * time.Second); wrong == 0 {
					s.t.Fatal("the node has noticed the fault, so this tests nothing")
				}
				m.Disturb(nil)
				s.awaitDispute()
				decide(s, m)
				s.heal()
				s.readsAll("after the force")
			})
		})
	}
}

const second = "/disk1"

func twoDrives() pool {
	p := pair
	p.options.Disks, p.options.Groups = 2, 16
	return p
}

// hide unmounts a drive, until Disturb(nil).
func hide(m *world.Machine, dir string) {
	m.Disturb(func(_, name string) error {
		if strings.HasPrefix(name, dir) {
			return fs.ErrNotExist
		}
		return nil
	})
}

// A replica cannot tell a deletion from a loss while its map is older than the primary's.
func TestR40LaggingMapCausesNoDispute(t *testing.T) {
	var lags atomic.Bool
	var drops atomic.Int64
	lagging := pair
	lagging.options.Intercept = func(m *world.Message) world.Fate {
		if m.Kind == wire.KindCopyDrop && !m.Answer && lags.Load() {
			m.Data[6]++ // the index of a much later map
			drops.Add(1)
		}
		return world.Arrives
	}
	withSite(t, lagging, 6, func(s *site) {
		lags.Store(true)
		s.start(s.serveAlone(s.Machine(0), (*site).forgetObjects)...)
		s.await("the deletions are repeated", func() bool { return drops.Load() > int64(2*len(s.model)) })
		if s.isDisputed() {
			s.t.Fatal("a replica has disputed by an older map")
		}
		lags.Store(false)
		s.awaitDispute()
		s.force()
		s.heal()
		s.readsAll("after the force")
	})
}

func (s *site) isDisputed() bool {
	return slices.ContainsFunc(s.Map().Groups, func(g *state.Group) bool { return len(g.Disputed) > 0 })
}

func (s *site) snapshot(tag string) *state.VDI {
	_, err := s.contact().Admin().TakeSnapshot(s.Ctx, manage.SnapshotRequest{Name: "vm", Tag: tag})
	s.must(err)
	all := s.Map().Snapshots("vm")
	return all[len(all)-1]
}

package damage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// lose has the first object's primary forget what f does, and continue without the other members,
// which it returns.
func (s *site) lose(f func()) (healthy []*world.Machine) {
	faulty, healthy := s.membersOf(0)[0], s.membersOf(0)[1:]
	s.set("min-copies", "1")
	s.checkpoint()
	s.older[faulty] = faulty.FS().Clone()
	f()
	time.Sleep(2500 * time.Millisecond)
	s.Map()
	s.Kill(world.Power)
	s.forgetWrites(faulty)
	s.start(s.Others(healthy...)...)
	time.Sleep(resumeWait + 5*time.Second)
	return healthy
}

// put writes one block of an object, and returns its bytes.
func (s *site) put(object, block int) []byte {
	guest, b := s.guest(), noise(s.rng, page)
	defer guest.Close()
	disk := guest.Disk("vm")
	_, err := disk.WriteAt(b, int64(object*objstore.ObjectSize+block*page))
	s.must(errors.Join(err, disk.Flush(), disk.Close()))
	return b
}

func (s *site) expect(object, block int, b []byte) { copy(s.model[object][block*page:], b) }

func (s *site) merge(tag string) {
	s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: tag}})
	s.await("the snapshot is merged", func() bool { return len(s.Map().Deleted()) == 0 })
}

func (s *site) compact(name string) {
	_, err := s.contact().Admin().CompactVDI(s.Ctx, manage.VDIRequest{Name: name})
	s.must(err)
}

// lossesOf has each VDI's blocks that are restored, replaced and given up.
func lossesOf(p manage.ForcePlan) string {
	var list []string
	for _, l := range p.Losses {
		list = append(list, fmt.Sprint(l.VDI, " ", l.Restored/page, l.Replaced/page, (l.GivenUp+l.Older+l.Gone)/page))
	}
	slices.Sort(list)
	return strings.Join(list, ", ")
}

// inOneGroup has five nodes, so that one member can continue alone.
func inOneGroup(p pool) pool {
	p.options.Nodes, p.options.Groups = 5, 1
	return p
}

func TestR40DisputeCostsOnlyTheLostBlocks(t *testing.T) {
	for _, p := range []pool{pair, inOneGroup(five), inOneGroup(coded)} {
		for _, restore := range []bool{true, false} {
			t.Run(fmt.Sprint(p.name, ",restore=", restore), func(t *testing.T) {
				withSite(t, p, 2, func(s *site) { s.disputeBesideOthers(restore) })
			})
		}
	}
}

func (s *site) disputeBesideOthers(restore bool) {
	others := []*bystander{s.bystander("db")}
	s.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "vm", Size: bystanderObjects * objstore.ObjectSize}})
	base := s.snapshot("base")
	s.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "base", New: "clone"}})
	others = append(others, s.bystander("clone")) // it has the same objects
	var lost [2][]byte
	healthy := s.lose(func() { lost = [2][]byte{s.put(0, 1), s.put(0, 2)} })
	others = append(others, s.bystander("fresh"))
	for _, b := range others {
		b.write()
	}
	s.expect(0, 2, s.put(0, 2))
	s.expect(0, 3, s.put(0, 3))
	s.expect(1, 1, s.put(1, 1))
	late := s.snapshot("late")
	s.start(healthy...)
	s.awaitDispute()
	if f := s.finding(health.DataDisputed); !slices.Equal(f.VDIs, []string{"vm", late.Address()}) {
		s.t.Errorf("the finding names %v", f.VDIs)
	}
	if _, unread := s.look(time.Second); unread != 1 {
		s.t.Errorf("%d objects wait", unread)
	}
	for _, b := range others {
		b.write()
	}
	want := "0 0 2"
	if restore {
		want = "2 1 0"
		s.expect(0, 1, slices.Concat(lost[:]...))
	} else {
		s.Kill(world.Power, healthy...)
		time.Sleep(10 * time.Second)
	}
	others[1].writeDuring(func() {
		if got := lossesOf(s.force()); got != "vm "+want+", "+late.Address()+" "+want {
			s.t.Errorf("the force reports %s", got)
		}
		s.start(healthy...)
		s.await("the dispute ends", func() bool { return !s.isDisputed() })
	})
	s.heal()
	s.readsAll("after the force")
	for _, b := range others {
		b.hasAll("after the force")
	}
	if m := s.Map(); m.VDI(base.Vid).Altered != 0 || m.VDI(late.Vid).Altered == 0 {
		s.t.Error("only the later snapshot should be altered")
	}
}

// Not only guests' writes can be lost, and the layers need not stay what they were.
func TestR40RestoresEveryKindOfEntry(t *testing.T) {
	nothing := func(*site) {}
	write := func(s *site) { s.expect(0, 1, s.put(0, 1)) }
	snapshot := func(s *site) { s.snapshot("a") }
	for name, c := range map[string]struct {
		pool                        pool
		before, lost, since, during func(*site)
	}{
		"a discard": {pair, nothing, func(s *site) {
			disk := s.guest().Disk("vm")
			s.must(errors.Join(disk.Do(&client.Op{Kind: wire.KindTrim, Off: page, Len: 2 * page}), disk.Flush(), disk.Close()))
			s.expect(0, 1, make([]byte, 2*page))
		}, nothing, nothing},
		"a merge":                 {pair, snapshot, func(s *site) { s.merge("a") }, nothing, nothing},
		"a layer that was merged": {pair, nothing, write, func(s *site) { snapshot(s); s.merge("a") }, nothing},
		"a layer that is deleted": {pair, nothing, write, snapshot, func(s *site) {
			s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: "a"}})
			time.Sleep(10 * time.Second)
		}},
		"too few copies": {inOneGroup(five), nothing, write, nothing, func(s *site) { s.set("min-copies", "2") }},
		"a new stripe":   {inOneGroup(coded), nothing, func(s *site) { s.write(1); s.compact("vm"); s.write(2) }, nothing, nothing},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, c.pool, 1, func(s *site) {
				c.before(s)
				healthy := s.lose(func() { c.lost(s) })
				c.since(s)
				s.expect(0, 40, s.put(0, 40))
				s.start(healthy...)
				s.awaitDispute()
				c.during(s)
				if plan := s.force(); plan.Decided != len(plan.Groups) {
					s.t.Errorf("the force reports %+v", plan)
				}
				s.heal()
				s.readsAll("after the force")
			})
		})
	}
}

func TestR40DisputeWithoutADifferenceEnds(t *testing.T) {
	withSite(t, pair, 1, func(s *site) {
		healthy := s.lose(s.bystander("scratch").write)
		s.NoTrash()
		s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "scratch"}})
		s.write(journaled + 1)
		s.start(healthy...)
		s.heal()
		s.readsAll("without a force")
		if !slices.ContainsFunc(s.Map().Groups, func(g *state.Group) bool { return g.Settled != nil }) {
			s.t.Error("there was no dispute, so this tests nothing")
		}
	})
}

func TestR40RestoreOutlastsAPowerCut(t *testing.T) {
	var fetches atomic.Int64
	p := inOneGroup(five)
	p.options.Intercept = func(m *world.Message) world.Fate {
		if m.Kind == wire.KindFetch && !m.Answer && fetches.Add(1) == 8 {
			return world.Lost
		}
		return world.Arrives
	}
	withSite(t, p, 2, func(s *site) {
		healthy := s.lose(func() { s.write(journaled + 1) })
		s.start(healthy[0])
		s.awaitDispute()
		s.force()
		if time.Sleep(2 * time.Second); fetches.Load() != 8 || !s.isDisputed() {
			s.t.Fatalf("the restore is not stuck, after %d blocks", fetches.Load())
		}
		s.Kill(world.Power, s.running()...)
		s.start(s.Others(healthy[1])...)
		s.readsAll("after the power cut")
		s.write(journaled + 1)
		s.start(healthy[1]) // it has the same lost writes, and must not bring them up again
		s.heal()
		s.readsAll("in the end")
	})
}

// Maps, backups and large zeros skip the objects of which the primary has nothing.
func TestR40LostObjectIsNotVacant(t *testing.T) {
	withSite(t, pair, 1, func(s *site) {
		const size = 32 * objstore.ObjectSize
		s.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "vm", Size: size}})
		s.start(s.lose(func() { s.put(20, 0) })...)
		s.awaitDispute()
		disk := s.guest().Disk("vm")
		var zeroing errgroup.Group
		zeroing.Go(func() error { return errors.Join(disk.Do(&client.Op{Kind: wire.KindZero, Len: size}), disk.Flush()) })
		s.force()
		s.must(zeroing.Wait())
		disk.Holds(make([]byte, page), 20*objstore.ObjectSize, "after it was zeroed")
	})
}

// Encoding hides when a block was written, but its layer shows that the clone wrote it.
func TestR40CloneKeepsItsEncodedWrites(t *testing.T) {
	withSite(t, inOneGroup(coded), 1, func(s *site) {
		healthy := s.lose(func() { s.expect(0, 1, s.put(0, 1)) })
		s.snapshot("a")
		s.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "a", New: "clone"}})
		s.NoTrash()
		s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: "a"}})
		s.set("rebuild-after", "10s")
		time.Sleep(time.Minute)
		disk, own := s.guest().Disk("clone"), noise(s.rng, usedBytes)
		_, err := disk.WriteAt(own, 0)
		s.must(errors.Join(err, disk.Flush()))
		s.compact("clone")
		s.start(healthy...)
		s.awaitDispute()
		s.force()
		s.heal()
		s.readsAll("after the force")
		disk.Holds(own, 0, "after the force")
	})
}

// The drive that has forgotten writes is the likeliest to fail next.
func TestR40DriveGoesDuringTheDispute(t *testing.T) {
	withSite(t, twoDrives(), 12, func(s *site) {
		db, faulty := s.bystander("db"), s.membersOf(0)[0]
		s.start(s.lose(func() { s.write(journaled + 1) })...)
		s.awaitDispute()
		db.write()
		faulty.Stop()
		hide(faulty, second)
		s.start(faulty)
		if r := s.finding(health.DataLost).Remedies[0]; r.Loses || !strings.Contains(r.Text, "mount") {
			s.t.Errorf("the first remedy is %+v", r)
		}
		faulty.Disturb(nil)
		s.await("the drive is back", func() bool { return !s.reports(health.DataLost) })
		s.force()
		db.hasAll("after the force")
		s.heal()
		s.readsAll("after the force")
	})
}

// A patch holds blocks from before and after the copies parted. Large LSNs are rounded besides.
func TestR40LaterWriteStaysIfItsBlockWasNotLost(t *testing.T) {
	for _, c := range []struct {
		lsn     uint64
		patched bool
	}{{1 << 10, true}, {1<<20 - 1<<10, false}, {1<<20 - 1<<10, true}} { // the large ones have units of 16
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			withSite(t, pair, 1, func(s *site) {
				s.skipTo(c.lsn)
				s.expect(0, 5, s.put(0, 5))
				s.checkpoint()
				s.put(0, 1)
				healthy := s.lose(func() {
					for range 50 {
						s.expect(0, 2, s.put(0, 2))
					}
					if c.patched {
						s.checkpoint()
					}
				})
				for range 16 {
					s.expect(0, 1, s.put(0, 1))
				}
				s.start(healthy...)
				s.awaitDispute()
				if got := lossesOf(s.force()); got != "vm 1 0 0" {
					s.t.Errorf("the force reports %s", got)
				}
				s.heal()
				s.readsAll("after the force")
			})
		})
	}
}

// skipTo gives all groups a long log.
func (s *site) skipTo(lsn uint64) {
	members := slices.DeleteFunc(s.running(), func(m *world.Machine) bool { return len(m.Node().Stores()) == 0 })
	s.shutDown()
	for _, m := range members {
		s.editGroups(m, func(g *objstore.Group) {
			s.must(errors.Join(g.SetSyncing(), g.EndSyncing(objstore.Number{Term: g.Last().Term, LSN: lsn})))
		})
	}
	s.start(s.Machines()...)
	s.followRemedies()
}

// The disputing copy has lost the object in question, so nothing tells what differs.
func TestR40PreviewOfCopiesThatCannotBeCompared(t *testing.T) {
	for _, replace := range []bool{true, false} {
		t.Run(fmt.Sprint("replace=", replace), func(t *testing.T) {
			p := pair
			p.options.Groups = 1
			withSite(t, p, 1, func(s *site) {
				healthy := s.lose(func() { s.put(0, 1); s.checkpoint() })[0]
				s.takeObjects(healthy)
				db := s.bystander("db")
				db.write()
				_, err := s.contact().Admin().TakeSnapshot(s.Ctx, manage.SnapshotRequest{Name: "db", Tag: "late"})
				s.must(err)
				s.start(healthy)
				s.awaitDispute()
				if r := s.finding(health.DataDisputed).Remedies; len(r) != 3 || r[0].Loses || !strings.Contains(r[2].Text, "ALL VDIs") {
					s.t.Fatalf("the remedies are %+v", r)
				}
				if !replace {
					healthy.Stop()
					s.force()
					db.hasAll("after the force")
					s.readsAll("after the force")
					return
				}
				plan := s.force()
				for _, v := range s.Map().VDIs {
					named := func(l manage.Loss) bool { return l.VDI == v.Address() && l.Older == v.Size && l.Snapshot == "" }
					if !slices.ContainsFunc(plan.Losses, named) {
						s.t.Errorf("the force hides what %s loses: %+v", v.Address(), plan)
					}
				}
			})
		})
	}
}

// The disputing node decides what a force does, and may stop or start while a person reads.
func TestR40ForceDoesOnlyWhatWasConfirmed(t *testing.T) {
	withSite(t, pair, 1, func(s *site) {
		faulty := s.membersOf(0)[0]
		healthy := s.lose(func() { s.expect(0, 1, s.put(0, 1)) })
		s.start(healthy...)
		s.awaitDispute()
		for _, meanwhile := range []func(){func() { s.Kill(world.Power, healthy...) }, func() { s.start(healthy...) }} {
			admin := faulty.Admin()
			admin.Observer.Confirm = func(manage.Notice) error { meanwhile(); time.Sleep(10 * time.Second); return nil }
			plan, err := admin.ForceRecovery(s.Ctx, manage.ForceRequest{})
			if admin.Observer.Confirm = nil; !errors.Is(err, state.ErrStale) {
				s.t.Fatalf("the force was confirmed for %q, and returns %v", lossesOf(plan), err)
			}
		}
		s.force()
		s.heal()
		s.readsAll("after the force")
	})
}

package damage

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var single = pool{"single", world.Options{Nodes: 1, Groups: 2}, false}

func harmNamed(name string) harm {
	all := harms()
	return all[slices.IndexFunc(all, func(h harm) bool { return h.name == name })]
}

// stepsOf lists the operations of a finding's remedies.
func stepsOf(f health.Finding) string {
	var list []string
	for _, r := range f.Remedies {
		for _, op := range r.Steps {
			list = append(list, string(op.Kind))
		}
		list = append(list, "|")
	}
	return strings.TrimSuffix(strings.Join(list, " "), " |")
}

func (s *site) readsNothing(when string) {
	s.t.Helper()
	if _, unread := s.look(time.Second); unread != len(s.model) {
		s.t.Fatalf("%s, %d objects are served", when, len(s.model)-unread)
	}
}

func TestR39CopyInDoubtWaitsForTheHealthyOne(t *testing.T) {
	for _, name := range []string{"catalog/one-page", "journal/record-garbled", "journal/older"} {
		t.Run(name, func(t *testing.T) {
			withSite(t, pair, 6, func(s *site) {
				damaged, healthy := s.Machine(0), s.Machine(1)
				s.blackout()
				s.damage(damaged, harmNamed(name))
				for range 2 { // the doubt outlasts a restart
					damaged.Kill()
					s.start(s.Others(healthy)...)
					time.Sleep(resumeWait + 5*time.Second)
					s.readsNothing("with the damaged node alone")
				}
				if f := s.finding(health.DataInDoubt); stepsOf(f) != "start | force" || !strings.Contains(f.Remedies[0].Text, healthy.Host) {
					s.t.Errorf("the finding is %+v", f)
				}
				s.start(healthy)
				s.heal()
				s.await("the doubt ends", func() bool { return !damaged.Node().Stores()[0].InDoubt() })
				healthy.Kill()
				s.readsAll("from the repaired node")
			})
		})
	}
}

// Otherwise the node that stopped last would have the only copies that count.
func TestShutdownKeepsAllMembers(t *testing.T) {
	withSite(t, pair, 1, func(s *site) {
		for range 4 {
			s.shutDown()
			s.start(s.Others(s.Machine(1))...)
			s.readsAll("without the second server")
			s.start(s.Machine(1))
			s.heal()
		}
	})
}

func TestR39TornEndIsNoDamage(t *testing.T) {
	for seed := range uint64(3) {
		p := pair
		p.options.Seed = seed
		withSite(t, p, 6, func(s *site) {
			s.blackout()
			s.start(s.Others(s.Machine(1))...)
			s.readsAll("with one server")
		})
	}
}

// Without its reach, a store is in doubt although it has everything.
func TestR39ForceTakesTheFurthestCopyInDoubt(t *testing.T) {
	for better := range 2 {
		withSite(t, pair, 6, func(s *site) {
			s.blackout()
			s.damage(s.Machine(better), harmNamed("reach/missing"))
			s.damage(s.Machine(1-better), harmNamed("journal/missing"))
			s.start(s.Machines()...)
			s.finding(health.DataInDoubt)
			s.readsNothing("with both copies in doubt")
			if f := s.finding(health.DataInDoubt); stepsOf(f) != "manual | force" {
				s.t.Errorf("the finding is %+v", f)
			}
			if plan := s.force(); plan.Incomplete == 0 || strings.Contains(plan.Affected(), "zeros") {
				s.t.Errorf("the result is %+v: %s", plan, plan.Affected())
			}
			s.heal()
			s.readsAll("after the force")
		})
	}
}

// The damaged node has left the set last, and its resync has only begun.
func TestR39ForcePrefersAWholeOlderCopy(t *testing.T) {
	t.Run("in doubt", func(t *testing.T) { forceDuringResync(t, "catalog/one-page") })
	t.Run("on a replaced drive", func(t *testing.T) { forceDuringResync(t, "catalog/missing") })
}

func forceDuringResync(t *testing.T, harm string) {
	var stalls atomic.Bool
	p := five
	p.options.MinCopies = 1
	p.options.Intercept = func(m *world.Message) world.Fate {
		if m.Kind == wire.KindCopyEnd && !m.Answer && stalls.Load() {
			return world.Lost
		}
		return world.Arrives
	}
	withSite(t, p, 1, func(s *site) {
		members := s.membersOf(0)
		last, damaged, whole := members[0], members[1], members[2]
		for _, m := range []*world.Machine{whole, damaged} {
			m.Stop()
			time.Sleep(5 * time.Second)
		}
		stalls.Store(true)
		s.damage(damaged, harmNamed(harm))
		s.start(damaged)
		if time.Sleep(10 * time.Second); s.reports(health.DriveFailed) {
			s.replaceDrive(s.finding(health.DriveFailed))
			time.Sleep(10 * time.Second)
		}
		s.guest().Disk("vm").WriteAt(noise(s.rng, page), usedBytes) // the damaged copy gets an entry
		time.Sleep(time.Second)
		last.Kill()
		damaged.Stop()
		s.start(damaged, whole)
		time.Sleep(10 * time.Second)
		stalls.Store(false)
		s.force()
		s.readsAll("after the force")
	})
}

// The files that the catalog has forgotten take the room that the resync needs.
func TestR39FullDriveInDoubtIsResynced(t *testing.T) {
	withSite(t, pair, 6, func(s *site) {
		m := s.Machine(0)
		s.Create("large", 32<<20)
		disk := s.guest().Disk("large")
		for at := range int64(32) {
			_, err := disk.WriteAt(bytes.Repeat([]byte{1}, 1<<20), at<<20)
			s.must(err)
		}
		s.must(disk.Close())
		s.checkpoint()
		m.FS().SetCapacity(1<<30, 0)
		time.Sleep(time.Second)
		free := m.Node().Stores()[0].Space().Free
		m.Stop()
		s.damage(m, harmNamed("catalog/one-page"))
		m.FS().SetCapacity(1<<30-free+state.WriteMargin, 0)
		s.NoTrash()
		s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "large"}})
		s.start(m)
		s.heal()
		s.await("the forgotten files are gone", func() bool { return m.Node().Stores()[0].Space().Free > state.WriteMargin+16<<20 })
		s.Machine(1).Stop()
		s.readsAll("from the repaired node")
	})
}

func TestR39ReturnedDriveDoesNotReplaceACopyInDoubt(t *testing.T) {
	withSite(t, twoDrives(), 12, func(s *site) {
		m, healthy := s.Machine(0), s.Machine(1)
		m.Stop()
		hide(m, second)
		s.start(m)
		s.await("the first drive has all groups", func() bool { return s.AllServe() && s.WholeNow() })
		s.write(journaled + 1)
		s.shutDown()
		s.damage(m, harmNamed("catalog/one-page"))
		m.Disturb(nil)
		s.start(s.Others(healthy)...)
		time.Sleep(30 * time.Second)
		s.readsNothing("with the outdated drive back")
		s.start(healthy)
		s.heal()
		s.readsAll("in the end")
	})
}

func TestR39DriveInDoubtIsNotRemoved(t *testing.T) {
	withSite(t, twoDrives(), 12, func(s *site) {
		m, healthy := s.Machine(0), s.Machine(1)
		s.shutDown()
		s.must(replace(m.FS(), second+"/catalog", read(m.FS(), second+"/catalog")[:page]))
		s.start(s.Others(healthy)...)
		s.finding(health.DataInDoubt)
		if err := m.Admin().RemoveDisk(s.Ctx, second); err == nil || !strings.Contains(err.Error(), "files are damaged") {
			s.t.Fatalf("the removal: %v", err)
		}
		s.start(healthy)
		s.heal()
		s.await("the drive may be removed", func() bool { return m.Admin().RemoveDisk(s.Ctx, second) == nil })
		s.readsAll("in the end")
	})
}

func TestReturnedCopyEndsTheDamageFinding(t *testing.T) {
	withSite(t, pair, 6, func(s *site) {
		s.set("scrub-speed", "1")
		s.shutDown()
		s.damage(s.Machine(0), harmNamed("object/block-garbled"))
		s.start(s.Others(s.Machine(1))...)
		s.look(30 * time.Second)
		s.finding(health.DataDamaged)
		s.start(s.Machine(1))
		if time.Sleep(15 * time.Second); s.reports(health.DataDamaged) {
			s.t.Error("the block counts as lost, although a copy in sync has it")
		}
	})
}

// Whether the whole drive is hidden or only its objects, none of them is written off.
func TestFilesThatAreHiddenForAMoment(t *testing.T) {
	for hidden, objects := range map[string]int{drive: 6, drive + "obj": 40} {
		t.Run(hidden, func(t *testing.T) {
			withSite(t, pair, objects, func(s *site) {
				s.set("scrub-speed", "1")
				s.shutDown()
				s.start(s.Machines()...)
				s.await("the cluster serves", func() bool { return s.AllServe() && s.WholeNow() })
				for _, m := range s.Machines()[:2] {
					m.Disturb(func(op, name string) error {
						if (op == "open" || op == "readdir") && strings.HasPrefix(name, hidden) && !strings.Contains(name, "epoch") {
							return fs.ErrNotExist
						}
						return nil
					})
				}
				s.readsNothingWrong("while they are hidden")
				for _, m := range s.Machines()[:2] {
					if m.Disturb(nil); len(formerRecords(m)) > 0 {
						s.t.Errorf("%s has written objects off", m.Host)
					}
				}
				s.readsAll("when they are back")
			})
		})
	}
}

// takeObjects removes the files of all objects, as fsck does when it moves them to lost+found.
func (s *site) takeObjects(m *world.Machine) (putBack func()) {
	before := m.FS().Clone()
	s.must(errors.Join(removeAll(m.FS(), drive+"obj"), m.FS().Mkdir(drive+"obj")))
	return func() {
		for name := range before.Files() {
			if strings.HasPrefix(name, drive+"obj/") {
				s.must(replace(m.FS(), name, read(before, name)))
			}
		}
	}
}

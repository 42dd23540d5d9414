package damage

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func oneGroup(p pool) pool {
	p.options.Groups = 1
	return p
}

// preventListing keeps a node from ever listing its objects' files.
func preventListing(m *world.Machine) {
	m.Disturb(func(op, name string) error {
		if op == "readdir" && strings.HasPrefix(name, drive+"obj/") {
			return syscall.EMFILE
		}
		return nil
	})
}

// The damaged members have the longer log. A checkpoint has taken their last writes, so neither the
// replay nor the listing tells them of the damage.
func TestR39IncompleteCopyDropsNoAbsentMember(t *testing.T) {
	for _, c := range []struct {
		pool    pool
		harm    string
		damaged int
	}{
		{pair, "object/missing", 1},
		{pair, "object/one-page", 1},
		{five, "obj-folder/half-missing", 1},
		{three, "obj-folder/missing", 2},
	} {
		t.Run(fmt.Sprint(c.pool.name, "/", c.harm), func(t *testing.T) {
			withSite(t, oneGroup(c.pool), 6, func(s *site) {
				s.set("scrub-speed", "1")
				damaged, healthy := s.membersOf(0)[:c.damaged], s.membersOf(0)[c.damaged:]
				s.leaveUnanswered(damaged...)
				s.checkpoint()
				s.Kill(world.Power)
				for _, m := range damaged {
					s.damage(m, harmNamed(c.harm))
				}
				if c.damaged == 1 {
					preventListing(damaged[0])
				}
				s.start(s.Others(healthy...)...)
				time.Sleep(resumeWait + 10*time.Second)
				if f := s.finding(health.DataInDoubt); !strings.Contains(f.Remedies[0].Text, healthy[0].Host) {
					s.t.Errorf("the finding is %+v", f)
				}
				damaged[0].Disturb(nil)
				s.start(healthy[0])
				s.readsAll("with a healthy member back")
				s.heal()
			})
		})
	}
}

func TestR39CompleteCopyResumesWithoutItsListing(t *testing.T) {
	withSite(t, oneGroup(pair), 6, func(s *site) {
		m, away := s.membersOf(0)[0], s.membersOf(0)[1]
		s.leaveUnanswered(m)
		s.Kill(world.Power)
		preventListing(m)
		s.start(s.Others(away)...)
		time.Sleep(resumeWait + 5*time.Second)
		if wrong, unread := s.look(time.Second); wrong+unread > 0 || m.Node().Stores()[0].Listed() {
			s.t.Fatalf("%d objects are wrong, and %d wait; or the listing has ended", wrong, unread)
		}
		s.write(journaled + 1)
		m.Disturb(nil)
	})
}

func TestR39FailoverAwaitsNoListing(t *testing.T) {
	withSite(t, oneGroup(pair), 6, func(s *site) {
		primary, m := s.membersOf(0)[0], s.membersOf(0)[1]
		m.Stop()
		preventListing(m)
		s.start(m)
		s.followRemedies()
		primary.Kill()
		if wrong, unread := s.look(5 * time.Second); wrong+unread > 0 || m.Node().Stores()[0].Listed() {
			s.t.Fatalf("%d objects are wrong, and %d wait; or the listing has ended", wrong, unread)
		}
		m.Disturb(nil)
	})
}

func TestR39IncompleteCopyContinuesWithoutTheAbsentMember(t *testing.T) {
	for _, by := range []string{"force", "files"} {
		t.Run(by, func(t *testing.T) {
			withSite(t, oneGroup(pair), 6, func(s *site) {
				m, away := s.membersOf(0)[0], s.membersOf(0)[1]
				s.shutDown()
				name := kindNamed("object").filesIn(m.FS())[0]
				content, lost := read(m.FS(), name), 0
				s.must(removeAll(m.FS(), name))
				s.start(s.Others(away)...)
				s.finding(health.DataInDoubt)
				if by == "files" {
					m.Stop()
					s.must(replace(m.FS(), name, content))
					s.start(m)
				} else if lost = 1; s.force().Incomplete != 1 {
					s.t.Error("the force does not say that the copy is incomplete")
				}
				if wrong, unread := s.look(30 * time.Second); wrong > 0 || unread != lost {
					s.t.Fatalf("%d objects are wrong, and %d cannot be read", wrong, unread)
				}
				s.start(away)
				s.heal()
				s.readsAll("with the member back")
			})
		})
	}
}

// withoutDrive cuts the power, and starts a pair of which one node finds no second drive.
func (s *site) withoutDrive(fault error, lacksFiles bool) (driveless *world.Machine) {
	m, driveless := s.Machine(0), s.Machine(1)
	s.leaveUnanswered(m)
	s.checkpoint()
	s.Kill(world.Power)
	for _, dir := range m.Dirs() {
		if lacksFiles {
			s.must(errors.Join(removeAll(m.FS(), dir+"/obj"), m.FS().Mkdir(dir+"/obj")))
		}
	}
	driveless.Disturb(func(_, name string) error {
		if strings.HasPrefix(name, driveless.Dirs()[1]) {
			return fault
		}
		return nil
	})
	s.start(s.Machines()...)
	time.Sleep(resumeWait + 5*time.Second)
	return driveless
}

func TestR39MemberWithoutItsDriveCountsAsAbsent(t *testing.T) {
	p := pair
	p.options.Disks, p.options.Groups = 2, 16 // so that each drive surely has objects
	for name, fault := range map[string]error{"missing": syscall.ENOENT, "failed": syscall.EIO} {
		t.Run(name, func(t *testing.T) {
			withSite(t, p, 36, func(s *site) {
				m := s.withoutDrive(fault, true)
				s.finding(health.DataInDoubt)
				m.Disturb(nil)
				s.heal()
				s.readsAll("with the drive back")
			})
		})
	}
	t.Run("force", func(t *testing.T) {
		// If one drive got 32 objects by chance, writes would also wait for a check (R35).
		withSite(t, p, 31, func(s *site) {
			s.withoutDrive(syscall.ENOENT, true)
			if f := s.finding(health.DataInDoubt); !strings.HasSuffix(stepsOf(f), "force") {
				s.t.Errorf("the finding is %+v", f)
			}
			s.force()
			s.write(journaled + 1)
		})
	})
	t.Run("complete", func(t *testing.T) {
		withSite(t, p, 36, func(s *site) {
			s.withoutDrive(syscall.ENOENT, false)
			s.readsAll("without the drive")
			s.write(journaled + 1)
		})
	})
}

// With min-copies 2, the takeover cannot take that member out, and would skip it. Writes wait in
// any case.
func TestR39MemberWithoutItsDriveInTheSmallestSet(t *testing.T) {
	p := pair
	p.options.Disks, p.options.Groups, p.options.MinCopies = 2, 16, 2
	for name, fault := range map[string]error{"missing": syscall.ENOENT, "failed": syscall.EIO} {
		for _, story := range []string{"complete", "returns", "force"} {
			t.Run(name+"/"+story, func(t *testing.T) {
				withSite(t, p, 31, func(s *site) {
					m := s.withoutDrive(fault, story != "complete")
					switch story {
					case "complete":
						s.readsAll("without the drive")
					case "returns":
						s.finding(health.DataInDoubt)
					case "force":
						s.finding(health.DataInDoubt)
						s.force()
						if time.Sleep(10 * time.Second); s.reports(health.DataInDoubt) {
							s.t.Error("the groups still wait after the force")
						}
						return
					}
					m.Disturb(nil)
					s.heal()
					s.readsAll("with the drive back")
				})
			})
		}
	}
}

// The resync of a third copy is due, and cannot begin.
func TestR39WaitIsNoUnexplainedStall(t *testing.T) {
	withSite(t, oneGroup(three), 2, func(s *site) {
		members := s.membersOf(0)
		members[2].Stop()
		s.put(0, 1)
		s.shutDown()
		s.takeObjects(members[0])
		s.start(s.Others(members[1])...)
		s.finding(health.DataInDoubt)
		if time.Sleep(70 * time.Second); s.reports(health.StalledUnexplained) {
			s.t.Error("the status calls the wait a bug")
		}
	})
}

// One object has changed while the other copy was away, and then all files go.
func TestR35ResyncDoesNotGiveUpMissingFiles(t *testing.T) {
	for _, p := range []pool{pair, coded} {
		for _, by := range []string{"files", "check"} {
			t.Run(p.name+"/"+by, func(t *testing.T) {
				withSite(t, oneGroup(p), 34, func(s *site) { s.resyncWithoutFiles(by == "files") })
			})
		}
	}
}

func (s *site) resyncWithoutFiles(theyReturn bool) {
	m, away := s.membersOf(0)[0], s.membersOf(0)[1]
	away.Stop()
	late := s.put(0, 1)
	m.Stop()
	putBack := s.takeObjects(m)
	s.start(m, away)
	time.Sleep(time.Minute)
	if wrong, unread := s.look(5 * time.Second); wrong > 0 || unread != 1 || len(formerRecords(m)) > 0 {
		s.t.Fatalf("%d objects are wrong, %d wait, and %d are written off", wrong, unread, len(formerRecords(m)))
	}
	if f := s.finding(health.DataDamaged); !strings.Contains(f.Remedies[0].Text, "put them back") {
		s.t.Errorf("the finding is %+v", f)
	}
	disk := s.guest().Disk("vm")
	if theyReturn {
		var waiting errgroup.Group
		waiting.Go(func() error { _, err := disk.ReadAt(make([]byte, page), page); return err })
		time.Sleep(30 * time.Second)
		m.Stop()
		putBack()
		s.start(m)
		s.must(waiting.Wait())
		s.expect(0, 1, late)
	} else {
		_, err := m.Admin().Verify(s.Ctx, manage.VerifyRequest{})
		s.must(err)
		s.followRemedies()
		m.RecoverAside(disk)
	}
	s.must(errors.Join(disk.Flush(), disk.Close()))
	s.heal()
	s.readsAll("in the end")
}

// The former primary has all flushed blocks, and a write that nobody else has.
func TestR35CopyWithAFurtherWriteRepairsALostObject(t *testing.T) {
	withSite(t, oneGroup(pair), 2, func(s *site) {
		away, m := s.membersOf(0)[0], s.membersOf(0)[1]
		s.leaveUnanswered(away)
		away.Kill()
		s.readsAll("after the failover")
		m.Stop()
		s.takeObjects(m)
		s.start(m, away)
		s.followRemedies()
		s.readsAll("after the resync")
	})
}

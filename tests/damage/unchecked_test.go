package damage

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// wipe trims or zeroes the first bytes of a VDI, and flushes.
func (s *site) wipe(name string, kind wire.Kind, size uint64) {
	guest := s.guest()
	defer guest.Close()
	disk := guest.Disk(name)
	s.must(errors.Join(disk.Do(&client.Op{Kind: kind, Len: size}), disk.Flush(), disk.Close()))
}

// The blocks read as zeros already, because the primary has forgotten their data.
func TestR40ForceKeepsLaterZeros(t *testing.T) {
	const objects = 8 // enough for the client to ask which are vacant
	for _, kind := range []wire.Kind{wire.KindZero, wire.KindTrim} {
		for _, forgot := range []string{"a merge", "a merge, and merges again", "the objects"} {
			t.Run(fmt.Sprint(kind, "/", forgot), func(t *testing.T) {
				withSite(t, oneGroup(pair), objects+1, func(s *site) {
					if forgot == "the objects" {
						s.serveAlone(s.Machine(0), (*site).forgetObjects)
					} else {
						s.snapshot("a")
						s.lose(func() { s.merge("a") })
					}
					s.put(0, 1)
					s.wipe("vm", kind, objects*objstore.ObjectSize)
					for _, object := range s.model[:objects] {
						clear(object)
					}
					if forgot == "a merge, and merges again" {
						s.snapshot("b")
						s.expect(0, 40, s.put(0, 40))
						s.merge("b")
					}
					s.start(s.Machines()...)
					s.awaitDispute()
					s.force()
					s.heal()
					s.readsAll("after the force")
				})
			})
		}
	}
}

// Recorded zeros take a file for each object.
func TestR40ZerosAreRecordedOnlyForUncheckedCopies(t *testing.T) {
	withSite(t, oneGroup(pair), 1, func(s *site) {
		m, away := s.Machine(0), s.Machine(1)
		leavesNothing := func(name string) {
			s.wipe(name, wire.KindTrim, 16*objstore.ObjectSize)
			if c, _ := m.Node().Engine().Copy(s.Map().Groups[0].ID, true); len(c.Versions) != 1 {
				s.t.Fatalf("after a trim of %s, there are %d objects", name, len(c.Versions))
			}
		}
		s.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "vm", Size: 16 * objstore.ObjectSize}})
		s.blackout()
		s.start(s.Machines()...)
		s.heal()
		away.Stop()
		leavesNothing("vm") // the older copy has taken part in the resume
		m.Stop()
		s.start(m)
		s.put(0, 1) // it waits for the resume
		s.create("new", 16)
		leavesNothing("new")
	})
}

// The node has missed a resume, but has checked the group since.
func TestR40ZerosAreNotRecordedForACopyThatHasRejoined(t *testing.T) {
	withSite(t, oneGroup(pair), 1, func(s *site) {
		m, late := s.Machine(0), s.Machine(1)
		s.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "vm", Size: 16 * objstore.ObjectSize}})
		s.shutDown()
		s.start(s.Others(late)...)
		s.put(0, 1) // it waits for the resume
		s.start(late)
		s.heal()
		late.Stop()
		s.wipe("vm", wire.KindTrim, 16*objstore.ObjectSize)
		if c, _ := m.Node().Engine().Copy(s.Map().Groups[0].ID, true); len(c.Versions) != 1 {
			s.t.Errorf("after a trim, there are %d objects", len(c.Versions))
		}
	})
}

// The tables for all these zeros would not fit.
func TestR40RecordedZerosDoNotFillADrive(t *testing.T) {
	const size = 1000 * objstore.ObjectSize
	withSite(t, oneGroup(pair), 1, func(s *site) {
		m, away := s.Machine(0), s.Machine(1)
		s.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "vm", Size: size}})
		s.blackout()
		s.start(s.Others(away)...)
		s.put(0, 1) // it waits for the resume
		s.checkpoint()
		store := m.Node().Stores()[0]
		m.FS().SetCapacity(1<<30, 0)
		time.Sleep(time.Second)
		m.FS().SetCapacity(1<<30-store.Space().Free+12<<20, 0)
		time.Sleep(time.Second)
		for _, kind := range []wire.Kind{wire.KindTrim, wire.KindZero} {
			s.wipe("vm", kind, size)
		}
	})
}

// Without the padding, the writes before the power cut, the lost one and the later one would all
// have the same age, unless a replay makes the ages exact. A checkpoint prevents that.
func TestR40WriteRightAfterAResumeStays(t *testing.T) {
	for _, checkpoint := range []bool{false, true} {
		t.Run(fmt.Sprint("checkpoint=", checkpoint), func(t *testing.T) {
			withSite(t, oneGroup(pair), 1, func(s *site) {
				s.skipTo(50 << 20)
				s.put(0, 1)
				healthy := s.lose(func() {
					if s.expect(0, 9, s.put(0, 9)); checkpoint {
						s.checkpoint()
					}
				})
				s.expect(0, 1, s.put(0, 1))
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

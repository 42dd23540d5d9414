package world

import (
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// In these tests the drives of three nodes fail, and only one copy of a group returns. It has all
// data, so the group must not wait for the others, or for a force.

// dataDrives are those that fail. Each node has a third one.
var dataDrives = []string{"/disk1", "/disk2"}

// withFilledDisk needs a group that has all its copies on dataDrives. The drives' random UUIDs
// decide that, with a chance of 8 in 27 for each group: 16 groups have none in one of 280 clusters.
func withFilledDisk(t *testing.T, f func(w *World, disk *Disk)) {
	Run(t, Options{Disks: 3, Groups: 64}, func(t *testing.T, w *World) {
		w.Create("alpha", 256<<20)
		disk := w.Program("guest").Disk("alpha")
		disk.fill("sheep")
		f(w, disk)
		w.Until(time.Minute, "no group waits", func() bool { return w.lost() == 0 && w.WholeNow() })
		disk.filled("sheep", "from the drives that have returned")
	})
}

// failDataDrives returns each machine's trouble, once groups wait for the drives.
func (w *World) failDataDrives() (troubles []*Trouble) {
	for _, m := range w.Machines() {
		troubles = append(troubles, beginTrouble(Outage, []*Machine{m}, dataDrives...))
	}
	for _, m := range w.Machines() {
		for _, s := range m.Node().Stores()[1:] {
			s.SetMeta("probe", []byte("fails"))
		}
	}
	w.Until(time.Minute, "groups wait for the drives", func() bool { return w.lost() > 0 })
	w.Pass(5 * time.Second)
	return troubles
}

func TestD4OneOfThreeFailedCopiesReturns(t *testing.T) {
	withFilledDisk(t, func(w *World, _ *Disk) { w.failDataDrives()[0].End() })
}

// The restarted node answers that it has nothing, and becomes the primary.
func TestD4PrimaryWithoutACopyRemovesNoMember(t *testing.T) {
	for returns := range 2 {
		t.Run(fmt.Sprint(returns), func(t *testing.T) {
			withFilledDisk(t, func(w *World, _ *Disk) {
				troubles := w.failDataDrives()
				w.Machine(2).Kill()
				w.Machine(2).Start()
				w.Pass(10 * time.Second)
				troubles[returns].End()
			})
		})
	}
}

// Two nodes start without their drives, and the sets resume with them. The third comes late.
func TestD4ResumeKeepsTheAbsentMember(t *testing.T) {
	withFilledDisk(t, func(w *World, _ *Disk) {
		w.Kill(Power)
		late := w.Machine(0)
		beginTrouble(Outage, w.Others(late), dataDrives...)
		for _, m := range w.Others(late) {
			m.Start()
		}
		w.Until(2*time.Minute, "groups wait for the drives", func() bool { return w.lost() > 0 })
		w.Pass(5 * time.Second)
		late.Start()
	})
}

// A group that begins while a drive of its node is away was never on that drive.
func TestNewPoolServesBesideFailedDrives(t *testing.T) {
	Run(t, Options{Disks: 3}, func(t *testing.T, w *World) {
		beginTrouble(Outage, w.Machines()[:1], dataDrives...)
		w.Machine(0).Node().Stores()[1].SetMeta("probe", []byte("fails"))
		w.Until(time.Minute, "a drive has failed", func() bool { return len(w.Machine(0).failedDrives()) > 0 })
		w.Machine(0).Node().Stores()[2].SetMeta("probe", []byte("fails"))
		w.Until(time.Minute, "both have", func() bool { return len(w.Machine(0).failedDrives()) == 2 && w.WholeNow() })
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "single", Size: 256 << 20, Copies: 1}})
		w.Program("guest").Disk("single").fillBeside("sheep")()
	})
}

// The primary has no copy, and cannot reach the member that has one. A force would take that group
// for empty, so it must not count as lost.
func TestD4PrimaryWithoutACopyHandsOverToASilentMember(t *testing.T) {
	Run(t, Options{Disks: 3}, func(t *testing.T, w *World) {
		w.Create("alpha", 256<<20)
		disk := w.Program("guest").Disk("alpha")
		disk.fill("sheep")
		w.Kill(Power)
		good := w.Machine(0)
		beginTrouble(Outage, w.Others(good), dataDrives...)
		w.Net.Cut(good.Host, w.Machine(1).Host)
		w.Net.Cut(w.Machine(1).Host, good.Host)
		for _, m := range w.Machines() {
			m.Start()
		}
		if w.Pass(30 * time.Second); w.lost() > 0 {
			t.Errorf("%d groups count as lost", w.lost())
		}
		disk.filled("sheep", "from the only copies")
	})
}

package world

import (
	"bytes"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// TestOldImages in cluster/simulation does the same at random.

const imagedObjects = 8

// fillObjects writes the first block of each object of "vm" through a machine.
func fillObjects(m *Machine, fill byte) {
	m.w.T.Helper()
	d := m.Disk("vm")
	for i := range int64(imagedObjects) {
		if _, err := d.WriteAt(bytes.Repeat([]byte{fill}, 4096), i*client.ObjectSize); err != nil {
			m.w.T.Fatal(err)
		}
	}
	if err := d.Close(); err != nil {
		m.w.T.Fatal(err)
	}
}

func expectObjects(m *Machine, fill byte, when string) {
	m.w.T.Helper()
	d := m.Disk("vm")
	defer d.Close()
	for i := range int64(imagedObjects) {
		d.Holds(bytes.Repeat([]byte{fill}, 4096), i*client.ObjectSize, when)
	}
}

// restorePair writes 'y', takes images of machines 1 and 2, writes 't' after a restart, and starts
// these two from their images. Machine 0 stays off.
func restorePair(w *World, beforeRestore func()) {
	w.Create("vm", imagedObjects*client.ObjectSize)
	fillObjects(w.Machine(0), 'y')
	w.Kill(Power)
	one, two := w.Machine(1).Image(), w.Machine(2).Image()
	w.Blackout()
	w.Whole()
	fillObjects(w.Machine(0), 't')
	beforeRestore()
	w.Kill(Power)
	w.Machine(1).Restore(one)
	w.Machine(2).Restore(two)
	w.Machine(1).Start()
	w.Machine(2).Start()
	w.Until(2*time.Minute, "the restored nodes serve", func() bool { return w.AllServe(w.Machine(1), w.Machine(2)) && w.Served() })
}

func startForked(m *Machine) {
	m.w.T.Helper()
	m.Start()
	m.w.Until(time.Minute, m.Host+" is forked", func() bool { return m.Fork() != nil })
}

func TestL1RestoredPairSparesTheNewestNode(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		newest := w.Machine(0)
		restorePair(w, func() {})
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "10s"}})
		for range 2 { // it forgets the condition in a restart, and finds it again
			newest.Kill()
			startForked(newest)
			w.Pass(20 * time.Second)
		}
		for i, want := range []manage.Condition{manage.Forked, manage.Degraded} {
			st, err := w.Machine(i).Admin().Status(w.Ctx)
			if err != nil || st.Is != want || !strings.Contains(st.Text, "forked") || !strings.Contains(st.Next, "`sheep node rm n0:7000`") {
				t.Errorf("machine %d says %s: %q, next %q (%v)", i, st.Is, st.Text, st.Next, err)
			}
		}
		expectObjects(w.Machine(1), 'y', "the majority continues")
		newest.Stop()
		view := w.Offline(newest)
		defer view.Close()
		image, err := view.Open(w.Ctx, "vm", "", offline.Options{})
		got := make([]byte, 4096)
		if err == nil {
			_, err = image.ReadAt(got, 0)
		}
		if err != nil || got[0] != 't' {
			t.Errorf("the newest node has %q (%v)", got[0], err)
		}
	})
}

// Nodes start while their drives are full. Later the drives must prove that they are current.
func TestRule21ADriveWithoutRoomLearnsTheIncarnationLater(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("vm", 4<<20)
		w.Program("guest").Disk("vm").fill("kept")
		for _, m := range w.Machines() {
			m.Disturb(func(op, name string) error {
				if op == "write" && strings.Contains(name, nodedir.IncarnationsName) {
					return syscall.ENOSPC
				}
				return nil
			})
			m.Stop()
			m.Start()
			w.Whole()
			m.Disturb(nil)
		}
		w.Pass(2 * time.Second)
		w.Kill(Kill, w.Machines()...)
		view := w.Offline()
		defer view.Close()
		if h := view.Health(w.Map().Working("vm")); !h.Complete() {
			t.Errorf("%+v", h)
		}
	})
}

// The condition ends by itself when the nodes get their current drives back.
func TestL1CurrentDrivesEndTheFork(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		var current [3]Image
		restorePair(w, func() { current[1], current[2] = w.Machine(1).Image(), w.Machine(2).Image() })
		startForked(w.Machine(0))
		w.Kill(Power, w.Machine(1), w.Machine(2))
		for i := 1; i <= 2; i++ {
			w.Machine(i).Restore(current[i])
			w.Machine(i).Start()
		}
		w.Until(time.Minute, "all nodes serve", func() bool { return w.AllServe() && w.Machine(0).Fork() == nil })
		w.Whole()
		expectObjects(w.Machine(1), 't', "with the current drives")
	})
}

// Both histories restart all nodes once and write the same blocks, so their versions are equal.
func TestL3RestoredNodesJoinWithEqualVersions(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		newest := w.Machine(0)
		w.Create("vm", imagedObjects*client.ObjectSize)
		fillObjects(newest, 'y')
		w.Kill(Power)
		var images []Image
		for _, m := range w.Machines() {
			images = append(images, m.Image())
		}
		var ends [2][]Image
		for history, fill := range []byte("tr") {
			for i, m := range w.Machines() {
				m.Restore(images[i])
			}
			w.Blackout()
			w.Until(time.Minute, "all nodes serve", func() bool { return w.AllServe() })
			w.Whole()
			fillObjects(newest, fill)
			w.Pass(3 * time.Second)
			w.Kill(Power)
			for _, m := range w.Machines() {
				ends[history] = append(ends[history], m.Image())
			}
		}
		newest.Restore(ends[0][0])
		newest.Start()
		w.Pass(3 * time.Second)
		mustRescue(t, newest)
		for _, m := range w.Others(newest) {
			m.Start()
			w.Until(time.Minute, m.Host+" is superseded", m.Superseded)
			if err := m.Rejoin(); err != nil {
				t.Fatal(err)
			}
		}
		w.Whole()
		newest.Stop()
		expectObjects(w.Machine(1), 't', "on the nodes that joined")
	})
}

func TestL1ClientOfTheNewerHistoryFails(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		var d *Disk
		restorePair(w, func() { d = w.Program("guest").Disk("vm") })
		w.Pass(5 * time.Second)
		got := make([]byte, 4096)
		if _, err := d.ReadAt(got, 0); !errors.Is(err, syscall.EIO) {
			t.Errorf("the guest reads %q (%v)", got[0], err)
		}
	})
}

// A client of the majority may ask the forked node first.
func TestL1ForkedNodeDoesNotDisturbClients(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		restorePair(w, func() {})
		d := w.Program("guest").Disk("vm")
		w.Kill(Power, w.Machine(1), w.Machine(2))
		w.Machine(0).Start()
		w.Pass(5 * time.Second)
		w.Machine(0).Kill()
		w.Machine(1).Start()
		w.Machine(2).Start()
		d.Holds(bytes.Repeat([]byte{'y'}, 4096), 0, "after the forked node has answered")
	})
}

// One node is put back within the same run, and returns while the other copy of some groups is
// away.
func TestL2OldImageIsNotServed(t *testing.T) {
	Run(t, Options{Copies: 2, MinCopies: 1}, func(t *testing.T, w *World) {
		w.Create("vm", imagedObjects*client.ObjectSize)
		old, away, third := w.Machine(0), w.Machine(1), w.Machine(2)
		fillObjects(third, 'y')
		image := old.Image()
		fillObjects(third, 't')
		w.Pass(70 * time.Second)
		w.Kill(Power, old, away)
		old.Restore(image)
		old.Start()
		w.Pass(2 * time.Minute)
		if st, err := third.Admin().Status(w.Ctx); err != nil || !st.Is.Waits() || !strings.Contains(st.Next, "n1:7000") {
			t.Errorf("the status is %q, next %q (%v)", st.Text, st.Next, err)
		}
		away.Start()
		w.Whole()
		expectObjects(old, 't', "when the current copies are back")
	})
}

// If the current copies never return, a force serves the image, even if other nodes have taken
// over.
func TestL2OldImageIsServedByForce(t *testing.T) {
	Run(t, Options{Copies: 1}, func(t *testing.T, w *World) {
		w.Create("vm", imagedObjects*client.ObjectSize)
		old := w.Machine(0)
		fillObjects(old, 'y')
		image := old.Image()
		fillObjects(old, 't')
		w.Pass(70 * time.Second)
		old.Restore(image)
		old.Start()
		w.Pass(time.Minute)
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: old.Node().Self().Node, Out: true, Drain: true}})
		var lost []state.GroupTerm
		for _, g := range w.Map().Groups {
			if g.Lost() {
				lost = append(lost, state.GroupTerm{Group: g.ID, Term: g.Term})
			}
		}
		w.Propose(&state.Command{Force: &state.Force{Groups: lost}})
		d, fills := old.Disk("vm"), map[byte]int{}
		for i := range int64(imagedObjects) {
			got := make([]byte, 1)
			if _, err := d.ReadAt(got, i*client.ObjectSize); err != nil {
				t.Fatal(err)
			}
			fills[got[0]]++
		}
		if fills['y'] == 0 || fills['y']+fills['t'] != imagedObjects {
			t.Errorf("after the force the objects begin with %v", fills)
		}
	})
}

func TestIdleClusterCountsNoWrites(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("vm", imagedObjects*client.ObjectSize)
		fillObjects(w.Machine(0), 'y')
		w.Pass(70 * time.Second)
		before := w.Map().WriteCounts
		w.Pass(70 * time.Second)
		for id, count := range w.Map().WriteCounts {
			if count != before[id] || len(before) != 3 {
				t.Errorf("the counts went from %v to %v", before, w.Map().WriteCounts)
			}
		}
	})
}

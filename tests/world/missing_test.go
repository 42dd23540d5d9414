package world

import (
	"bytes"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// unmount leaves the machine empty directories in place of disks, until mount. Nothing may be
// written there.
func (m *Machine) unmount(dirs ...string) {
	m.Disturb(func(op, name string) error {
		if !slices.ContainsFunc(dirs, func(dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }) {
			return nil
		}
		if op != "open" && op != "readdir" && op != "statfs" {
			m.w.T.Errorf("%s: %s %s, where no disk is mounted", m.Host, op, name)
		}
		return fmt.Errorf("%s %s: %w", op, name, fs.ErrNotExist)
	})
}

func (m *Machine) mount() { m.Disturb(nil) }

// disk is what the machine's daemon says of one of its disks.
func (m *Machine) diskAt(dir string) (d manage.Disk) {
	n, err := m.Admin().Node(m.w.Ctx)
	if err != nil {
		m.w.T.Fatal(err)
	}
	for _, d := range n.Self.Disks {
		if d.Path == dir {
			return d
		}
	}
	return d
}

// fill writes the same to a part of each object.
func (d *Disk) fill(text string) {
	d.w.T.Helper()
	data := bytes.Repeat([]byte(text), 20000)
	for off := int64(0); off < d.Size(); off += 4 << 20 {
		if _, err := d.WriteAt(data, off); err != nil {
			d.w.T.Fatal(err)
		}
	}
	if err := d.Flush(); err != nil {
		d.w.T.Fatal(err)
	}
}

func (d *Disk) filled(text, when string) {
	d.w.T.Helper()
	for off := int64(0); off < d.Size(); off += 4 << 20 {
		d.Holds(bytes.Repeat([]byte(text), 20000), off, when)
	}
}

// TestMissingDiskComesBack: a node starts without its second disk, and serves. While the disk is
// away the others write more, and more again when the node has brought the disk's groups up to date
// on its first. The disk comes back, sooner or later, and what it held counts for nothing but a
// copy to bring up to date.
func TestMissingDiskComesBack(t *testing.T) {
	for _, rebuilt := range []bool{false, true} {
		t.Run(map[bool]string{false: "while its groups are copied", true: "when they are whole without it"}[rebuilt], func(t *testing.T) {
			Run(t, Options{Disks: 2, Groups: 64}, func(t *testing.T, w *World) {
				w.Create("alpha", 128<<20)
				m := w.Machine(1)
				second := m.Dirs()[1]
				disk := w.Machine(0).Disk("alpha")
				disk.fill("older")
				if err := m.Stop(); err != nil {
					t.Fatal(err)
				}
				m.unmount(second)
				disk.fill("newer")
				if !rebuilt {
					w.Propose(&state.Command{Set: &state.Set{Key: "recovery-speed", Value: "1000000"}})
				}
				m.Start()
				w.Until(time.Minute, "the node serves without its second disk", func() bool { return w.AllServe() })
				if d := m.diskAt(second); d.State != "missing" {
					t.Errorf("the disk is %q", d.State)
				}
				if rebuilt {
					w.Until(time.Minute, "its groups are whole on the first", w.WholeNow)
					disk.fill("third")
				}
				m.mount()
				w.Until(time.Minute, "it is taken back", func() bool { return m.diskAt(second).State == "ok" })
				w.Whole()
				w.Until(time.Minute, "it has its share of the groups", func() bool { return m.diskAt(second).Groups > 10 })
				want := map[bool]string{false: "newer", true: "third"}[rebuilt]
				w.Kill(Power, w.Others(m)...) // what it has must do
				for _, o := range w.Others(m) {
					o.Start()
				}
				w.Until(time.Minute, "all serve", func() bool { return w.AllServe() && w.Served() })
				m.Disk("alpha").filled(want, "after the disk's return")
			})
		})
	}
}

// lost counts the groups that nobody has a copy of.
func (w *World) lost() (n int) {
	for _, g := range w.Map().Groups {
		if g.Lost() {
			n++
		}
	}
	return n
}

// TestMissingDiskHadTheOnlyCopy: what only a missing disk has waits for it, and goes on when it is
// back, as what it was.
func TestMissingDiskHadTheOnlyCopy(t *testing.T) {
	Run(t, Options{Disks: 2, Groups: 64, Copies: 1}, func(t *testing.T, w *World) {
		w.Create("alpha", 128<<20)
		m := w.Machine(1)
		second := m.Dirs()[1]
		disk := w.Machine(0).Disk("alpha")
		disk.fill("sheep")
		if err := m.Stop(); err != nil {
			t.Fatal(err)
		}
		m.unmount(second)
		m.Start()
		w.Until(time.Minute, "what it had is known to be lost", func() bool { return w.AllServe() && w.lost() > 0 })
		w.Pass(5 * time.Second)
		if err := m.Admin().RemoveDisk(w.Ctx, second); err == nil || !strings.Contains(err.Error(), "only copy") {
			t.Errorf("remove it: %v", err)
		}
		m.mount()
		w.Until(time.Minute, "it is back", func() bool { return w.lost() == 0 && w.Served() })
		disk.filled("sheep", "after the disk's return")
	})
}

// TestOlderCopyIsNotTheLatest: a node's third disk is missing, and the second gets its groups. The
// other node is lost for good, more is written, and then the second disk is missing while the third
// is back. What that has is older than what was flushed, so it is not served.
func TestOlderCopyIsNotTheLatest(t *testing.T) {
	o := Options{Nodes: 4, Copies: 2, MinCopies: 1, Disks: 3, Groups: 64, Setup: func(m *Machine, o *daemon.Options) {
		if m.Host > "n1" {
			o.Node.VNodes = 0
		}
	}}
	Run(t, o, func(t *testing.T, w *World) {
		w.Create("alpha", 128<<20)
		m := w.Machine(0)
		second, third := m.Dirs()[1], m.Dirs()[2]
		disk := w.Machine(2).Disk("alpha")
		disk.fill("older")
		restart := func(missing ...string) {
			t.Helper()
			if err := m.Stop(); err != nil {
				t.Fatal(err)
			}
			m.unmount(missing...)
			m.Start()
			w.Until(time.Minute, "it serves", func() bool { return w.AllServe(m) })
		}
		restart(third)
		w.Whole()
		w.Machine(1).Scrap()
		disk.fill("newer")
		restart(second)
		w.Until(time.Minute, "the third disk is back", func() bool { return m.diskAt(third).State != "missing" })
		w.Until(time.Minute, "what the second had is known to be lost", func() bool { return w.lost() > 5 })
		w.Pass(5 * time.Second)
		lost := w.lost()
		t.Logf("%d groups wait for the second disk", lost)
		m.mount()
		w.Until(time.Minute, "the second disk is back", func() bool { return w.lost() == 0 && w.Served() })
		disk.filled("newer", "after the second disk's return")
	})
}

// TestOnlyDiskIsMissing: a node whose only disk is missing leaves its groups to others after the
// time that a node has that is down. When the disk is back, the node takes groups again.
func TestOnlyDiskIsMissing(t *testing.T) {
	Run(t, Options{Nodes: 4, Disks: 2, Groups: 64}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		w.Machine(0).Disk("alpha").fill("sheep")
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "1m"}})
		m := w.Machine(1)
		first, second := m.Dirs()[0], m.Dirs()[1]
		if err := m.Admin().RemoveDisk(w.Ctx, first); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "the first directory is no disk any more", func() bool { return m.diskAt(first).Path == "" })
		if err := m.Stop(); err != nil {
			t.Fatal(err)
		}
		m.unmount(second)
		m.Start()
		w.Until(time.Minute, "the node is in service", func() bool { return w.AllServe() })
		w.Pass(30 * time.Second)
		self, _ := m.Serves()
		if w.Map().Node(self.Node).Out || w.WholeNow() {
			t.Error("its groups went to others at once")
		}
		w.Until(time.Minute, "others have its groups", func() bool { return w.Map().Node(self.Node).Out && w.WholeNow() })
		m.mount()
		w.Until(time.Minute, "it takes groups again", func() bool { return !w.Map().Node(self.Node).Out && m.diskAt(second).Groups > 10 })
		w.Whole()
	})
}

// A dying drive is removed, and is still among the node's directories when it has died.
func TestARemovedDriveThatDiesStopsNoStart(t *testing.T) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		m := w.Machine(1)
		second := m.Dirs()[1]
		if err := m.Admin().RemoveDisk(w.Ctx, second); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "the drive is removed", func() bool { return len(m.Node().Disks()) == 1 })
		m.Stop()
		m.Disturb(NewTrouble(Outage, second).Call)
		m.Start()
		w.Whole()
	})
}

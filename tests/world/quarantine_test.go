package world

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// beginTrouble begins one on the directories of machines.
func beginTrouble(kind TroubleKind, machines []*Machine, dirs ...string) *Trouble {
	t := NewTrouble(kind, dirs...)
	for _, m := range machines {
		m.Disturb(t.Call)
	}
	return t
}

// failedDrives lists the directories of the machine's drives that are in quarantine.
func (m *Machine) failedDrives() (dirs []string) {
	for _, d := range m.Node().Disks() {
		if d.State == node.DiskFailed {
			dirs = append(dirs, d.Dir)
		}
	}
	return dirs
}

func (w *World) drivesAreBack() bool {
	return !slices.ContainsFunc(w.Machines(), func(m *Machine) bool { return m.Node() != nil && len(m.failedDrives()) > 0 })
}

// fillBeside is Disk.fill in the background. The function waits for its end.
func (d *Disk) fillBeside(text string) (wait func()) {
	var done atomic.Bool
	d.w.wg.Go(func() {
		defer done.Store(true)
		d.fill(text)
	})
	return func() { d.w.Until(2*time.Minute, "the guest's writes are answered", done.Load) }
}

func (w *World) findings() []health.Finding {
	status, err := w.Machine(0).Admin().Status(w.Ctx)
	if err != nil {
		w.T.Fatal(err)
	}
	return status.Findings
}

func (w *World) finds(code health.Code) bool {
	return slices.ContainsFunc(w.findings(), func(f health.Finding) bool { return f.Code == code })
}

func (w *World) advises(kind health.OpKind) bool {
	return slices.ContainsFunc(w.findings(), func(f health.Finding) bool {
		return slices.ContainsFunc(f.Remedies, func(r health.Remedy) bool {
			return slices.ContainsFunc(r.Steps, func(op health.Op) bool { return op.Kind == kind })
		})
	})
}

// Two drives of every node have the same trouble for 40 s. A guest inside a node waits, and loses
// neither its flushed writes nor those that were only acknowledged.
func TestTroubleOnAllNodesPasses(t *testing.T) {
	for _, kind := range TroubleKinds {
		for _, copies := range []int{1, 3} {
			t.Run(fmt.Sprintf("%s, %d copies", kind, copies), func(t *testing.T) {
				Run(t, Options{Disks: 3, Copies: copies}, func(t *testing.T, w *World) {
					w.Create("idle", 32<<20)
					w.Create("busy", 32<<20)
					idle, busy := w.Program("guest").Disk("idle"), w.Machine(0).Disk("busy")
					idle.fill("older")
					unflushed := bytes.Repeat([]byte("u"), 4096)
					for off := int64(1 << 20); off < busy.Size(); off += 4 << 20 {
						if _, err := busy.WriteAt(unflushed, off); err != nil {
							t.Fatal(err)
						}
					}
					passing := beginTrouble(kind, w.Machines(), "/disk1", "/disk2")
					written := busy.fillBeside("newer")
					w.Pass(30 * time.Second)
					commands := w.Map().Index
					if w.Pass(10 * time.Second); w.Map().Index > commands+10 {
						t.Errorf("%d raft commands in 10 s in which nothing has changed", w.Map().Index-commands)
					}
					if failed := !w.drivesAreBack(); failed == (kind == Shortage) {
						t.Errorf("drives have failed: %v", failed)
					}
					if w.advises(health.Force) {
						t.Error("the status advises to give up data that the drives still have")
					}
					passing.End()
					written()
					w.Until(time.Minute, "all drives are back", w.drivesAreBack)
					w.Whole()
					if w.finds(health.DriveReturned) == (kind == Shortage) {
						t.Errorf("findings: %+v", w.findings())
					}
					w.Kill(Power)
					for _, m := range w.Machines() {
						m.Start()
					}
					idle.filled("older", "after the trouble")
					busy = w.Machine(0).Disk("busy")
					busy.filled("newer", "after the trouble")
					for off := int64(1 << 20); off < busy.Size(); off += 4 << 20 {
						busy.Holds(unflushed, off, "a write before the trouble, and flushed after it")
					}
				})
			})
		}
	}
}

// A node's only drive does not fail when it hangs. The status must not blame the network then.
func TestOnlyDrivesOfAllNodesPause(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 16<<20)
		disk := w.Program("guest").Disk("alpha")
		passing := beginTrouble(Paused, w.Machines())
		written := disk.fillBeside("sheep")
		w.Pass(40 * time.Second)
		if said := fmt.Sprint(w.findings()[0]); !strings.Contains(said, "a drive does not answer") || strings.Contains(said, "network") {
			t.Errorf("findings: %s", said)
		}
		passing.End()
		written()
		w.Whole()
		disk.filled("sheep", "after the pause")
	})
}

// Release 0.4 has recorded only that a drive failed, and why.
func TestDriveThatFailedUnderRelease04ComesBack(t *testing.T) {
	Run(t, Options{Disks: 3, Copies: 1}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		disk := w.Program("guest").Disk("alpha")
		disk.fill("sheep")
		for _, m := range w.Machines() {
			m.Kill()
			m.editDrives(func(k *nodedir.Disk) {
				if k.Dir != "/disk0" {
					k.State, k.Why = nodedir.DiskFailed, "drive failed: sync: no answer in time"
				}
			})
			m.Start()
		}
		disk.filled("sheep", "after the start")
		w.Until(time.Minute, "all drives are back", w.drivesAreBack)
	})
}

func TestNodeStartsWithAReadOnlyDrive(t *testing.T) {
	Run(t, Options{Disks: 2, Copies: 1}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		disk, m := w.Program("guest").Disk("alpha"), w.Machine(1)
		disk.fill("sheep")
		m.Kill()
		passing := NewTrouble(ReadOnly, "/disk1")
		m.Disturb(func(op, name string) error {
			if op == "open" { // the identity is found, so the drive is not just missing
				return nil
			}
			return passing.Call(op, name)
		})
		m.Start()
		w.Until(time.Minute, "the node serves without the drive", func() bool { return w.AllServe() && len(m.failedDrives()) == 1 })
		passing.End()
		disk.filled("sheep", "after the drive's return")
	})
}

// A drive that passes its examination and fails at each real write is left to the operator.
func TestDriveThatKeepsFailingWaitsForTheOperator(t *testing.T) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		disk, m := w.Program("guest").Disk("alpha"), w.Machine(1)
		disk.fill("sheep")
		m.Disturb(func(op, name string) error {
			if op == "sync" && strings.HasPrefix(name, "/disk1/journal") && m.Node() != nil && len(m.failedDrives()) == 0 {
				return syscall.EIO
			}
			return nil
		})
		disk.fill("again")
		for range 20 {
			if time.Sleep(15 * time.Second); m.diskAt("/disk1").Quarantine == string(health.QuarantineHeld) {
				break
			}
		}
		m.Disturb(nil)
		time.Sleep(10 * time.Minute)
		if d := m.diskAt("/disk1"); d.Quarantine != string(health.QuarantineHeld) {
			t.Fatalf("the drive is %+v", d)
		}
		if _, err := m.Node().AddDisk(w.Ctx, "/disk1"); err != nil || !w.drivesAreBack() {
			t.Fatalf("add it: %v", err)
		}
		w.Whole()
		disk.filled("again", "after the drive's return")
		list, err := m.Admin().Events(w.Ctx, events.Filter{Limit: 1000})
		if err != nil || !slices.ContainsFunc(list.Entries, func(e events.Entry) bool { return e.Operation == "driveReturned" }) {
			t.Errorf("events: %+v, %v", list, err)
		}
	})
}

// D2: a node's third drive fails, and its groups are rebuilt on the other two. The other node is
// lost, more is written, and the second drive fails too. Whichever returns first, the older copies
// are never served.
func TestD2OlderCopyOnAFailedDriveIsNotTheLatest(t *testing.T) {
	o := Options{Nodes: 4, Copies: 2, MinCopies: 1, Disks: 3, Groups: 32, Setup: func(m *Machine, o *daemon.Options) {
		if m.Host > "n1" {
			o.Node.VNodes = 0
		}
	}}
	for _, c := range []struct {
		name, last string
		ordered    bool
	}{{"older first", "/disk1", true}, {"newer first", "/disk2", true}, {"newer first, and the order is unknown", "/disk2", false}} {
		t.Run(c.name, func(t *testing.T) {
			Run(t, o, func(t *testing.T, w *World) {
				w.Create("alpha", 128<<20)
				m, disk := w.Machine(0), w.Machine(2).Disk("alpha")
				disk.fill("older")
				beginTrouble(Outage, []*Machine{m}, "/disk2")
				disk.fill("older")
				w.Until(time.Minute, "the groups are rebuilt", func() bool { return len(m.failedDrives()) == 1 && m.diskAt("/disk2").Groups == 0 && w.WholeNow() })
				w.Machine(1).Scrap()
				disk.fill("newer")
				beginTrouble(Outage, []*Machine{m}, "/disk1", "/disk2")
				m.Node().Stores()[1].SetMeta("probe", []byte("fails"))
				w.Until(time.Minute, "the second drive fails", func() bool { return len(m.failedDrives()) == 2 })
				w.Pass(time.Second) // for the node to record it
				if !c.ordered {
					m.Kill()
					self, _ := nodedir.ReadIdentity("/disk0", m.FS())
					m.editDrives(func(k *nodedir.Disk) {
						if k.State == nodedir.DiskFailed { // also if a lease expired in between
							k.Failure, k.Inc = 0, self.Disks[2].Inc
						}
					})
					m.Start()
				}
				beginTrouble(Outage, []*Machine{m}, c.last)
				w.Until(time.Minute, "one drive is back", func() bool { return w.AllServe(m) && len(m.failedDrives()) == 1 })
				if w.Pass(5 * time.Second); (w.lost() > 0) != (c.last == "/disk1" || !c.ordered) {
					t.Errorf("%d groups wait for the other drive", w.lost())
				}
				m.Disturb(nil)
				w.Until(time.Minute, "both are back", w.drivesAreBack)
				disk.filled("newer", "after the drives' return")
			})
		})
	}
}

// editDrives changes what node.json says about the drives of a stopped node.
func (m *Machine) editDrives(edit func(*nodedir.Disk)) {
	id, err := nodedir.ReadIdentity("/disk0", m.FS())
	if err != nil {
		m.w.T.Fatal(err)
	}
	for i := range id.Disks {
		edit(&id.Disks[i])
	}
	b, _ := json.Marshal(id)
	if err := nodedir.IdentityFile(m.FS(), "/disk0").Write(b); err != nil {
		m.w.T.Fatal(err)
	}
}

// Nodes whose drives return together hand their groups over at the same time.
func TestNodesThatResignTogetherDoNotPassGroupsAround(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		before := w.Map().Index
		ctx, cancel := context.WithTimeout(w.Ctx, time.Second)
		defer cancel()
		var wg sync.WaitGroup
		for _, m := range w.Machines() {
			wg.Go(func() {
				if err := m.Node().Engine().Resign(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if n := w.Map().Index - before; n > 3*16 {
			t.Errorf("%d raft commands for 16 groups on three nodes", n)
		}
	})
}

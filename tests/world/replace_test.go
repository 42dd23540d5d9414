package world

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

func openAndSecure(t *testing.T, o Options, f func(t *testing.T, w *World)) {
	for _, o.Secure = range []bool{false, true} {
		t.Run(fmt.Sprint("secure=", o.Secure), func(t *testing.T) { Run(t, o, f) })
	}
}

// withData fills the VDI alpha by way of machine 0, and returns machine 1 and its node.
func withData(w *World) (*Machine, *state.Node) {
	w.Create("alpha", 128<<20)
	d := w.Machine(0).Disk("alpha")
	d.fill("flushed")
	if err := d.Close(); err != nil {
		w.T.Fatal(err)
	}
	m := w.Machine(1)
	return m, w.Map().Node(m.Node().Self().Node)
}

func (m *Machine) mustReplace() {
	m.w.T.Helper()
	if err := m.StartReplacing(); err != nil {
		m.w.T.Fatal(err)
	}
}

// replaced waits until m serves as the node old, under another UUID, and all is healthy.
func (m *Machine) replaced(old *state.Node) {
	w := m.w
	w.T.Helper()
	w.Until(2*time.Minute, "the cluster is healthy, and the replacement votes", func() bool {
		if err := m.Err(); err != nil {
			w.T.Fatal(err)
		}
		if !w.AllServe() || !w.WholeNow() {
			return false
		}
		st, err := m.Admin().Status(w.Ctx)
		voters := m.Node().Voters()
		return err == nil && st.Is == manage.Running && len(voters) == 3 && slices.Contains(voters, m.Node().UUID())
	})
	now := w.Map().Node(old.ID)
	if m.Node().Self().Node != old.ID || now.UUID == old.UUID || !slices.Contains(now.Former, old.UUID) || len(w.Map().Nodes) != 3 {
		w.T.Fatalf("node %+v became %+v", old, now)
	}
	if trust := w.Map().Trust; trust != nil && !trust.Key(old.UUID).Removed {
		w.T.Error("the old key is still valid")
	}
	w.Whole()
	d := m.Disk("alpha")
	d.filled("flushed", "after the replacement")
	d.Close()
}

// refuses starts the daemon, which must end with this text, at once or when it meets the cluster.
func (m *Machine) refuses(start func() error, text string) {
	m.w.T.Helper()
	err := start()
	if err == nil {
		m.w.Until(2*time.Minute, "the daemon ends", func() bool { return m.Err() != nil })
		err = m.Err()
	}
	if !strings.Contains(err.Error(), text) {
		m.w.T.Fatalf("want %q: %v", text, err)
	}
}

// resyncBytes is how much all nodes have copied to others.
func (w *World) resyncBytes() (sum int64) {
	for _, m := range w.Machines() {
		if n := m.Node(); n != nil {
			sum += n.Engine().Stats.ResyncBytes.Load()
		}
	}
	return sum
}

// objectsOn counts the objects of alpha whose groups are on one of the machine's drives.
func (m *Machine) objectsOn(dir string) (n int64) {
	for _, d := range m.Node().Disks() {
		if d.Dir != dir {
			continue
		}
		all, v := m.w.Map(), m.w.Map().Working("alpha")
		for i := range uint32(v.Size >> 22) {
			if slices.Contains(m.Node().Engine().GroupsOn(d.Store), state.GroupOf(all.Pool(v.Pool), v.Root, i)) {
				n++
			}
		}
	}
	return n
}

// copyDir replaces a directory of to by that of from.
func copyDir(t testing.TB, from, to *simfs.FS, dir string) {
	t.Helper()
	err := removeAllIn(to, dir)
	names, _ := from.ReadDir(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if _, notDir := from.ReadDir(name); notDir == nil {
			err = errors.Join(err, to.Mkdir(name))
			copyDir(t, from, to, name)
			continue
		}
		in, _ := from.Open(name)
		out, _ := to.Create(name)
		size, _ := in.Size()
		b := make([]byte, size)
		in.ReadAt(b, 0)
		_, werr := out.WriteAt(b, 0)
		if attr, _ := in.GetXattr("user.sheepdog"); attr != "" {
			out.SetXattr("user.sheepdog", attr)
		}
		err = errors.Join(err, werr, out.Datasync(), out.Close(), in.Close())
	}
	if err := errors.Join(err, to.SyncDir(dir)); err != nil {
		t.Fatal(err)
	}
}

func TestReplaceCopiesOnlyWhatWasLost(t *testing.T) {
	openAndSecure(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		m, old := withData(w)
		const written = 20000 * int64(len("flushed")) // to each object
		lost := m.objectsOn("/disk0") * written
		m.LoseFirstDir()
		m.refuses(m.TryStart, "start it with --replace")
		m.mustReplace()
		m.replaced(old)
		if copied := w.resyncBytes(); copied < lost || copied > lost*11/10 {
			t.Errorf("%d bytes were lost, and %d copied", lost, copied)
		}
		if drives := m.Node().Disks(); len(drives) != 2 || drives[0].Store == nil || drives[1].Store == nil {
			t.Errorf("drives: %+v", drives)
		}

		// /disk1 still names the node's first UUID.
		old = w.Map().Node(old.ID)
		m.LoseFirstDir()
		m.mustReplace()
		m.replaced(old)
		m.CutPower()
		m.Start()
		m.replaced(old)
	})
}

// With one copy, the replaced node's store is the only one, and needs no force.
func TestReplaceKeepsTheFirstDirectorysStore(t *testing.T) {
	for _, file := range []string{"node.json", "keys.json"} {
		t.Run(file, func(t *testing.T) {
			Run(t, Options{Copies: 1, Secure: file == "keys.json"}, func(t *testing.T, w *World) {
				m, old := withData(w)
				m.DestroyEpochFile(file)
				m.refuses(m.TryStart, "start it with --replace")
				m.mustReplace()
				m.replaced(old)
			})
		})
	}
}

// Groups whose only copy was on a lost drive wait. They must not read as zeros, also if the drive
// was lost before the first directory, and only node.json knew.
func TestReplaceNeverPassesLostGroupsForEmpty(t *testing.T) {
	for name, lose := range map[string]func(*Machine){
		"the first directory": (*Machine).LoseFirstDir,
		"a drive, and later node.json": func(m *Machine) {
			m.CutPower()
			if err := removeAllIn(m.FS(), "/disk1"); err != nil {
				m.w.T.Fatal(err)
			}
			m.Start()
			m.w.Until(time.Minute, "the node serves", func() bool { return m.w.AllServe() })
			m.DestroyEpochFile("node.json")
		},
	} {
		t.Run(name, func(t *testing.T) {
			Run(t, Options{Disks: 2, Copies: 1, Groups: 64}, func(t *testing.T, w *World) {
				m, _ := withData(w)
				lose(m)
				m.mustReplace()
				for range 2 {
					w.Pass(time.Minute)
					if h := manage.HealthOf(w.Map()); h.Lost == 0 || h.Lost+h.Full != h.Groups {
						t.Fatalf("groups: %+v", h)
					}
					m.Kill()
					m.Start()
				}
			})
		})
	}
}

func TestReplaceSurvivesAPowerCutAtEverySync(t *testing.T) {
	tier.Long(t)
	for name, lose := range map[string]func(*Machine){
		"first directory": (*Machine).LoseFirstDir,
		"node.json":       func(m *Machine) { m.DestroyEpochFile("node.json") },
	} {
		t.Run(name, func(t *testing.T) {
			Run(t, Options{Disks: 2, Groups: 4, Secure: name == "node.json"}, func(t *testing.T, w *World) {
				w.Create("alpha", 16<<20)
				w.Machine(0).Disk("alpha").fill("flushed")
				m := w.Machine(1)
				for k := 1; ; k++ {
					old := w.Map().Node(m.Node().Self().Node)
					lose(m)
					m.FS().CutAtSync(k)
					if m.StartReplacing() == nil {
						w.Until(time.Minute, "the power goes, or the node serves", func() bool { return m.FS().Off() || m.Node() == nil || w.AllServe() })
					}
					through := w.AllServe()
					m.CutPower()
					m.mustReplace()
					w.Until(time.Minute, "all serve", func() bool {
						if err := m.Err(); err != nil {
							t.Fatalf("cut at sync %d: %v", k, err)
						}
						return w.AllServe() && w.WholeNow() && len(m.Node().Disks()) == 2
					})
					if now := w.Map().Node(old.ID); now.UUID != m.Node().UUID() || len(now.Former) != k {
						t.Fatalf("cut at sync %d: node %+v", k, now)
					}
					w.Whole()
					w.Until(time.Minute, "the replacement votes", func() bool { return slices.Contains(m.Node().Voters(), m.Node().UUID()) })
					if through {
						t.Logf("%d syncs", k)
						return
					}
				}
			})
		})
	}
}

func TestReplaceFlagLeftInPlaceIsHarmless(t *testing.T) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		m, old := withData(w)
		m.Setup = func(o *daemon.Options) { o.Node.Replace = true }
		m.LoseFirstDir()
		m.Start()
		m.replaced(old)
		uuid := m.Node().UUID()

		m.Kill()
		m.unmount("/disk0")
		m.refuses(m.TryStart, "--replace is left over")
		m.unmount("/disk0", "/disk1")
		m.refuses(m.TryStart, "finds no drive")
		m.mount()
		m.Start()
		m.replaced(old)
		if m.Node().UUID() != uuid {
			t.Error("the node was replaced again")
		}
	})
}

func TestReplacedFirstDirectoryIsRefused(t *testing.T) {
	openAndSecure(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		m, old := withData(w)
		m.CutPower()
		image, log := m.FS().Clone(), m.Log()
		m.LoseFirstDir()
		m.mustReplace()
		m.replaced(old)
		m.Kill()

		// on another machine, with a copy of the other drive
		other := w.Add()
		other.raft = log
		other.use(image.Clone())
		other.refuses(other.TryStart, map[bool]string{false: "was replaced", true: "was removed"}[w.options.Secure])

		// on the same machine, with the drive itself
		both := m.FS().Clone()
		copyDir(t, image, both, "/disk0")
		other.use(both)
		other.refuses(other.TryStart, "was replaced")
	})
}

func TestReplaceRefusesOutdatedDrives(t *testing.T) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		m, _ := withData(w)
		clone := w.Add()
		clone.use(m.FS().Clone())
		clone.LoseFirstDir()
		clone.refuses(clone.StartReplacing, "they are copies of its drives")

		m.Kill()
		m.Start()
		w.Until(time.Minute, "the node is back", func() bool { return w.AllServe(m) })
		m.Kill()
		clone.refuses(clone.StartReplacing, "outdated copies")
	})
}

// A first directory from a backup is refused (R5). Its attempts must not spoil the other drive.
func TestReplaceAfterAnOlderFirstDirectory(t *testing.T) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		m, old := withData(w)
		m.Kill()
		backup := m.FS().Clone()
		m.Start()
		w.Until(time.Minute, "the node is back", func() bool { return w.AllServe() })
		m.Kill()
		copyDir(t, backup, m.FS(), "/disk0")
		for range 2 {
			m.refuses(m.TryStart, "latest")
		}
		m.LoseFirstDir()
		m.mustReplace()
		m.replaced(old)
	})
}

// A drive that failed under the old node has outdated copies. It is taken back, and they are
// resynced.
func TestReplaceResyncsAFailedDrive(t *testing.T) {
	Run(t, Options{Disks: 3}, func(t *testing.T, w *World) {
		m, old := withData(w)
		var failed atomic.Bool
		m.Disturb(func(op, name string) error {
			if strings.HasPrefix(name, "/disk2/") && op != "open" && op != "read" {
				failed.Store(true)
				return errors.New("input/output error")
			}
			return nil
		})
		d := w.Machine(0).Disk("alpha")
		d.fill("flushed")
		w.Until(time.Minute, "the map knows of the failure", func() bool { return failed.Load() && len(w.Map().Node(old.ID).Disks) == 2 })
		d.fill("missed")
		m.LoseFirstDir()
		m.Disturb(nil)
		m.mustReplace()
		w.Until(time.Minute, "the drive is taken back", func() bool { return w.AllServe() && m.diskAt("/disk2").State == "ok" })
		w.Whole()
		d.filled("missed", "after the drive's return")
	})
}

// The first directory was on the system disk and stored nothing. So does the new one, and the node
// finds the drive that it is not told of.
func TestReplaceOnASystemDisk(t *testing.T) {
	Run(t, Options{Disks: 3}, func(t *testing.T, w *World) {
		m, old := withData(w)
		if err := m.Node().RemoveDisk("/disk0"); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "the first directory is no drive", func() bool { return len(w.Map().Node(old.ID).Disks) == 2 })
		m.LoseFirstDir()
		m.Setup = func(o *daemon.Options) { o.Node.Dirs = o.Node.Dirs[:2] }
		m.mustReplace()
		m.replaced(old)
		m.Kill()
		m.Start()
		m.replaced(old)
		if drives := m.Node().Disks(); len(drives) != 2 || drives[0].Dir == "/disk0" || w.resyncBytes() != 0 {
			t.Errorf("%d bytes were copied; drives: %+v", w.resyncBytes(), drives)
		}
	})
}

func TestReplaceRefusesTheWrongOrder(t *testing.T) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		m, old := withData(w)
		m.LoseFirstDir()
		m.Setup = func(o *daemon.Options) { o.Node.Dirs = []string{"/disk1", "/disk0"} }
		m.refuses(m.StartReplacing, "name the new, empty directory first")
		m.Setup = nil
		m.mustReplace()
		m.replaced(old)
	})
}

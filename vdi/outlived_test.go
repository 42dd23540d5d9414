package vdi_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// TestNewDiskOfAnOldName: a disk is deleted, its snapshot stays, and somebody else gets the name
// and uses the same tag.
func TestNewDiskOfAnOldName(t *testing.T) {
	list := filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(list, []byte("customer vm vm:*\nsloppy vm*\nbackup *:*\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	access, err := certs.ReadAccess(list)
	if err != nil {
		t.Fatal(err)
	}
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		reads := func(d *world.Disk, fill byte) {
			t.Helper()
			got := make([]byte, 64<<10)
			if _, err := d.ReadAt(got, 1<<20); err != nil || !bytes.Equal(got, bytes.Repeat([]byte{fill}, len(got))) {
				t.Errorf("read %02x… (%v), want %02x", got[0], err, fill)
			}
		}
		looks := func(d *world.Disk, fill byte) {
			t.Helper()
			reads(d, fill)
			if err := d.Close(); err != nil { // as long as it is open, the space stays
				t.Error(err)
			}
		}
		fill := func(name string, with byte) {
			t.Helper()
			d := w.Program("writer of " + string(rune(with))).Disk(name)
			if _, err := d.WriteAt(bytes.Repeat([]byte{with}, 64<<10), 1<<20); err != nil {
				t.Fatal(err)
			}
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
		}
		used := func() (sum uint64) {
			usage, err := w.Machine(0).Admin().Usage(w.Ctx, true)
			if err != nil {
				return 0
			}
			for _, bytes := range usage {
				sum += bytes
			}
			return sum
		}
		w.Create("vm", 64<<20)
		fill("vm", 'a')
		w.Snapshot("vm", "old")
		w.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "old", New: "twin"}})
		reader := w.Program("reader")
		early := reader.Disk("vm:old")
		// as sheep-nbd has it
		server := vdi.NewBackend(reader.Client, vdi.BackendOptions{Only: "vm:old"})
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		looks(w.Machine(1).Disk("vm:old"), 'a') // nobody else has the name

		w.Create("vm", 32<<20)
		if _, err := w.Machine(1).Attach("guest", "vm:old"); err == nil {
			t.Error("the old disk's snapshot is exported under the new disk's name")
		}
		fill("vm", 'b')
		w.Snapshot("vm", "old")
		reads(early, 'a')
		looks(w.Machine(2).Disk("vm:old"), 'b')
		if dev, info, err := server.Open(w.Ctx, ""); err != nil || info.Size != 64<<20 || info.Name != "vm:old" {
			t.Errorf("the server of the old disk's snapshot has %+v now, %v", info, err)
		} else if err := dev.Close(); err != nil {
			t.Error(err)
		}

		exports, err := vdi.NewBackend(w.Machine(0).Gateway(), vdi.BackendOptions{}).List(w.Ctx)
		if err != nil {
			t.Fatal(err)
		}
		visible := func(client string) (names []string) {
			for _, e := range exports {
				if access.Allows(client, e.Name) {
					names = append(names, e.Name)
				}
			}
			return names
		}
		all := visible("backup")
		i := slices.IndexFunc(all, func(name string) bool { return strings.HasPrefix(name, "deleted/vm/") })
		if len(all) != 2 || i < 0 {
			t.Fatalf("snapshots are exported as %q", all)
		}
		left := all[i]
		looks(w.Machine(0).Disk(left), 'a')
		for _, e := range exports {
			if says := strings.Contains(e.Description, "of a deleted VDI"); says != (e.Name == left) {
				t.Errorf("%s is described as %q", e.Name, e.Description)
			}
		}
		if g, err := w.Machine(2).Attach("guest 2", left); err != nil {
			t.Error(err)
		} else if err := g.Close(); err != nil {
			t.Error(err)
		}
		for _, client := range []string{"customer", "sloppy"} {
			if got := visible(client); !slices.Equal(got, []string{"vm", "vm:old"}) {
				t.Errorf("%s may open %q", client, got)
			}
		}

		// All that a name has goes at once, and its space; a clone keeps what it shows.
		early.Close()
		if n := used(); n != 128<<10 {
			t.Errorf("%d bytes are used, of two times 64 KiB", n)
		}
		name, _ := vdi.SplitName(left)
		for _, gone := range []string{"vm", name} {
			w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: gone, Snapshots: w.Map().Index}})
		}
		w.Until(time.Minute, "what was deleted is collected", func() bool { return len(w.Map().VDIs) == 1 })
		if n := used(); n != 64<<10 {
			t.Errorf("%d bytes are used, the clone shows 64 KiB", n)
		}
		looks(w.Machine(1).Disk("twin"), 'a')
		w.Whole()
	})
}

// TestNewDiskAtANodeThatHearsLate: a node that has not heard of the new disk yet does not take the
// old one's snapshot for its.
func TestNewDiskAtANodeThatHearsLate(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		leader := slices.IndexFunc(w.Machines(), func(m *world.Machine) bool { return m.Node().IsLeader() })
		first, late := w.Machine(leader), w.Machine((leader+1)%3)
		w.Create("vm", 64<<20)
		w.Snapshot("vm", "old")
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		w.Until(time.Minute, "all know that the disk is deleted", func() bool { return late.Node().Map().Working("vm") == nil })
		w.Net.Latency(func(from, to string) time.Duration {
			if from == first.Host && to == late.Host {
				return 300 * time.Millisecond
			}
			return 0
		})
		if _, err := first.Node().Propose(w.Ctx, &state.Command{ID: "anew", CreateVDI: &state.CreateVDI{Name: "vm", Size: 64 << 20}}); err != nil {
			t.Fatal(err)
		}
		if late.Node().Map().Working("vm") != nil {
			t.Fatal("the test shows nothing: the node heard of it at once")
		}
		if _, err := late.Attach("guest", "vm:old"); err == nil {
			t.Error("the old disk's snapshot is exported under the new disk's name")
		}
	})
}

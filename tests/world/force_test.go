package world

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

var forceSeeds = flag.Uint64("world.force", 0, "run TestForceKeepsItsPromise with this many random seeds too")

// loss is how a node loses its second drive, or ends.
type loss int

const (
	driveFails   loss = iota // every call fails from now on
	driveMissing             // the node restarts without it
	driveRemoved             // it fails, and the operator removes it if the node allows that
	allDrivesFail
	nodeAway // the node misses some writes, and returns when the others have lost their drives
	nodeDies
	losses
)

// TestForceKeepsItsPromise: nodes lose drives for good, while a guest writes. After one forced
// recovery no group waits, and no object has lost more than the preview said.
func TestForceKeepsItsPromise(t *testing.T) {
	tier.Long(t)
	type scenario struct {
		nodes  int
		atOnce bool
		losses []loss
	}
	scenarios := map[string]scenario{
		"drives fail at once":          {3, true, []loss{driveFails, driveFails, driveFails}},
		"drives are missing":           {3, true, []loss{driveMissing, driveMissing, driveMissing}},
		"an older copy is left":        {4, true, []loss{nodeAway, driveFails, driveFails, driveMissing}},
		"an older copy's drive is out": {3, true, []loss{driveRemoved, driveFails, nodeDies}},
	}
	for seed := range *forceSeeds {
		r := rand.New(rand.NewPCG(seed, 0))
		s := scenario{nodes: 3 + r.IntN(3), atOnce: r.IntN(2) == 0}
		for range s.nodes {
			l := loss(r.IntN(int(losses)))
			for l >= allDrivesFail && slices.ContainsFunc(s.losses, func(l loss) bool { return l >= allDrivesFail }) { // the quorum stays
				l = loss(r.IntN(int(allDrivesFail)))
			}
			s.losses = append(s.losses, l)
		}
		scenarios[fmt.Sprintf("seed %d %v", seed, s)] = s
	}
	for name, s := range scenarios {
		t.Run(name, func(t *testing.T) {
			Run(t, Options{Nodes: s.nodes, Disks: 2, Groups: 32}, func(t *testing.T, w *World) {
				w.Create("vm", 128<<20)
				w.Create("busy", 256<<20)
				vm := w.Program("guest").Disk("vm")
				vm.fill("older")
				if i := slices.Index(s.losses, nodeAway); i >= 0 {
					w.Machine(i).Kill()
				}
				vm.fill("newer")
				if err := vm.Close(); err != nil {
					t.Fatal(err)
				}
				w.loseDrives(s.losses, s.atOnce)
				asked := w.Machine(slices.IndexFunc(s.losses, func(l loss) bool { return l < allDrivesFail }))
				w.forceAndCompare(asked)
			})
		})
	}
}

// loseDrives has each machine suffer its loss, while writes to the VDI busy make nodes notice.
func (w *World) loseDrives(list []loss, atOnce bool) {
	// Slow copies leave groups half restored when the next drive goes.
	w.Propose(&state.Command{Set: &state.Set{Key: "recovery-speed", Value: "100000"}})
	writer := w.Program("writer")
	busy := writer.Disk("busy")
	write := func() {
		for off := int64(0); off < busy.Size(); off += 4 << 20 {
			w.wg.Go(func() { busy.WriteAt([]byte("x"), off) }) // it may wait until the program ends
		}
		w.wg.Go(func() { busy.Flush() })
	}
	for i, l := range list {
		switch m := w.Machine(i); l {
		case driveFails, driveRemoved, allDrivesFail:
			m.Disturb(func(_, name string) error {
				if l == allDrivesFail || strings.HasPrefix(name, m.Dirs()[1]) {
					return syscall.EIO
				}
				return nil
			})
		case driveMissing:
			m.Kill()
			m.unmount(m.Dirs()[1])
			m.Start()
		case nodeDies:
			m.Scrap()
		}
		if write(); !atOnce {
			w.Pass(3 * time.Second)
		}
	}
	w.Pass(5 * time.Second)
	writer.Kill()
	w.Pass(5 * time.Second)
	for i, l := range list {
		switch m := w.Machine(i); l {
		case driveRemoved:
			m.Node().RemoveDisk(m.Dirs()[1]) // refused while an in-sync set counts on it
		case nodeAway:
			m.Start()
		}
	}
	w.Pass(15 * time.Second)
	w.Propose(&state.Command{Set: &state.Set{Key: "recovery-speed", Value: "default"}})
}

func (w *World) forceAndCompare(asked *Machine) {
	t, c := w.T, asked.Admin()
	status, err := c.Status(w.Ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range status.Findings {
		// For drives in quarantine, the step before the force is offered.
		if f.Code == health.DataLost && !slices.ContainsFunc(f.Remedies, func(r health.Remedy) bool {
			return slices.ContainsFunc(r.Steps, func(op health.Op) bool { return op.Kind == health.Force || op.Kind == health.Unmount })
		}) {
			t.Errorf("force is not offered: %+v", f)
		}
	}
	plan, err := c.ForceRecovery(w.Ctx, manage.ForceRequest{})
	if err != nil || plan.Untouched > 0 {
		t.Fatalf("force: %v; %d groups keep waiting", err, plan.Untouched)
	}
	var promised manage.Loss
	if i := slices.IndexFunc(plan.Losses, func(l manage.Loss) bool { return l.VDI == "vm" }); i >= 0 {
		promised = plan.Losses[i]
	}
	w.Pass(10 * time.Second)
	for _, forced := range plan.Groups {
		g, copies, serves := w.Map().Group(forced.Group), 0, false
		for _, m := range w.Machines() {
			if n := m.Node(); n != nil && slices.Contains(g.InSync, n.Self()) {
				if c, ok := n.Engine().Copy(g.ID, false); ok {
					copies, serves = copies+1, serves || c.Serves
				}
			}
		}
		if !serves || copies < w.Map().Pool(g.ID.Pool()).MinCopies {
			t.Errorf("after the force, a group serves: %v, with %d copies: %+v", serves, copies, g)
		}
	}
	if again, err := c.PreviewForce(w.Ctx, struct{}{}); err != nil || len(again.Groups) > 0 || !w.Served() {
		t.Fatalf("after the force, all groups serve: %v; a second one is offered for %d (%v)", w.Served(), len(again.Groups), err)
	}
	w.Until(time.Minute, "the groups that needed no force serve too", w.takenOver)
	vm := w.Program("reader").Disk("vm")
	var older, gone uint64
	got := make([]byte, 5*20000)
	for off := int64(0); off < vm.Size(); off += 4 << 20 {
		if _, err := vm.ReadAt(got, off); err != nil {
			t.Fatal(err)
		}
		switch {
		case bytes.Equal(got, bytes.Repeat([]byte("newer"), 20000)):
		case bytes.Equal(got, bytes.Repeat([]byte("older"), 20000)):
			older += 4 << 20
		default:
			gone += 4 << 20
		}
	}
	t.Logf("%d groups forced; promised %d MiB older and %d gone; found %d and %d", len(plan.Groups), promised.Older>>20, promised.Gone>>20, older>>20, gone>>20)
	if gone > promised.Gone || older+gone > promised.Older+promised.Gone {
		t.Error("more is lost than the preview said")
	}
	// Groups that needed no force may have too few copies, and no node for another.
	w.Propose(&state.Command{Set: &state.Set{Key: "min-copies", Value: "1"}})
	vm.fill("third")
	vm.filled("third", "after the force")
}

// TestPurgedVDIPinsNoDeadNode: a node is lost with a part of the only VDI that has one copy.
func TestPurgedVDIPinsNoDeadNode(t *testing.T) {
	Run(t, Options{Nodes: 4, Trash: true}, func(t *testing.T, w *World) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "scratch", Size: 64 << 20, Copies: 1}})
		pool := w.Map().Working("scratch").Pool
		scratch := w.Program("guest").Disk("scratch")
		scratch.fill("data")
		if err := scratch.Close(); err != nil {
			t.Fatal(err)
		}
		dead := w.Machine(3).Node().Self().Node
		w.Machine(3).Scrap()
		w.Pass(10 * time.Second)
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "scratch"}})
		if w.Pass(2 * time.Minute); w.Map().Pool(pool) == nil {
			t.Fatal("the pool was removed with a VDI in the trash")
		}
		w.Propose(&state.Command{PurgeTrash: &state.PurgeTrash{Items: []uint64{w.Map().Trash()[0].ID}}})
		w.Until(time.Minute, "the pool is removed", func() bool { return w.Map().Pool(pool) == nil })
		if _, err := w.Machine(0).Admin().RemoveNode(w.Ctx, manage.NodeRequest{Node: fmt.Sprint(dead)}); err != nil {
			t.Fatal(err)
		}
		w.Whole()
	})
}

package fill_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	object = client.ObjectSize
	block  = client.BlockSize
)

var small = world.Options{Groups: 4}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// run is world.Run with a limit: a request that waits in vain would let virtual time run on.
func run(t *testing.T, o world.Options, f func(*testing.T, *world.World)) {
	world.Run(t, o, func(t *testing.T, w *world.World) {
		defer time.AfterFunc(10*time.Minute, func() { panic(t.Name() + " still waits") }).Stop()
		f(t, w)
	})
}

func blockOf(b byte) []byte { return bytes.Repeat([]byte{b}, block) }

// image has data in the first block of each object.
func image(objects int) world.Blocks {
	b := world.Blocks{}
	for i := range objects {
		b[int64(i)*object] = blockOf(byte(i%250 + 1))
	}
	return b
}

// begin begins the import of vm.
func begin(w *world.World, size uint64, b world.Blocks) (*world.Program, *state.VDI) {
	p := w.Program("importer")
	return p, must(world.BeginImport(w.Ctx, &staging.Disk{Cluster: p.Cluster(), Name: "vm"}, size, b.Source(nil)))
}

func complete(t *testing.T, w *world.World, p *world.Program, layer *state.VDI, b world.Blocks) {
	t.Helper()
	if err := p.Fill(w.Ctx, layer, b.Source(nil)); err != nil {
		t.Fatal(err)
	}
}

func holds(d *world.Disk, b world.Blocks, when string) {
	for off, want := range b {
		d.Holds(want, off, when)
	}
}

// later runs f in the background. Its result arrives in the channel.
func later(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return done
}

func reads(d *world.Disk, off int64, want []byte) func() error {
	return func() error {
		got := make([]byte, len(want))
		if _, err := d.ReadAt(got, off); err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("read %d at %d, not %d", got[0], off, want[0])
		}
		return nil
	}
}

func finding(w *world.World, code health.Code) *health.Finding {
	all := must(w.Machine(0).Admin().Status(w.Ctx)).Findings
	if i := slices.IndexFunc(all, func(f health.Finding) bool { return f.Code == code }); i >= 0 {
		return &all[i]
	}
	return nil
}

func healthOf(w *world.World, name string) string {
	return must(w.Machine(0).Admin().VDIHealth(w.Ctx, name))[w.Map().Working(name).Vid]
}

func countObjects(w *world.World) (n int) {
	for _, st := range w.Machine(0).Node().Stores() {
		for _, id := range st.Groups() {
			st.Group(id).Objects(0, func(objstore.ObjectInfo) bool { n++; return true })
		}
	}
	return n
}

// TestModel: every read equals the source plus the guest's writes, while nodes lose power.
func TestModel(t *testing.T) {
	for seed, name := range []string{"plain", "encrypted", "tenant"} {
		t.Run(name, func(t *testing.T) {
			o := world.Options{Groups: 4, Seed: uint64(seed), LoseUnsynced: true}
			model := world.FillModel{Name: "vm", Rand: rand.New(rand.NewPCG(uint64(seed), 1))}
			switch name {
			case "encrypted":
				data := crypt.NewDataKey()
				model.Encryption, model.Keys = must(crypt.ParseKey([]byte(strings.Repeat("0123456789abcdef", 4)))).Wrap(data), data
			case "tenant":
				o.Secure, o.Tenant, model.Name = true, "acme", "acme.vm"
			}
			run(t, o, func(t *testing.T, w *world.World) {
				ctx, cancel := context.WithTimeout(w.Ctx, 5*time.Minute)
				defer cancel()
				done := later(func() error { return model.Run(ctx, w) })
				time.Sleep(3 * time.Second)
				w.Blackout()
				time.Sleep(6 * time.Second)
				w.Kill(world.Power, w.Machine(1))
				w.Machine(1).Start()
				if err := <-done; err != nil {
					t.Fatal(err)
				}
				w.Until(time.Minute, "the collector merges the fill", func() bool { return !w.Map().HasFills() && w.Map().Freeing() == 0 })
				w.Whole()
				w.Equal()
			})
		})
	}
}

// TestF1NoRequestSeesUnfilledBlocks has no filler at first.
func TestF1NoRequestSeesUnfilledBlocks(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		src := image(12)
		p, layer := begin(w, 20*object, src)
		d := w.Machine(0).Disk("vm")
		data := int64(0)
		if err := d.EachData(func(_, n int64) error { data += n; return nil }); err != nil || data != 12*object {
			t.Fatalf("block status shows %d bytes of data, not the pending ones: %v", data, err)
		}
		// Changes of whole blocks need no source. They also let the node read from its own copies.
		for i := range int64(12) {
			must(d.WriteAt(blockOf(200), i*object+block))
			d.Holds(blockOf(200), i*object+block, "without a filler")
		}
		d.Holds(blockOf(0), 15*object, "in a hole")
		if err := errors.Join(d.ZeroAt(10*object, block), d.Flush()); err != nil {
			t.Fatal(err)
		}
		var waiting []<-chan error
		for i := range int64(10) {
			waiting = append(waiting, later(reads(d, i*object, src[i*object])))
		}
		waiting = append(waiting, later(func() error { _, err := d.WriteAt(blockOf(99)[:512], 11*object); return err }))
		time.Sleep(time.Minute)
		for _, done := range waiting {
			if len(done) > 0 {
				t.Fatalf("a request did not wait: %v", <-done)
			}
		}
		f := finding(w, health.FillStalled)
		if f == nil || f.Severity != health.Critical || !strings.Contains(f.Remedies[0].Text, "`sheep vdi import --now /images/vm.raw vm`") {
			t.Fatalf("the finding is %+v", f)
		}
		if f := finding(w, health.RequestsWait); f != nil {
			t.Errorf("a second finding blames the nodes: %s", f.Text)
		}
		if h := healthOf(w, "vm"); h != "paused" {
			t.Errorf("the VDI is %s", h)
		}
		complete(t, w, p, layer, src)
		for _, done := range waiting {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		src[10*object] = blockOf(0)
		copy(src[11*object], blockOf(99)[:512])
		holds(d, src, "when it is complete")
		w.Until(time.Minute, "the fill is merged into the VDI", func() bool { return len(w.Map().VDIs) == 1 })
		holds(d, src, "after the merge")
		if f := finding(w, health.Filling); f != nil {
			t.Errorf("the finding stays: %+v", f)
		}
	})
}

func TestF2OnlyAbsentBlocksChange(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, layer := begin(w, 2*object, image(1))
		open := func(p *world.Program) *vdi.Stream {
			return vdi.NewStream(w.Ctx, must(p.OpenFill(w.Ctx, layer, state.OpenFill{Name: "vm", Identity: "blocks", Source: "/a"}, client.OpenOptions{})))
		}
		first := open(p)
		must(first.WriteAt(blockOf(1), block))
		must(first.WriteAt(bytes.Repeat(blockOf(2), 3), 0))
		must(first.WriteAt(blockOf(3), object)) // not pending
		if err := first.ZeroAt(0, 4*block); err != nil {
			t.Fatal(err)
		}
		if _, err := first.WriteAt(make([]byte, 512), 8*block); !errors.Is(err, syscall.EINVAL) {
			t.Errorf("a write of a part of a block: %v", err)
		}
		d := w.Machine(0).Disk("vm")
		holds(d, world.Blocks{0: blockOf(2), block: blockOf(1), 2 * block: blockOf(2), 3 * block: blockOf(0), object: blockOf(0)}, "after repeated writes")

		open(w.Program("second"))
		if _, err := first.WriteAt(blockOf(4), 5*block); err == nil {
			t.Error("the first filler still writes")
		}
	})
}

func TestF3ReportedObjectsSurviveAPowerCut(t *testing.T) {
	run(t, world.Options{Groups: 4, LoseUnsynced: true}, func(t *testing.T, w *world.World) {
		src := image(8)
		p := w.Program("importer")
		d := &staging.Disk{Cluster: p.Cluster(), Name: "vm"}
		layer := must(world.BeginImport(w.Ctx, d, 9*object, image(9).Source(nil)))
		partial := image(9).Source(func(_ context.Context, i uint32) error {
			if i == 8 {
				return fill.ErrDamaged
			}
			return nil
		})
		if err := p.Fill(w.Ctx, layer, partial); !errors.Is(err, fill.ErrDamaged) {
			t.Fatal(err)
		}
		p.Kill()
		w.Blackout()
		disk := w.Open(w.Program("guest").Client, "vm")
		holds(disk, src, "after the power cut")
		if err := reads(disk, 8*object, blockOf(9))(); !errors.Is(err, syscall.EIO) {
			t.Errorf("the damaged object: %v", err)
		}
		if f := finding(w, health.DataDamaged); f == nil || !slices.Equal(f.VDIs, []string{"vm"}) {
			t.Errorf("the finding is %+v", f)
		}
		complete(t, w, w.Program("again"), layer, image(9))
		holds(disk, image(9), "after the source was repaired")
	})
}

func TestF4OneSource(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, layer := begin(w, 2*object, image(2))
		other := image(2).Source(nil)
		other.Identity = "other"
		if err := p.Fill(w.Ctx, layer, other); !errors.Is(err, state.ErrWrong) {
			t.Fatalf("another identity: %v", err)
		}
		// A change that the identity does not show is noticed where it meets stored blocks.
		d := must(p.OpenFill(w.Ctx, layer, state.OpenFill{Name: "vm", Identity: "blocks", Source: "/a"}, client.OpenOptions{}))
		must(vdi.NewStream(w.Ctx, d).WriteAt(blockOf(77), 0))
		if err := p.Fill(w.Ctx, layer, image(2).Source(nil)); !errors.Is(err, fill.ErrChanged) {
			t.Fatalf("other data: %v", err)
		}
	})
}

func TestF6OfflineExportHasGaps(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		begin(w, 4*object, image(2))
		d := w.Machine(0).Disk("vm")
		must(d.WriteAt(blockOf(7), block))
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		w.Kill(world.Kill)
		view := w.Offline(w.Machines()...)
		defer view.Close()
		im, got := must(view.Open(w.Ctx, "vm", "", offline.Options{})), make([]byte, block)
		for off, want := range map[int64][]byte{0: nil, block: blockOf(7), object: nil, 3 * object: blockOf(0)} {
			if _, err := im.ReadAt(got, off); want == nil && !errors.Is(err, offline.ErrMissing) || want != nil && (err != nil || !bytes.Equal(got, want)) {
				t.Errorf("at %d: %d, %v", off, got[0], err)
			}
		}
		for e := range im.Extents(0, 2*object) {
			if e.Zero {
				t.Errorf("%+v counts as zeros", e)
			}
		}
		if view.Health(im.VDI()).Complete() {
			t.Error("it counts as complete")
		}
	})
}

// TestF6StaleCopyOfASnapshot: a snapshot above a fill gets data after a node has stopped.
func TestF6StaleCopyOfASnapshot(t *testing.T) {
	run(t, world.Options{Nodes: 4, Groups: 16}, func(t *testing.T, w *world.World) {
		src := image(24)
		p, layer := begin(w, 24*object, src)
		w.Snapshot("vm", "a")
		time.Sleep(3 * time.Second)
		w.Kill(world.Kill, w.Machine(2))
		complete(t, w, p, layer, src)
		time.Sleep(3 * time.Second)
		w.Kill(world.Kill, w.Others(w.Machine(2))...)
		view := w.Offline(w.Machine(2), w.Machine(3))
		defer view.Close()
		im, got, missing := must(view.Open(w.Ctx, "vm", "a", offline.Options{})), make([]byte, block), 0
		for off, want := range src {
			if _, err := im.ReadAt(got, off); errors.Is(err, offline.ErrMissing) {
				missing++
			} else if err != nil || !bytes.Equal(got, want) {
				t.Errorf("at %d: %d, %v", off, got[0], err)
			}
		}
		if missing == 0 {
			t.Error("no object is only on the stale node")
		}
	})
}

func TestGiveUp(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		begin(w, 4*object, image(2))
		d, admin := w.Open(w.Program("guest").Client, "vm"), w.Machine(0).Admin()
		waiting := later(reads(d, 0, blockOf(1)))
		time.Sleep(time.Second)
		if left := must(admin.GiveUpFill(w.Ctx, manage.GiveUpFillRequest{Name: "vm"})); len(left) != 1 || left[0].Lost != 2*object {
			t.Fatalf("%+v", left)
		}
		if err := <-waiting; !errors.Is(err, syscall.EIO) {
			t.Fatalf("the read that waited: %v", err)
		}
		if h := healthOf(w, "vm"); h != "damaged" {
			t.Errorf("the VDI is %s", h)
		}
		must(d.WriteAt(blockOf(5), 0))
		d.Holds(blockOf(5), 0, "after it was overwritten")
		must(admin.GiveUpFill(w.Ctx, manage.GiveUpFillRequest{Name: "vm", Zeros: true}))
		holds(d, world.Blocks{0: blockOf(5), object: blockOf(0)}, "with zeros")
		if f := finding(w, health.DataDamaged); f != nil {
			t.Errorf("the finding stays: %+v", f)
		}
	})
}

// TestDeadClientReleasesTheVDI: its reads and partial changes wait at local and remote primaries,
// and behind each other. No filler runs.
func TestDeadClientReleasesTheVDI(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, layer := begin(w, 8*object, image(8))
		guest := must(w.Machine(0).Attach("guest", "vm"))
		for i := range uint64(8) {
			go guest.Do(&client.Op{Kind: wire.KindRead, Off: i * object, Len: block, Data: make([]byte, block)})
			go guest.Do(&client.Op{Kind: wire.KindZero, Off: i*object + 2048, Len: 512})
			for sector := range uint64(3) {
				go guest.Do(&client.Op{Kind: wire.KindWrite, Off: i*object + sector*512, Len: 512, Data: blockOf(99)[:512]})
			}
		}
		time.Sleep(time.Second)
		guest.Kill()
		w.Until(15*time.Second, "the session ends", func() bool { return len(w.Map().Sessions) == 0 })
		complete(t, w, p, layer, image(8))
		holds(w.Open(p.Client, "vm"), image(8), "after the fill")
	})
}

// TestRelayedWritesWaitForTheirCallers: the client reaches the primary only through another node.
func TestRelayedWritesWaitForTheirCallers(t *testing.T) {
	run(t, world.Options{Groups: 1}, func(t *testing.T, w *world.World) {
		p, layer := begin(w, 2*object, image(2))
		d := w.Program("guest").Disk("vm")
		w.Net.Cut("guest", w.Machine(int(w.Map().Groups[0].Primary.Node)).Host)
		write := func(off uint64, gone *atomic.Bool) <-chan error {
			done := make(chan error, 1)
			var b wire.Batch
			d.Disk.Submit(&client.Op{Kind: wire.KindWrite, Off: off, Len: 512, Data: blockOf(99)[:512], Gone: gone,
				Done: func(op *client.Op, _ *wire.Batch) { done <- op.Err }}, &b)
			b.End()
			return done
		}
		var gone atomic.Bool
		dead, living := write(0, &gone), write(512, new(atomic.Bool))
		time.Sleep(30 * time.Second)
		gone.Store(true)
		w.Until(15*time.Second, "the dead caller's write ends", func() bool { return len(dead) > 0 })
		if err := <-dead; !errors.Is(err, context.Canceled) || len(living) > 0 {
			t.Fatalf("it ended with %v, and %d others ended", err, len(living))
		}
		complete(t, w, p, layer, image(2))
		if err := <-living; err != nil {
			t.Fatal(err)
		}
		d.Holds(slices.Concat(blockOf(1)[:512], blockOf(99)[:512], blockOf(1)[1024:]), 0, "after the fill")
	})
}

// TestTrashedImportGivesWay: its data is in the fill, which is not in the trash itself.
func TestTrashedImportGivesWay(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 2, Trash: true, Secure: true, Tenant: "acme"}, func(t *testing.T, w *world.World) {
		p := w.Program("importer")
		layer := must(world.BeginImport(w.Ctx, &staging.Disk{Cluster: p.Cluster(), Name: "acme.vm"}, 2*object, image(2).Source(nil)))
		d := must(p.OpenFill(w.Ctx, layer, state.OpenFill{Name: "acme.vm", Identity: "blocks", Source: "/a"}, client.OpenOptions{}))
		must(vdi.NewStream(w.Ctx, d).WriteAt(bytes.Repeat([]byte{1}, object), 0))
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "acme.vm"}})
		w.Until(20*time.Second, "it counts as the tenant's trash", func() bool {
			h := w.Map().Tenant("acme").Holds
			return h != nil && h.Trash >= object
		})
		space := w.Machine(0).Node().Stores()[0].Space()
		w.Machine(0).FS().SetCapacity(space.Total-space.Free+1<<20, 0)
		w.Until(time.Minute, "the full drive purges it", func() bool { return len(w.Map().Trash()) == 0 && !w.Map().HasFills() })
	})
}

// TestOtherOperations: a rename, a rollback, resizes, a deletion and its undoing.
func TestOtherOperations(t *testing.T) {
	run(t, world.Options{Groups: 4, Trash: true}, func(t *testing.T, w *world.World) {
		src := image(4)
		p, layer := begin(w, 4*object, src)
		away := src.Source(func(context.Context, uint32) error { return errors.New("no route\nto host") })
		ended := later(func() error { return p.Fill(w.Ctx, layer, away) })
		time.Sleep(45 * time.Second)
		if f := finding(w, health.FillStalled); f == nil || !strings.Contains(f.Text, "no route to host") || f.Severity != health.Warning {
			t.Fatalf("the finding is %+v", f)
		}
		w.Snapshot("vm", "a")
		w.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: "vm", New: "web"}})
		w.Propose(&state.Command{Rollback: &state.Rollback{Name: "web", Snap: "a"}})
		d := w.Open(p.Client, "web")
		if err := errors.Join(vdi.Shrink(w.Ctx, d.Disk, 2*object, p.Cluster().Propose), d.Close()); err != nil {
			t.Fatal(err)
		}
		w.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "web", Size: 6 * object}})
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "web", Snapshots: w.Map().Index}})
		if err := <-ended; !errors.Is(err, fill.ErrDeleted) {
			t.Fatalf("after the deletion: %v", err)
		}
		w.Propose(&state.Command{Undelete: &state.Undelete{Name: "web"}})
		time.Sleep(time.Second)
		if f := finding(w, health.FillStalled); f == nil || !strings.Contains(f.Remedies[0].Text, "vm.raw web`") {
			t.Fatalf("after the undeletion the finding is %+v", f)
		}
		complete(t, w, p, p.Map().FillsOf("web")[0], src)
		holds(w.Open(p.Client, "web:a"), src, "the snapshot")
		src[2*object], src[3*object] = blockOf(0), blockOf(0)
		holds(w.Open(p.Client, "web"), src, "the VDI that had shrunk")
	})
}

func TestReaderOfADeletedVDIIsServed(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		p, layer := begin(w, 40*object, image(40))
		w.Snapshot("vm", "a")
		d := w.Open(p.Client, "vm:a")
		slow := image(40).Source(func(context.Context, uint32) error { time.Sleep(time.Second); return nil })
		ended := later(func() error { return p.Fill(w.Ctx, layer, slow) })
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snapshots: w.Map().Index}})
		d.Holds(blockOf(40), 39*object, "after the deletion")
		d.Close()
		if err := <-ended; !errors.Is(err, fill.ErrDeleted) {
			t.Error(err)
		}
	})
}

func TestSparseVDIStaysSparse(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		src := world.Blocks{}
		for i := range int64(25) { // the objects of 100 MiB
			src[i*10000*object] = blockOf(1)
		}
		p, layer := begin(w, 1<<40, src)
		d := w.Open(p.Client, "vm")
		if err := d.Do(&client.Op{Kind: wire.KindTrim, Off: block, Len: 1<<40 - block}); err != nil {
			t.Fatal(err)
		}
		complete(t, w, p, layer, src)
		if n := countObjects(w); n != 25 {
			t.Errorf("%d objects", n)
		}
		holds(d, world.Blocks{0: blockOf(1), 10000 * object: blockOf(0)}, "after the trim")
	})
}

// TestManyRanges: the source has more ranges than the map takes.
func TestManyRanges(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		src := world.Blocks{4000 * object: blockOf(9)}.Source(nil)
		read, zeros := src.Read, make([]byte, object)
		src.Read = func(ctx context.Context, i uint32) ([]byte, error) {
			if time.Sleep(100 * time.Millisecond); i != 4000 {
				return zeros, nil
			}
			return read(ctx, i)
		}
		for i := range uint64(1200) {
			src.Data.Add(3*i, 3*i+1)
		}
		if pending := src.Pending(); len(pending) != state.RangesMax || len(src.Data.Without(pending)) > 0 || pending.Has(3900) {
			t.Fatalf("%d ranges", len(pending))
		}
		p := w.Program("importer")
		layer := must(world.BeginImport(w.Ctx, &staging.Disk{Cluster: p.Cluster(), Name: "vm"}, 4001*object, src))
		ended := later(func() error { return p.Fill(w.Ctx, layer, src) })
		time.Sleep(11 * time.Second)
		if left := w.Map().VDI(layer.Vid).Fill.Pending.Count(); left > 1000 {
			t.Errorf("%d objects are pending after the first report", left)
		}
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		w.Open(p.Client, "vm").Holds(blockOf(9), 4000*object, "at the end")
		if n := countObjects(w); n != 1 {
			t.Errorf("%d objects", n)
		}
	})
}

// TestWantedObjectsComeFirst: all transfers share a line that moves an object in 0.4 s.
func TestWantedObjectsComeFirst(t *testing.T) {
	run(t, small, func(t *testing.T, w *world.World) {
		src, line := image(100), make(chan struct{}, 1)
		p, layer := begin(w, 100*object, src)
		slow := src.Source(func(ctx context.Context, _ uint32) (err error) {
			for i := 0; i < 64 && err == nil; i++ {
				line <- struct{}{}
				time.Sleep(400 * time.Millisecond / 64)
				<-line
				err = flow.Moved(ctx, flow.Download, object/64)
			}
			return err
		})
		ctx, cancel := context.WithCancel(w.Ctx)
		ended := later(func() error { return p.Fill(ctx, layer, slow) })
		d := w.Open(w.Program("guest").Client, "vm")
		for _, i := range []int64{1, 99, 50} { // the background is reading the first
			began := time.Now()
			if d.Holds(src[i*object], i*object, "while it is filled"); time.Since(began) > 600*time.Millisecond {
				t.Errorf("object %d took %v", i, time.Since(began))
			}
		}
		time.Sleep(10 * time.Second)
		if f := finding(w, health.Filling); f == nil || !strings.Contains(f.Text, "which takes about") {
			t.Errorf("the finding is %+v", f)
		}
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

// TestFullDrives: the background rests at the fill limit, and guests still get their objects.
func TestFullDrives(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, w *world.World) {
		w.Propose(&state.Command{Set: &state.Set{Key: "fill-limit", Value: "50"}})
		space := w.Machine(0).Node().Stores()[0].Space()
		w.Machine(0).FS().SetCapacity(space.Total-space.Free+400<<20, 0)
		const objects = 80
		full := bytes.Repeat([]byte{1}, object)
		src := image(objects).Source(nil)
		var fetched atomic.Int64
		src.Read = func(context.Context, uint32) ([]byte, error) {
			fetched.Add(1)
			time.Sleep(time.Second)
			return full, nil
		}
		p, layer := begin(w, objects*object, image(objects))
		ended := later(func() error { return p.Fill(w.Ctx, layer, src) })
		time.Sleep(70 * time.Second)
		if f := finding(w, health.FillStalled); f == nil || !strings.Contains(f.Text, "fill limit") {
			t.Fatalf("after %d objects the finding is %+v", fetched.Load(), f)
		}
		if err := w.Open(p.Client, "vm").Do(&client.Op{Kind: wire.KindRead, Off: (objects - 1) * object, Len: block, Data: make([]byte, block), Bulk: true}); !errors.Is(err, syscall.EBUSY) ||
			!strings.Contains(err.Error(), "fill limit") {
			t.Errorf("the read of a backup (F9): %v", err)
		}
		w.Open(p.Client, "vm").Holds(blockOf(1), (objects-1)*object, "at the fill limit")
		w.Machine(0).FS().SetCapacity(4<<30, 0)
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	})
}

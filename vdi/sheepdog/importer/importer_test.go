package importer_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog/importer"
)

const mib = 1 << 20

func run(t *testing.T, f func(t *testing.T, w *world.World, o *original, im *importer.Importer)) {
	world.Run(t, world.Options{Trash: true}, func(t *testing.T, w *world.World) {
		o := newOriginal()
		from := sheepdog.NewClient(o.dial)
		defer from.Close()
		f(t, w, o, &importer.Importer{
			From: from, Client: w.Program("import").Client, Propose: w.Machine(0).Node().Propose,
			Progress: func(string, int64, int64) {}, Report: func(importer.Outcome) {},
		})
		if items := w.Map().Trash(); len(items) > 0 {
			t.Errorf("the import left %s in the trash", items[0].Name)
		}
		w.Whole()
	})
}

// tree returns the source's vids by the names that they shall have here.
//
//	vm:one ─┬─ deleted ── vm:3 ── app:1 ── app
//	        └─ vm:4 ── vm
func tree(o *original, shift byte) map[string]uint32 {
	object := 1 << shift
	one := o.add("vm", 2*object+1000, shift, 0, 1)
	o.write(one, 0, 1)
	o.write(one, object, 2)
	o.write(one, 2*object+900, 3)
	o.freeze(one, "one")
	two := o.add("vm", 2*object+1000, shift, one, 2)
	o.write(two, 8192, 4)
	o.freeze(two, "two")
	three := o.add("vm", 4*object, shift, two, 3)
	o.discard(three, 1)
	o.freeze(three, "")
	o.delete(two)
	four := o.add("vm", 2*object+1000, shift, one, 4)
	o.write(four, 0, 0)
	o.freeze(four, "one")
	vm := o.add("vm", 3*object, shift, four, 5)
	o.write(vm, object+8192, 5)
	first := o.add("app", 4*object, shift, three, 1)
	o.write(first, 3*object, 6)
	o.freeze(first, "2011")
	app := o.add("app", 4*object, shift, first, 2)
	return map[string]uint32{"vm:one": one, "vm:3": three, "vm:one_4": four, "vm": vm, "app:2011_1": first, "app": app}
}

func equal(t *testing.T, w *world.World, o *original, want map[string]uint32) {
	t.Helper()
	for name, vid := range want {
		d := w.Machine(1).Disk(name)
		if d.Size() != int64(len(o.want[vid])+511)&^511 {
			t.Errorf("%s has %d bytes", name, d.Size())
		}
		d.Holds(o.want[vid], 0, name)
		d.Close()
	}
	for _, v := range w.Map().VDIs {
		if v.State != state.Deleted && want[v.Address()] == 0 {
			t.Errorf("%s is left", v.Address())
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestTree(t *testing.T) {
	run(t, func(t *testing.T, w *world.World, o *original, im *importer.Importer) {
		want := tree(o, 22)
		orphan := o.add("a b/c", 9*mib, 23, 0, 1) // its disk is deleted
		o.write(orphan, 5*mib, 7)
		o.freeze(orphan, "last")
		want["a_b_c:last"] = orphan
		o.onRead = func() bool { return o.reads%7 == 0 }
		must(t, im.Cluster(w.Ctx))
		equal(t, w, o, want)

		m := w.Map()
		for name, parent := range map[string]string{"vm:3": "vm:one", "vm:4": "vm:one", "app:1": "vm:3"} {
			disk, number, _ := strings.Cut(name, ":")
			if v, _ := m.Lookup(disk, number); m.VDI(v.Parent).Address() != parent || v.Frozen.Unix() != frozenAt {
				t.Errorf("%s of %v stands on %s", name, v.Frozen, m.VDI(v.Parent).Address())
			}
		}
		if n := im.Client.Stats.WriteBytes.Load(); n > 7*4096 {
			t.Errorf("%d bytes were written for 7 blocks of data", n)
		}

		must(t, im.Cluster(w.Ctx))
		must(t, im.Disk(w.Ctx, "vm", "3", "third"))
		must(t, im.Disk(w.Ctx, "app", "2011", "by-tag"))
		want["third"], want["by-tag"] = want["vm:3"], want["app:2011_1"]
		equal(t, w, o, want)
	})
}

// A run breaks off after each of its commands in turn. The next one finishes the import.
func TestContinuesAfterEachCommand(t *testing.T) {
	for stop, broke := 1, true; broke && !t.Failed(); stop++ {
		run(t, func(t *testing.T, w *world.World, o *original, im *importer.Importer) {
			want := tree(o, 20)
			ctx, cancel := context.WithCancel(w.Ctx)
			defer cancel()
			first, left := *im, stop
			first.Propose = func(_ context.Context, cmd *state.Command) (state.Result, error) {
				r, err := im.Propose(w.Ctx, cmd)
				if left--; left == 0 {
					cancel()
					return state.Result{}, ctx.Err()
				}
				return r, err
			}
			broke = first.Cluster(ctx) != nil
			w.Pass(100 * time.Millisecond)
			must(t, im.Cluster(w.Ctx))
			equal(t, w, o, want)
		})
	}
}

func TestSourceInUse(t *testing.T) {
	run(t, func(t *testing.T, w *world.World, o *original, im *importer.Importer) {
		base := o.add("vm", 2*mib, 20, 0, 1)
		o.write(base, 0, 1)
		o.freeze(base, "base")
		vm := o.add("vm", 2*mib, 20, base, 2)
		o.onRead = func() bool { o.write(vm, 0, byte(o.reads)); return false }
		if err := im.Cluster(w.Ctx); !strings.Contains(fmt.Sprint(err), "stop the machine") || w.Map().Working("vm") != nil {
			t.Fatalf("a disk that is being written: %v", err)
		}

		// The source goes back, so the blocks of the first run have to go too.
		o.onRead = nil
		o.delete(vm)
		vm = o.add("vm", 2*mib, 20, base, 2)
		must(t, im.Cluster(w.Ctx))
		equal(t, w, o, map[string]uint32{"vm:base": base, "vm": vm})

		o.write(vm, mib, 9)
		if err := im.Cluster(w.Ctx); !errors.Is(err, fs.ErrExist) {
			t.Errorf("a disk that was written after its import: %v", err)
		}
		w.Machine(0).Disk("vm").Holds(o.want[base], 0, "the disk here")
	})
}

func TestDamagedDisksDoNotStopOthers(t *testing.T) {
	run(t, func(t *testing.T, w *world.World, o *original, im *importer.Importer) {
		o.inode(o.add("hyper", mib, 22, 0, 1))[553] = 1
		o.add("shift", mib, 200, 0, 1)
		o.add("twice", mib, 22, 0, 1)
		o.add("twice", mib, 22, 0, 2)
		le.PutUint32(o.entry(o.add("lost", mib, 22, 0, 1), 0), 5)
		circle := o.add("circle", mib, 22, 0, 1)
		le.PutUint32(o.inode(circle)[564:], circle)
		o.delete(circle)
		o.write(o.add("whole", mib, 22, circle, 1), 0, 1)
		var got string
		im.Report = func(r importer.Outcome) {
			got += fmt.Sprintf("%s %s %v, ", r.Name, r.Status, w.Map().Working(r.Name) != nil)
		}
		const want = "hyper failed false, lost failed false, shift failed false, twice failed false, whole imported true, "
		if err := im.Cluster(w.Ctx); err == nil || got != want {
			t.Errorf("%s%v", got, err)
		}
	})
}

func TestKeepCode(t *testing.T) {
	run(t, func(t *testing.T, w *world.World, o *original, im *importer.Importer) {
		want := map[string]uint32{"coded": o.add("coded", mib, 22, 0, 1), "plain": o.add("plain", mib, 22, 0, 1)}
		o.inode(want["coded"])[552] = 0x11 // 2:1
		o.write(want["coded"], 0, 1)
		im.KeepCode, im.Copies = true, 1
		must(t, im.Cluster(w.Ctx))
		equal(t, w, o, want)
		for name, redundancy := range map[string]string{"coded": "code 2:1", "plain": "1 copy"} {
			if m := w.Map(); m.Destination(m.Working(name)).Layout().Redundancy() != redundancy {
				t.Errorf("%s has %+v", name, m.Destination(m.Working(name)))
			}
		}
	})
}

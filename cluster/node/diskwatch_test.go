package node_test

import (
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// traffic counts the frames that tell the host "guest" of the map.
type traffic struct{ frames, bytes atomic.Int64 }

func (c *traffic) count(m *world.Message) world.Fate {
	if m.To == "guest" && (m.Kind == wire.KindView || m.Kind == wire.KindMap || m.Kind == wire.KindCommand) {
		c.frames.Add(1)
		c.bytes.Add(int64(len(m.Meta)))
	}
	return world.Arrives
}

func follows(w *world.World, disk string) *world.Program {
	w.T.Helper()
	p, err := w.TryProgramAt("guest", time.Minute, nil, disk)
	if err != nil {
		w.T.Fatal(err)
	}
	return p
}

func TestADisksWatcherHearsOfItsDiskAtOnceAndOfOthersOnceASecond(t *testing.T) {
	var sent traffic
	world.Run(t, world.Options{Intercept: sent.count}, func(t *testing.T, w *world.World) {
		w.Create("mine", 1<<30)
		p := follows(w, "mine")
		d := p.Disk("mine")
		defer d.Close()
		w.Pass(2 * time.Second)
		frames, size, began := sent.frames.Load(), sent.bytes.Load(), w.Now()
		for i := range 100 {
			w.Create(fmt.Sprint("other", i), 1<<20)
			w.Snapshot(fmt.Sprint("other", i), "x")
		}
		frames, size = sent.frames.Load()-frames, sent.bytes.Load()-size
		if took := w.Now() - began; frames > 1+int64(took/time.Second) || size > 64*frames || len(p.Map().VDIs) != 1 {
			t.Errorf("300 unrelated commands in %v cost %d frames with %d bytes, and the view has %d VDIs", took, frames, size, len(p.Map().VDIs))
		}
		for i := range 5 {
			index := w.Create(fmt.Sprint("awaited", i), 1<<20).Index
			began := w.Now()
			if _, err := p.WaitMap(w.Ctx, index); err != nil || w.Now()-began > 200*time.Millisecond {
				t.Errorf("an awaited index took %v (%v)", w.Now()-began, err)
			}
			size := uint64(i+2) << 30
			w.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "mine", Size: size}})
			w.Until(200*time.Millisecond, "the client hears of its disk", func() bool { return p.Map().Working("mine").Size == size })
		}
		if _, err := p.Open(w.Ctx, "other1", "", client.OpenOptions{}); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a VDI outside the scope: %v", err)
		}
	})
}

func TestADisksWatcherFindsItsDiskAfterAnAbsence(t *testing.T) {
	for name, o := range map[string]world.Options{"open": {}, "secure": {Secure: true}, "tenant": {Secure: true, Tenant: "acme"}} {
		t.Run(name, func(t *testing.T) {
			world.Run(t, o, func(t *testing.T, w *world.World) {
				w.Create("acme.a", 1<<20)
				w.Snapshot("acme.a", "x")
				p := follows(w, "acme.a")
				for _, m := range w.Machines() {
					w.Net.Cut("guest", m.Host)
					w.Net.Cut(m.Host, "guest")
				}
				w.Pass(5 * time.Second)
				w.Propose(&state.Command{Rollback: &state.Rollback{Name: "acme.a", Snap: "x"}})
				w.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: "acme.a", New: "acme.b"}})
				w.Create("acme.a", 2<<20)
				w.Create("acme.c", 1<<20)
				w.Net.HealAll()
				w.Until(20*time.Second, "it has both disks", func() bool { return p.Map().Working("acme.b") != nil && p.Map().Working("acme.a") != nil })
				if m := p.Map(); m.Hides("acme.b") || !m.Hides("acme.c") || len(m.Snapshots("acme.b")) != 1 {
					t.Errorf("the view has %d VDIs", len(m.VDIs))
				}
			})
		})
	}
}

// A node's answer about vacant objects names a newer map than a disk's view has, as long as other
// disks change.
func TestADisksWatcherSkipsVacantObjectsWhileOthersChange(t *testing.T) {
	var trims atomic.Int64
	count := func(m *world.Message) world.Fate {
		if m.From == "guest" && m.Kind == wire.KindTrim {
			trims.Add(1)
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Intercept: count}, func(t *testing.T, w *world.World) {
		w.Create("mine", 1<<30)
		d := follows(w, "mine").Disk("mine")
		defer d.Close()
		w.Pass(2 * time.Second)
		w.Create("other", 1<<20)
		w.Until(time.Second, "all nodes have it", w.Agree)
		if err := d.Do(&client.Op{Kind: wire.KindTrim, Len: 1 << 30}); err != nil || trims.Load() > 0 {
			t.Errorf("%d empty objects were trimmed one by one (%v)", trims.Load(), err)
		}
	})
}

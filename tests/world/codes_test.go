package world

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// codesData returns bytes that compress to about a half.
func codesData(size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(data)
	for block := range slices.Chunk(data, 4096) {
		clear(block[:2048])
	}
	return data
}

// codesFill creates a VDI and writes data to it.
func codesFill(w *World, r manage.CreateRequest, data []byte) *Disk {
	w.T.Helper()
	r.Size = uint64(len(data))
	if _, err := w.Machine(0).Admin().CreateVDI(w.Ctx, r); err != nil {
		w.T.Fatal(err)
	}
	d := w.Machine(0).Disk(r.Name)
	if _, err := d.WriteAt(data, 0); errors.Join(err, d.Flush()) != nil {
		w.T.Fatal(err)
	}
	return d
}

func codesCompact(w *World, name string) manage.VDI {
	w.T.Helper()
	v, err := w.Machine(1).Admin().CompactVDI(w.Ctx, manage.VDIRequest{Name: name})
	if err != nil || v.Stored == nil {
		w.T.Fatalf("compact %s: %+v, %v", name, v, err)
	}
	return v
}

func TestCodeChangesInUse(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 2}, func(t *testing.T, w *World) {
		const size = 1 << 20
		a, data := w.Machine(1).Admin(), codesData(size)
		d := codesFill(w, manage.CreateRequest{Name: "vm"}, data)
		if _, err := a.CompactVDI(w.Ctx, manage.VDIRequest{Name: "vm"}); manage.ReasonOf(err) != manage.PlainCopies {
			t.Errorf("plain copies were compacted: %v", err)
		}
		for i, c := range []struct {
			manage.CopiesRequest
			want        string
			least, most float64 // times the size
		}{
			{manage.CopiesRequest{Compress: new(true)}, "3 compressed copies", 1.5, 1.8},
			{manage.CopiesRequest{Code: "2:2"}, "code 2:2", 1, 1.2},
			{manage.CopiesRequest{Compress: new(false)}, "code 2:2 without compression", 2, 2},
			{manage.CopiesRequest{Copies: 3}, "3 copies", 3, 3},
		} {
			c.Name = "vm"
			if _, err := a.ChangeCopies(w.Ctx, c.CopiesRequest); err != nil {
				t.Fatal(err)
			}
			d.Exercise(data[:size/16], 4, uint64(i))
			if _, err := d.WriteAt(codesData(size/16), 0); err != nil {
				t.Fatal(err)
			}
			copy(data, codesData(size/16))
			v, err := a.AwaitCopies(w.Ctx, manage.VDIRequest{Name: "vm"})
			if v.Encoding != (manage.Encoding{}) {
				v = codesCompact(w, "vm")
			} else if err == nil {
				v, err = a.GetVDI(w.Ctx, manage.VDIRequest{Name: "vm"})
			}
			if err != nil || v.Stored == nil {
				t.Fatalf("%+v, %v", v, err)
			}
			// The part that was rewritten may be too small for a stripe of its own.
			if times := float64(*v.Stored) / size; v.Redundancy(v.Copies) != c.want || *v.Used != size || v.ToEncode != 0 || times < c.least || times > c.most+3.0/16 {
				t.Errorf("%s takes %.2f times its %d bytes, and %d wait; want %s", v.Redundancy(v.Copies), times, *v.Used, v.ToEncode, c.want)
			}
			d.Holds(data, 0, c.want)
		}
	})
}

func TestLeavingACodeAsksIfItDoesNotFit(t *testing.T) {
	Run(t, Options{Groups: 2}, func(t *testing.T, w *World) {
		codesFill(w, manage.CreateRequest{Name: "vm", Compress: new(true)}, codesData(1<<20))
		a := w.Machine(1).Admin()
		if v, err := a.GetVDI(w.Ctx, manage.VDIRequest{Name: "vm"}); err != nil || v.ToEncode != 1<<20 || *v.Stored != 3<<20 {
			t.Fatalf("before it is encoded: %+v, %v", v, err)
		}
		codesCompact(w, "vm")
		space, err := a.SpaceFor(w.Ctx, manage.SpaceRequest{Compress: new(true)})
		if p := space.Pools[0]; err != nil || p.Used != 1<<20 || p.Stored < 3<<19 || p.Stored > 2<<20 {
			t.Errorf("the pool: %+v, %v", p, err)
		}
		m := manage.Manager{Cluster: a, Reports: codesNoSpace{a}}
		m.Observer.Confirm = func(n manage.Notice) error { return errors.New(n.Text) }
		_, err = m.ChangeCopies(w.Ctx, manage.CopiesRequest{Name: "vm", Compress: new(false)})
		if err == nil || !strings.HasPrefix(err.Error(), "With 3 copies the data needs 1.") {
			t.Errorf("back to plain copies: %v", err)
		}
	})
}

func TestAloneSparesTheVDIsThatShareData(t *testing.T) {
	Run(t, Options{Groups: 2}, func(t *testing.T, w *World) {
		w.Create("base", 4<<20)
		a, change := w.Machine(0).Admin(), manage.CopiesRequest{Name: "base", Copies: 2, Alone: true}
		must(a.TakeSnapshot(w.Ctx, manage.SnapshotRequest{Name: "base", Tag: "s"}))
		must(a.CreateVDI(w.Ctx, manage.CreateRequest{Name: "clone", From: "base:s"}))
		if _, err := a.ChangeCopies(w.Ctx, change); err == nil || !strings.Contains(err.Error(), "with it clone") {
			t.Errorf("with a clone: %v", err)
		}
		if v := must(a.GetVDI(w.Ctx, manage.VDIRequest{Name: "clone"})); v.Copies != 3 || v.NextCopies != 0 {
			t.Errorf("the clone has changed: %+v", v)
		}
		must(a.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "clone"}))
		must(a.ChangeCopies(w.Ctx, change))
	})
}

// codesNoSpace reports that all drives are full.
type codesNoSpace struct{ *manage.Client }

func (c codesNoSpace) Nodes(ctx context.Context) ([]manage.Node, error) {
	nodes, err := c.Client.Nodes(ctx)
	for _, n := range nodes {
		for i := range n.Self.Disks {
			n.Self.Disks[i].Avail, n.Self.Disks[i].Writable = 0, new(state.Writable(0))
		}
	}
	return nodes, err
}

func TestForceGivesUpUndecodableBlocks(t *testing.T) {
	Run(t, Options{Nodes: 5, Groups: 1}, func(t *testing.T, w *World) {
		w.Until(time.Minute, "five nodes vote", func() bool { return len(w.Leader().Node().Voters()) == 5 })
		data := codesData(1 << 20)
		codesFill(w, manage.CreateRequest{Name: "vm", Code: "4:1"}, data).Close()
		codesCompact(w, "vm")
		g := w.Map().PoolGroups(1)[0]
		var spare []*Machine
		var asked *Machine
		for _, x := range w.Machines() {
			if id := x.Node().Self().Node; id == g.Target[0] {
				asked = x
			} else if id != g.Target[1] {
				spare = append(spare, x)
			}
		}
		a := asked.Admin()
		status := func(text string) {
			w.Until(time.Minute, text, func() bool {
				st, _ := a.Status(w.Ctx)
				return strings.Contains(st.Text, text)
			})
		}
		spare[0].Kill()
		w.Until(time.Minute, "a holder is missed", func() bool { return manage.HealthOf(w.Map()).FewerShards == 1 })
		d := asked.Disk("vm")
		d.Holds(data, 0, "with one holder down")
		spare[1].Kill()
		status("reads of encoded data wait in 1 of 2 groups")
		if _, err := a.RemoveNode(w.Ctx, manage.NodeRequest{Node: spare[1].Host + ":7000"}); err == nil || !strings.Contains(err.Error(), "recover force") {
			t.Errorf("a holder that is needed was removed: %v", err)
		}

		p, err := a.ForceRecovery(w.Ctx, manage.ForceRequest{})
		if err != nil || len(p.Shards) != 1 || len(p.Losses) != 1 || p.Losses[0].Undecodable != 1<<20 {
			t.Fatalf("%+v, %v", p, err)
		}
		if _, err := d.ReadAt(make([]byte, len(data)), 0); err == nil {
			t.Error("blocks without their shards were read")
		}
		if _, err := d.WriteAt(data, 0); err != nil {
			t.Fatal(err)
		}
		d.Holds(data, 0, "after it was overwritten")
		if err := d.ZeroAt(0, int64(len(data))); err != nil { // a trim has the primary look for dead stripes
			t.Fatal(err)
		}
		w.Until(time.Minute, "the consent to the loss ends with the last lost stripe", func() bool { return w.Map().Group(g.ID).GaveUp == 0 })
	})
}

func TestCheckCountsShardsSeparately(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		w.sharded("vm", shardCode21, 1).files()[0].corrupt()
		v, err := w.Machine(1).Admin().Verify(w.Ctx, manage.VerifyRequest{})
		if err != nil || !v.OK || v.Repaired != 1 || v.ShardsRepaired != 1 || v.ShardsLeft != 0 {
			t.Errorf("%+v, %v", v, err)
		}
	})
}

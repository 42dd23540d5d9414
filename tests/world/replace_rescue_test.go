package world

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

func TestReplaceOneOfTwoAfterARescue(t *testing.T) {
	openAndSecure(t, Options{Nodes: 2, Disks: 2}, func(t *testing.T, w *World) {
		m, old := withData(w)
		m.LoseFirstDir()
		w.Pass(10 * time.Second)
		if _, err := w.Machine(0).Rescue(); err != nil {
			t.Fatal(err)
		}
		m.mustReplace()
		w.Until(2*time.Minute, "both serve", func() bool { return w.AllServe() && len(m.Node().Voters()) == 2 })
		w.Whole()
		if self := m.Node().Self(); self.Node != old.ID || len(w.Map().Groups[0].InSync) != 2 {
			t.Errorf("node %d became %d; group %+v", old.ID, self.Node, w.Map().Groups[0])
		}
		m.Disk("alpha").filled("flushed", "after the replacement")
	})
}

// The lost majority wrote on before the rescue. A replacement of one of its nodes must not serve
// those writes, and neither must the replacement of that one.
func TestReplaceServesNoLostHistory(t *testing.T) {
	Run(t, Options{Copies: 2}, func(t *testing.T, w *World) {
		m, _ := withData(w)
		w.Machine(0).Isolate()
		w.Pass(20 * time.Second)
		m.Disk("alpha").fill("another")
		m.DestroyEpochFile("node.json")
		w.Machine(2).Scrap()
		w.Net.HealAll()
		if _, err := w.Machine(0).Rescue(); err != nil {
			t.Fatal(err)
		}
		third := w.Add() // so that a quorum is left for the second replacement
		third.Setup = func(o *daemon.Options) { o.Node.VNodes = 0 }
		third.Start()
		w.Pass(time.Minute)
		unserved := func() int {
			h := manage.HealthOf(w.Map())
			return h.Waiting + h.Lost
		}
		want := unserved()
		for range 2 {
			m.mustReplace()
			w.Until(time.Minute, "the replacement serves", func() bool { return w.AllServe(m) })
			w.Pass(time.Minute)
			if got := unserved(); got != want || want == 0 {
				t.Fatalf("%d groups have no copy on the survivor, and %d wait", want, got)
			}
			m.DestroyEpochFile("node.json")
		}
	})
}

// A preview asks every node for its layers. A replacement that waits for a quorum must not conclude
// from that question that it has no drives.
func TestReplaceOutlivesARescuePreview(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		m, _ := withData(w)
		others := w.Others(m)
		w.Kill(Kill, m, others[0])
		m.DestroyEpochFile("node.json")
		if err := m.StartReplacing(); err != nil {
			t.Fatal(err)
		}
		w.Pass(10 * time.Second)
		if _, err := others[1].Admin().RescuePreview(w.Ctx); err != nil {
			t.Fatal(err)
		}
		others[0].Start()
		w.Until(time.Minute, "the replacement serves", func() bool { return w.AllServe() })
		w.Whole()
	})
}

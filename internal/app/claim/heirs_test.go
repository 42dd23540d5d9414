package claim_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// withoutServer returns a guest on a, whose server is down.
func (r rig) withoutServer() *guest {
	g := r.a.mustBoot()
	g.works(0, 'A')
	r.a.current().stop()
	r.unlocked()
	return g
}

func TestG9ToolAtTheTargetFencesNobody(t *testing.T) {
	for name, meanwhile := range map[string]func(rig){
		"it is the heir": func(r rig) {
			r.handOver(time.Minute)
			r.b.mustRun(tool)
			r.handOver(time.Minute)
		},
		"it follows a failed target": func(r rig) {
			r.handOver(time.Minute)
			r.b.mustBoot().quit()
			r.Pass(time.Second)
			r.b.mustRun(tool)
			r.handOver(time.Minute)
		},
		"it has the lock": func(r rig) {
			r.b.mustRun(tool)
			r.handOver(time.Minute)
			r.b.mustBoot()
		},
	} {
		bothWays(t, name, func(t *testing.T, r rig) {
			source := r.withoutServer()
			meanwhile(r)
			r.a.start().connect()
			source.works('A', 'B')
		})
	}
	bothWays(t, "the target writes beside it", func(t *testing.T, r rig) {
		source := r.withoutServer()
		r.b.mustRun(tool)
		r.handOver(time.Minute)
		target := r.b.mustBoot()
		target.works('A', 'B')
		r.a.start().connect()
		source.fails()
		target.works('B', 'C')
	})
	bothWays(t, "the target's server is down", func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		r.handOver(time.Minute)
		target := r.b.mustBoot()
		r.b.current().stop()
		third := newHost(r.World, "c", false)
		defer third.current().kill()
		probe := third.mustRun(tool)
		source.quit()
		r.Pass(time.Second)
		probe.quit()
		r.b.start().connect()
		target.works(0, 'A')
	})
}

// A migrated guest stays the heir of an idle disk that its source has never closed.
func TestG6HeirOfAVanishedSource(t *testing.T) {
	bothWays(t, "its server is down for long", func(t *testing.T, r rig) {
		source := r.withoutServer()
		r.handOver(5 * time.Second)
		g := r.b.mustBoot()
		source.quit()
		r.b.current().stop()
		r.Pass(20 * time.Second)
		r.b.start().connect()
		g.works('A', 'B')
	})
	migrated := func(r rig) *guest {
		source := r.a.mustBoot()
		r.handOver(time.Minute)
		g := r.b.mustBoot()
		r.a.current().stop()
		source.quit()
		r.a.start().connect()
		return g
	}
	bothWays(t, "all nodes restart", func(t *testing.T, r rig) {
		g := migrated(r)
		r.Machine(0).Kill()
		r.Machine(0).Start()
		r.Pass(20 * time.Second)
		g.works(0, 'A')
		if err := g.do(&client.Op{Kind: wire.KindFlush}); err != nil {
			t.Error(err)
		}
	})
	bothWays(t, "it is replaced", func(t *testing.T, r rig) {
		g, s := migrated(r), r.b.current()
		s.killNode()
		r.Pass(3 * time.Second)
		r.Net.Pause(s.address)
		r.Pass(expiry)
		r.a.mustRun(booting).works(0, 'A')
		r.Net.Resume(s.address)
		r.Pass(5 * time.Second)
		g.fails()
	})
}

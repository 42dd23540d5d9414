package claim_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestG9NewGuestWaitsBrieflyForAProbe(t *testing.T) {
	for _, migrates := range []bool{false, true} {
		bothWays(t, fmt.Sprint("migrates=", migrates), func(t *testing.T, r rig) {
			g := r.a.mustBoot()
			if g.works(0, 'A'); migrates {
				r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
			} else {
				g.quit()
				r.unlocked()
			}
			probe, err := r.Program("probe").Client.Open(r.Ctx, "vm", "", client.OpenOptions{Tentative: true})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := r.b.boot(); err == nil {
				t.Fatal("a guest has started beside a client that stays")
			}
			time.AfterFunc(time.Second, func() { probe.Close(r.Ctx) })
			r.b.mustBoot().works('A', 'B')
		})
	}
}

func TestG9DisplacedProbeIsToldApart(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.a.current().stop()
		probe := r.b.mustRun(tool)
		r.a.start().connect()
		g.works('A', 'B')
		r.Pass(time.Second)
		probe.fails()
		if records, _ := r.b.current().Load(); len(records) != 1 || !strings.Contains(records[0].Lost, "earlier writer") {
			t.Errorf("the probe's server has recorded %+v", records)
		}
	})
}

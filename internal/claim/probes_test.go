package claim_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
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

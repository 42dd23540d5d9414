package claim_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestG12ReadOnlyDiskIsNotReplaced(t *testing.T) {
	for _, event := range []string{"start", "hot plug", "restart", "kill", "expiry", "unlock"} {
		t.Run(event, func(t *testing.T) {
			o, use := world.Options{Nodes: 1, Groups: 4}, asCD
			if event == "hot plug" {
				use = unlisted
			}
			run(t, o, false, func(t *testing.T, r rig) {
				g := r.a.bootWith(use)
				var err error
				switch g.list(asCD); event {
				case "restart":
					r.a.current().stop()
					r.a.start().connect()
				case "kill":
					r.a.current().kill()
					r.a.start().connect()
				case "expiry":
					r.Propose(&state.Command{CloseSess: &state.CloseSess{ID: r.Map().Sessions[0].ID, Silent: true}})
				case "unlock":
					_, err = r.Machine(0).Admin().UnlockVDI(r.Ctx, manage.VDIRequest{Name: "vm"})
				}
				if r.Pass(20 * time.Second); err != nil || r.writer() != nil || len(r.Map().Sessions) != 1 {
					t.Fatalf("%d sessions, and the writer %v: %v", len(r.Map().Sessions), r.writer(), err)
				}
				if event != "unlock" {
					if code := r.rollback(); code != state.Busy {
						t.Fatalf("a rollback beneath the guest ends with %v", code)
					}
					r.reads(g.do, 0)
					g.quit()
					r.Pass(time.Second)
				}
				r.Propose(&state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "old"}})
			})
		})
	}
}

func TestViewersRefusalsNameTheWayOut(t *testing.T) {
	eachWay(t, func(t *testing.T, r rig) {
		r.a.mustBoot() // it only looks
		_, elsewhere := r.b.run(unknown)
		if !strings.Contains(fmt.Sprint(elsewhere), "sheep-nbd -r") {
			t.Errorf("an open at another server ends with %v", elsewhere)
		}
	})
}

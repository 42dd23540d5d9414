package claim_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// twins runs f with a VDI "other" that shares the identity of "vm". The hosts serve "vm".
func twins(t *testing.T, f func(r rig)) {
	for _, direct := range []bool{false, true} {
		t.Run(fmt.Sprint("direct=", direct), func(t *testing.T) {
			run(t, world.Options{Nodes: 1, Groups: 4}, direct, func(t *testing.T, r rig) {
				r.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "old", New: "other"}})
				r.ShareIdentity("vm", "other")
				f(r)
			})
		})
	}
}

func TestG2ClaimDoesNotPassToAVDIWithItsIdentity(t *testing.T) {
	twins(t, func(r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.a.current().stop()
		r.unlocked()
		for r.Map().Working("other").SessGen < r.vm().SessGen {
			r.Machine(0).Disk("other").Close()
			r.Pass(time.Second)
		}
		r.rollback()
		r.a.start().connect()
		g.fails()
	})
}

// A node's own NBD server has claims on any number of VDIs.
func TestG5GuestsOfVDIsWithOneIdentity(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		r.Create("other", 4<<20)
		r.ShareIdentity("vm", "other")
		h := hostOf(r.World, "c", "", false)
		h.start().connect()
		defer h.current().kill()
		boot := func(name string) *guest {
			h.vdi = name
			return h.mustBoot()
		}
		first, second := boot("vm"), boot("other")
		boot("other").isRefused()
		second.works(0, 'B')
		first.works(0, 'A')
	})
}

// Releases before 0.10 write no trace, and drop it when they save a record.
func TestG3ClaimWithoutATraceIsTakenOver(t *testing.T) {
	eachWay(t, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.a.current().kill()
		r.a.mu.Lock()
		for p, record := range r.a.records {
			record.Trace = state.Trace{}
			r.a.records[p] = record
		}
		r.a.mu.Unlock()
		r.Snapshot("vm", "meanwhile")
		r.a.start().connect()
		g.works('A', 'B')
		records, _ := r.a.current().Load()
		if len(records) != 1 || records[0].Trace.Root != r.vm().Root {
			t.Errorf("the records are %+v", records)
		}
	})
}

func TestG14NewGuestOfARenamedVDIWithANamesake(t *testing.T) {
	bothWays(t, "", func(t *testing.T, r rig) {
		rename := func(name, to string) {
			r.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: name, New: to}})
			r.Pass(time.Second)
		}
		refused := func() {
			t.Helper()
			if _, err := r.a.boot(); err == nil || !strings.Contains(err.Error(), "`-x vm damaged`") {
				t.Fatalf("a new guest gets %v", err)
			}
		}
		rename("vm", "damaged")
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.Create("vm", 4<<20)
		refused()
		g.works('A', 'B')
		r.a.current().killNode()
		g.works('B', 'C')
		g.quit()
		refused()

		rename("vm", "new")
		g = r.a.mustBoot()
		g.works('C', 'D')
		g.quit()
		rename("new", "vm")
		r.a.current().stop()
		r.a.start().connect()
		r.a.mustBoot().works(0, 'N')
	})
}

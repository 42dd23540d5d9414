package claim_test

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestG5LibvirtGuestIsTheWriterAtOnce(t *testing.T) {
	for _, restart := range []bool{false, true} {
		bothWays(t, fmt.Sprint("restart=", restart), func(t *testing.T, r rig) {
			g := r.a.mustBoot()
			r.a.mu.Lock()
			r.a.libvirt = g.pid
			r.a.mu.Unlock()
			if restart {
				r.a.current().stop()
				r.a.start().connect()
			}
			if err := r.a.mustRun(tool).write('X'); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("a second program writes with %v", err)
			}
			g.works(0, 'A')
		})
	}
}

func TestG6ServerStopsRightAfterItsIdleSource(t *testing.T) {
	bothWays(t, "stop", func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		r.a.current().stop()
		r.a.start().connect()
		r.Pass(time.Second)
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
		r.b.mustBoot()
		r.Pass(time.Second)
		source.quit()
		r.a.current().stop()
		r.Until(time.Minute, "the target has taken over", func() bool { return r.vm().Handover == nil && r.writer() != nil })
	})
}

func TestG6NewGuestAtTheSourceIsAnotherClient(t *testing.T) {
	for _, targetIsBack := range []bool{false, true} {
		bothWays(t, fmt.Sprint("back=", targetIsBack), func(t *testing.T, r rig) {
			source := r.a.mustBoot()
			source.works(0, 'A')
			r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
			target := r.b.mustBoot()
			r.b.current().stop()
			source.quit()
			if r.unlocked(); targetIsBack {
				r.b.start().connect()
				r.Pass(time.Second)
				if _, err := r.a.boot(); err == nil {
					t.Error("the guest has started a second time")
				}
				target.works('A', 'B')
				return
			}
			second := r.a.mustBoot()
			second.works('A', 'B')
			r.b.start().connect()
			target.fails()
			second.works('B', 'C')
		})
	}
}

func TestG11FencedGuestIsShownWhileItRuns(t *testing.T) {
	for name, fence := range map[string]func(rig){
		"successor": func(r rig) { r.b.mustBoot().works('A', 'B') },
		"unlock":    func(r rig) { r.Propose(&state.Command{Unlock: &state.Unlock{Name: "vm"}}) },
		"rollback":  func(r rig) { r.rollback() },
	} {
		bothWays(t, name, func(t *testing.T, r rig) {
			g := r.a.mustBoot()
			r.a.mu.Lock()
			r.a.libvirt = g.pid
			r.a.mu.Unlock()
			shows := func(want string) {
				t.Helper()
				r.Pass(time.Second)
				if got := claim.FencedGuest(r.Machine(0).Node().Map(), r.vm()); got != want {
					t.Fatalf("the fenced guest is %q, and should be %q", got, want)
				}
			}
			g.works(0, 'A')
			shows("")
			for _, meanwhile := range []func(rig){fence, func(rig) {}} {
				r.a.current().stop()
				meanwhile(r)
				r.a.start().connect()
				shows(fmt.Sprintf("qemu %d on a", g.pid))
			}
			r.Propose(&state.Command{Unlock: &state.Unlock{Name: "vm"}})
			r.Propose(&state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "old"}})
			shows(fmt.Sprintf("qemu %d on a", g.pid))
			g.fails()
			g.quit()
			if shows(""); len(r.Machine(0).Node().Map().Sessions) != 0 {
				t.Error("a session outlasts the guest")
			}
		})
	}
}

func TestG11GuestWithAHotPluggedDiskIsShown(t *testing.T) {
	for _, ofLibvirt := range []bool{false, true} {
		bothWays(t, fmt.Sprint("libvirt=", ofLibvirt), func(t *testing.T, r rig) {
			g := r.a.mustBoot()
			if ofLibvirt {
				r.a.mu.Lock()
				r.a.libvirt = g.pid
				r.a.mu.Unlock()
			}
			g.works(0, 'A')
			r.Propose(&state.Command{Unlock: &state.Unlock{Name: "vm"}})
			if r.Pass(time.Second); r.a.current().keeper.Lendable() != nil {
				r.a.current().killNode() // a direct.Router takes the connections back
			}
			r.Pass(5 * time.Second)
			if got := claim.FencedGuest(r.Machine(0).Node().Map(), r.vm()); (got != "") != ofLibvirt {
				t.Errorf("the fenced guest is %q", got)
			}
		})
	}
}

func TestG11SourceIsShownOnlyIfItStays(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		r.a.mu.Lock()
		r.a.libvirt = source.pid
		r.a.mu.Unlock()
		source.works(0, 'A')
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
		r.b.mustBoot().works('A', 'B')
		r.Pass(time.Second)
		shown := func() bool { return claim.FencedGuest(r.Machine(0).Node().Map(), r.vm()) != "" }
		if r.Pass(2 * time.Second); shown() {
			t.Error("the source has had no time to end")
		}
		r.Until(10*time.Second, "the source is shown", shown)
	})
}

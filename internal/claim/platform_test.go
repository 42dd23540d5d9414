package claim_test

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestG5DeclaredGuestIsTheWriterAtOnce(t *testing.T) {
	for _, restart := range []bool{false, true} {
		bothWays(t, fmt.Sprint("restart=", restart), func(t *testing.T, r rig) {
			g := r.a.mustBoot()
			r.a.mu.Lock()
			r.a.writer = g.pid
			r.a.mu.Unlock()
			if restart {
				r.a.current().stop()
				r.a.start().connect()
			}
			if err := r.a.mustBoot().write('X'); !errors.Is(err, syscall.ENOSPC) {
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

package claim_test

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func (h *host) UseOf(p claim.Process, _, _ string) platform.Use {
	if h.root != "" {
		return h.root.UseOf(p.PID, socketOf(h.vdi), "")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.uses[p.PID]
}

// bootWith starts a guest that its platform describes.
func (h *host) bootWith(use platform.Use) *guest {
	h.mu.Lock()
	h.uses = map[int]platform.Use{h.pids + 1: use}
	h.mu.Unlock()
	return h.mustBoot()
}

func TestG12ReadersNeedNoLock(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		readers := []*guest{r.a.bootWith(platform.Use{ReadOnly: true}), r.b.bootWith(platform.Use{ReadOnly: true})}
		if r.vm().SessGen != 0 {
			t.Error("a reader has locked the VDI")
		}
		writer := r.a.mustBoot()
		for fill := range byte(2) {
			writer.works(fill, fill+1)
			for _, g := range readers {
				op := &client.Op{Kind: wire.KindRead, Len: 4096, Data: block('?')}
				if err := g.do(op); err != nil || op.Data[0] != fill+1 || g.write('X') == nil {
					t.Errorf("a reader can write, or has read %d instead of %d: %v", op.Data[0], fill+1, err)
				}
				g.current().stop()
				g.start().connect()
			}
		}
	})
}

// describing is a Host whose platform says the same of every client.
type describing struct {
	claim.Processes
	use platform.Use
}

func (h describing) UseOf(claim.Process, string, string) platform.Use { return h.use }

func TestDC7WhoStays(t *testing.T) {
	for _, c := range []struct {
		use                             platform.Use
		promised, servesReadOnly, stays bool
	}{
		{platform.Use{}, false, false, true},
		{platform.Use{}, true, false, false},
		{platform.Use{Reconnects: true}, false, false, false},
		{platform.Use{Reconnects: true, Copying: true}, true, false, true},
		{platform.Use{Reconnects: true, ReadOnly: true}, true, false, true},
		{platform.Use{Reconnects: true, ReadOnly: true}, true, true, false},
	} {
		k := claim.New(claim.Config{Host: describing{use: c.use}, ReadOnly: c.servesReadOnly, Logger: quiet})
		if k.Stays(nil, c.promised) != c.stays {
			t.Errorf("%+v does not hold", c)
		}
		k.Stop()
	}
}

func TestG13NoCopyOntoItself(t *testing.T) {
	for _, source := range []string{"runs", "has no server", "had no server", "shares", "is a file"} {
		t.Run(fmt.Sprint("the source ", source), func(t *testing.T) {
			run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
				if source == "shares" {
					r.Propose(&state.Command{SetShared: &state.SetShared{Name: "vm", Shared: true}})
				}
				g := r.a.mustBoot()
				if g.works(0, 'A'); source == "is a file" {
					g.quit()
					r.unlocked()
					r.b.mustBoot().quit() // an earlier attempt at the copy
					r.unlocked()
				}
				if source == "had no server" {
					r.a.current().stop()
					r.unlocked()
				}
				if source != "shares" {
					r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
				}
				target := r.b.bootWith(platform.Use{Copying: true})
				if source == "is a file" {
					target.works('A', 'B')
					return
				}
				if source == "has no server" {
					r.a.current().stop()
				}
				if err := target.write(0); !errors.Is(err, syscall.EPERM) {
					t.Errorf("the copy begins with %v", err)
				}
				if target.quit(); source == "has no server" || source == "had no server" {
					r.a.start().connect()
				}
				g.works('A', 'B')
			})
		})
	}
}

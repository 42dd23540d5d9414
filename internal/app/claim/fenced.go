package claim

import (
	"cmp"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// libvirt does not tell the target of a migration where its guest comes from. Only the server of a
// fenced guest knows that this one still runs, so it shows that in the cluster map (G11). It does
// so with a reader's session, which keeps no writer out, and ends with the guest or its host.

// fencedSuffix ends the label of such a session. All other labels end with a host's name.
const fencedSuffix = " (fenced)"

// FencedGuest names a libvirt guest that has lost this VDI and still runs. It returns "" if there
// is none.
func FencedGuest(m *state.Map, v *state.VDI) string {
	for _, s := range m.ReadersOf(v.Vid) {
		if label, fenced := strings.CutSuffix(s.Guest, fencedSuffix); fenced {
			return label
		}
	}
	return ""
}

// reviewLost has a lost claim shown, if libvirt could migrate its guest. mu is held.
func (k *Keeper) reviewLost(c *claim) {
	if c.shown || c.ReadOnly || c.Shared || !k.cfg.Host.OfLibvirt(c.Guest.Process) {
		return
	}
	c.shown = true
	cl, terms := k.cluster, c.Terms
	// A migration's source is about to end.
	ending := loss(c.Lost) == migrated
	k.tasks.Go(func() {
		if ending {
			wait.Sleep(c.ctx, returnWait)
		}
		cl.showFenced(c, terms)
	})
}

// showFenced keeps the session until the claim ends. After a rollback or a replacement it moves to
// the VDI that a target would open, so it keeps no deleted one.
func (cl *Cluster) showFenced(c *claim, t Terms) {
	target := func(m *state.Map) *state.VDI { return cmp.Or(m.Working(t.Name), t.Find(m)) }
	for c.ctx.Err() == nil {
		m, err := client.WaitFor(c.ctx, cl.Maps, func(m *state.Map) bool { return target(m) != nil })
		if err != nil {
			return
		}
		d, err := cl.Client.Open(c.ctx, target(m).Name, "", client.OpenOptions{ReadOnly: true, Ciphertext: true, Guest: c.Guest.Label + fencedSuffix})
		if err != nil {
			wait.Sleep(c.ctx, refusedPause)
			continue
		}
		// The session of a killed server could outlast the guest. If this fails, it expires.
		cl.endSessions(c.ctx, func(s *state.Session) bool {
			return s.Vid == d.Vid() && s.Guest == c.Guest.Label+fencedSuffix && s.Client != cl.Client.ID()
		})
		client.WaitFor(c.ctx, cl.Maps, func(m *state.Map) bool { return target(m) == nil || target(m).Identity() != d.Identity() })
		closeHold(d) // otherwise the session expires
	}
}

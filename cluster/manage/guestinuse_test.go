package manage

import (
	"errors"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The guest may have ejected the disk, or lost its block job.
func TestGuestsRefusalNamesTheUnlock(t *testing.T) {
	m, _ := layout(t, "a:100 b:100 c:100", 0)
	m, created := m.Apply(m.Index+1, &state.Command{CreateVDI: &state.CreateVDI{Name: "iso", Size: 1 << 20}})
	for name, c := range map[string]struct {
		session state.Session
		names   bool
	}{
		"a read-only disk": {state.Session{Guest: "qemu 7", Read: true, Pins: true}, true},
		"a writable disk":  {state.Session{Guest: "qemu 7"}, true},
		"no guest":         {state.Session{}, false},
	} {
		c.session.Vid = created.Vid
		m.Sessions = []*state.Session{&c.session}
		remove := &state.Command{DeleteVDI: &state.DeleteVDI{Name: "iso"}}
		_, res := m.Apply(m.Index+1, remove)
		res.Blocker = state.BlockerOther // as from level 6 on, below which no session has a guest
		var refusal *state.Error
		if err := nameUnlock(m, remove, res.Err()); !errors.As(err, &refusal) || refusal.Code != state.Busy {
			t.Errorf("%s: got %v", name, err)
		} else if strings.Contains(refusal.Text, "`sheep vdi lock unlock iso`") != c.names {
			t.Errorf("%s: it says %q", name, refusal.Text)
		}
	}
	// The unlock also takes the disk from the guests that the refusal does not name.
	m.Sessions = []*state.Session{{Vid: created.Vid, Guest: "qemu 7"}, {Vid: created.Vid, Guest: "qemu 8"}}
	busy := &state.Error{Code: state.Busy, Blocker: state.BlockerOther}
	err := nameUnlock(m, &state.Command{DeleteVDI: &state.DeleteVDI{Name: "iso"}}, busy)
	if !strings.Contains(err.Error(), "none of the guests in `sheep vdi lock list iso`") {
		t.Errorf("with two guests it says %q", err)
	}
}

package lead

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// overdueAfter is how long a living client program can be silent. It reports every 2 s.
const overdueAfter = 3 * time.Second

// prepareOpen holds back an open of a VDI whose writer or heir may be dead, as after a power cut.
// Soon that one is heard of and the open is refused, or its session ends and the open succeeds. The
// target of a handover is refused at once, since that makes it ask to be the heir.
func (l *Leader) prepareOpen(c *state.OpenSess) error {
	m := l.cons.Map()
	v := m.Working(c.Name)
	if v == nil || v.Shared || v.Handover != nil && v.Handover.IsFor(c.Owner) {
		return nil
	}
	if s := cmp.Or(m.WriterOf(v.Vid), m.HeirOf(v.Vid)); s != nil && s.Client != c.Client && l.unheard(s) {
		return fmt.Errorf("%w: VDI %s is already locked by %s, which has not been heard from", consensus.ErrNotNow, c.Name, s.Owner)
	}
	return nil
}

// unheard says that this leader has no recent sign of life from a session's holder.
func (l *Leader) unheard(s *state.Session) bool {
	if s.Holder.Node != state.NoNode {
		return l.keeper.Unsure() || slices.Contains(l.keeper.Lapsed(), s.Holder)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	k, seen := l.programs.kept[s.ID]
	return !k.heard && s.ID < l.ownSess || seen && time.Since(k.at) > overdueAfter
}

package mirror

import (
	"io/fs"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A force can alter the snapshot of a round that both sites have. At the standby that needs no
// special case: its copy has a new origin, so the next round does not build on it. At the sending
// site it means that the standby may have the only copy of lost writes. Rounds then wait until a
// person has compared the sites (M12).

// takenAs returns a working VDI's mirror snapshot of the same round as an origin, whether or not
// either was altered; nil: it has none.
func takenAs(m *state.Map, set *state.MirrorSet, v *state.VDI, origin string) *state.VDI {
	for _, s := range snapshotsOf(m, set, v) {
		if state.Unaltered(m.OriginOf(s)) == state.Unaltered(origin) {
			return s
		}
	}
	return nil
}

// baseFor returns the snapshot since which the changes of snap can be sent to a standby that has
// this origin, or nil.
func baseFor(m *state.Map, set *state.MirrorSet, snap *state.VDI, origin string) *state.VDI {
	base := takenAs(m, set, m.Working(snap.Name), origin)
	if base == nil || m.OriginOf(base) == origin || !state.IsAltered(origin) && base.Agreed.Covers(snap) {
		return base
	}
	return nil
}

// checkAltered refuses a round that would replace data which this site may have lost.
func checkAltered(m *state.Map, set *state.MirrorSet, r manage.OfferRequest) error {
	var names []string
	for _, v := range m.Members(set.Name) {
		held := copyOf(r, v).Holds
		if snap := takenAs(m, set, v, held); snap != nil && snap.Altered != 0 && snap.Agreed == nil && m.OriginOf(snap) != held {
			names = append(names, v.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	verify := backup.Suggest("mirror verify", []string{set.Name})
	return manage.Refuse(fs.ErrInvalid, "", "the standby may have data of %s that the primary site has lost, "+
		"so rounds wait for a comparison: run %s at the primary site; if the sites differ, repair either one as it says, and run it there again",
		strings.Join(names, ", "), verify)
}

// agreed names the snapshot that was compared, if it is an altered one, and no round has replaced
// it meanwhile. repaired is as in state.Agreement.
func (c *comparer) agreed(repaired uint64) []state.MirrorAgreed {
	if len(c.origins) != 1 || !state.IsAltered(c.origins[0]) {
		return nil
	}
	return []state.MirrorAgreed{{ID: c.id, Origin: c.origins[0], Repaired: repaired}}
}

package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// guestFindings returns the findings about guests that were to be frozen for a snapshot.
func guestFindings(m *state.Map) (list []Finding) {
	byGuest := map[string][]*state.VDI{}
	for _, v := range m.VDIs {
		if guest := v.Settings[state.GuestSetting]; v.Unquiesced != nil && guest != "" {
			byGuest[guest] = append(byGuest[guest], v)
		}
	}
	for _, guest := range slices.Sorted(maps.Keys(byGuest)) {
		all := byGuest[guest]
		n := Finding{Key: Key{NotQuiesced, Subject{Kind: KindGuest, Name: guest}}}
		if slices.ContainsFunc(all, m.MayBeFrozen) {
			n.Code, all = GuestFrozen, slices.DeleteFunc(all, func(v *state.VDI) bool { return !m.MayBeFrozen(v) })
		}
		for _, v := range all {
			n.VDIs = append(n.VDIs, v.Name)
		}
		slices.Sort(n.VDIs)
		last := slices.MaxFunc(all, func(a, b *state.VDI) int { return a.Unquiesced.Time.Compare(b.Unquiesced.Time) }).Unquiesced
		if n.Code == GuestFrozen {
			n.Text = fmt.Sprintf("guest %s may still be frozen: %s", guest, last.Why)
			n.Remedies = Advice(fmt.Sprintf("thaw it on the host of %s (with libvirt: `virsh domfsthaw %s`), or restart it if its agent is dead; "+
				"the next quiesced snapshot ends this finding, and so does setting guest=%s again", m.Session(last.Stuck).Owner, guest, guest))
		} else {
			n.Text = fmt.Sprintf("guest %s was not frozen for its last snapshot: %s", guest, last.Why)
			var names []string
			for _, name := range n.VDIs {
				names = append(names, Quote(name))
			}
			n.Remedies = Advice("serve its VDIs with a sheep-nbd that has --freeze-hook, and check the agent in the guest; " +
				"then try `sheep vdi snapshot --quiesce " + strings.Join(names, " ") + "`, or remove the setting guest")
		}
		list = append(list, n)
	}
	return list
}

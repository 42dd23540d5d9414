package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// noAgentAttribute on any VDI of a guest says that the guest is not expected to freeze. Its setting
// guest then only makes its VDIs have their snapshots at one moment.
const noAgentAttribute = "sheep-no-agent"

// guestFindings returns the findings about guests that were to be frozen for a snapshot.
func guestFindings(m *state.Map) (list []Finding) {
	byGuest, noAgent := map[string][]*state.VDI{}, map[string]bool{}
	for _, v := range m.VDIs {
		guest := v.Settings[state.GuestSetting]
		if guest == "" {
			continue
		}
		if v.Unquiesced != nil {
			byGuest[guest] = append(byGuest[guest], v)
		}
		if _, ok := v.Attribute([]byte(noAgentAttribute)); ok {
			noAgent[guest] = true
		}
	}
	for _, guest := range slices.Sorted(maps.Keys(byGuest)) {
		all := byGuest[guest]
		n := Finding{Key: Key{NotQuiesced, Subject{Kind: KindGuest, Name: guest}}}
		if slices.ContainsFunc(all, m.MayBeFrozen) {
			n.Code, all = GuestFrozen, slices.DeleteFunc(all, func(v *state.VDI) bool { return !m.MayBeFrozen(v) })
		} else if noAgent[guest] {
			continue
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

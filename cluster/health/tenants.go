package health

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// tenantFindings returns a finding for each tenant that is near a limit of its quota. A tenant may
// use all of its quota, so that is a warning only if it exceeds a limit.
func tenantFindings(m *state.Map) (list []Finding) {
	for _, t := range m.TenantUses() {
		var near []string
		flags, exceeded, severity := "", 0, Info
		for _, f := range t.Figures() {
			if f.Exceeded() {
				exceeded, severity = exceeded+1, Warning
			}
			if f.Near() {
				near = append(near, nearText(f))
				flags += " --" + f.Key + " " + largerLimit(f)
			}
		}
		if near != nil {
			list = append(list, Finding{Key: Key{QuotaNear, Subject{Kind: KindTenant, Name: t.Name}},
				Severity: severity,
				Extent:   len(near) + exceeded,
				Text:     fmt.Sprintf("tenant %s uses %s", t.Name, strings.Join(near, ", and ")),
				Remedies: Advice("have it delete what it does not need, or raise its quota: `sheep tenant set " + t.Name + flags + "`")})
		}
	}
	return list
}

func nearText(f state.Figure) string {
	if f.Key != state.StoredLimit {
		return f.Amount(f.Used) + " with a limit of " + f.Amount(*f.Limit)
	}
	text := units.Human(f.Used) + " on the drives with a limit of " + units.Human(*f.Limit)
	if f.Exceeded() {
		text += ", so it gets no more snapshots, not even by rules"
	}
	return text
}

// holdersNamed is how many tenants a finding about space names.
const holdersNamed = 3

// holders names the tenants that store the most; "": none stores anything.
func holders(m *state.Map) string {
	var list []string
	for _, t := range slices.SortedStableFunc(slices.Values(m.Tenants), func(a, b *state.Tenant) int { return cmp.Compare(b.Holds.Stored(), a.Holds.Stored()) }) {
		if h := t.Holds; h.Stored() > 0 && len(list) < holdersNamed {
			list = append(list, fmt.Sprintf("tenant %s stores %s (%s in snapshots, %s in the trash)", t.Name, units.Human(h.Stored()), units.Human(h.Snapshots), units.Human(h.Trash)))
		}
	}
	return strings.Join(list, ", ")
}

// keepQuotas has the first finding about space say which tenants hold it. While there is one, it
// withdraws the advice to raise a quota: the tenant would take what the others' guests need.
func (v *View) keepQuotas() {
	short := false
	for _, code := range []Code{DriveFull, DriveNearFull, NoSpaceToCopy, SpaceLow} {
		i := slices.IndexFunc(v.Findings, func(f Finding) bool { return f.Code == code })
		if short = i >= 0; short {
			if text := holders(v.Map); text != "" {
				v.Findings[i].Text += "; in the whole cluster, " + text
			}
			break
		}
	}
	for i := range v.Findings {
		if f := &v.Findings[i]; short && f.Code == QuotaNear {
			f.Remedies = Advice("have it delete what it does not need, and do not raise its quota while space is short; " +
				"`sheep vdi list` shows what its VDIs and snapshots hold")
		}
	}
}

// largerLimit suggests a round limit of which less than four fifths would be in use.
func largerLimit(f state.Figure) string {
	used := min(f.Used, 1<<60)
	if f.Key == state.SizeLimit || f.Key == state.StoredLimit {
		return f.Amount(1 << bits.Len64(used+used/4))
	}
	return fmt.Sprint((used+used/4)/10*10 + 10)
}

package health

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// tenantFindings returns a finding for each tenant that is near a limit of its quota.
func tenantFindings(m *state.Map) (list []Finding) {
	for _, t := range m.TenantUses() {
		var near []string
		flags := ""
		for _, f := range t.Quota.Figures(t.Used) {
			if f.Near() {
				near = append(near, f.Amount(f.Used)+" with a limit of "+f.Amount(*f.Limit))
				flags += " --" + f.Key + " " + largerLimit(f)
			}
		}
		if near != nil {
			list = append(list, Finding{Key: Key{QuotaNear, Subject{Kind: KindTenant, Name: t.Name}},
				Text:     fmt.Sprintf("tenant %s uses %s", t.Name, strings.Join(near, ", and ")),
				Remedies: Advice("have it delete what it does not need, or raise its quota: `sheep tenant set " + t.Name + flags + "`")})
		}
	}
	return list
}

// keepQuotas withdraws the advice to raise a quota while the cluster is short of space: the tenant
// would take what the others' guests need.
func (v *View) keepQuotas() {
	short := slices.ContainsFunc(v.Findings, func(f Finding) bool {
		return f.Code == DriveFull || f.Code == DriveNearFull || f.Code == NoSpaceToCopy || f.Code == SpaceLow
	})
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
	if f.Key == state.SizeLimit {
		return f.Amount(1 << bits.Len64(used+used/4))
	}
	return fmt.Sprint((used+used/4)/10*10 + 10)
}

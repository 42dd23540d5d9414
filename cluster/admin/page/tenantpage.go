package page

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// tenantVDIsShown bounds the list on a tenant's page. The search finds the others.
const tenantVDIsShown = 200

// tenantView is what tenant.html shows: the page for the user of a tenant.
type tenantView struct {
	Viewer          admin.Viewer
	Time            time.Time
	Card            tenant
	Tone            tone
	Verdict, Detail string
	Terms           []term
	Query           string
	VDIs            []tenantVDI
	Found           int
}

// term is one kind of the terms that the operator has set.
type term struct{ Title, Text string }

type tenantVDI struct {
	manage.VDI
	Rule, Limits string
	Locks        []string
}

// newTenantView takes an Overview whose map is the tenant's view.
func newTenantView(o *admin.Overview, query string, viewer admin.Viewer) *tenantView {
	t := o.Map.Tenants[0]
	v := &tenantView{Viewer: viewer, Time: o.Time, Card: newTenants(o.Map)[0], Query: query, Tone: good, Verdict: "is within its quota"}
	switch {
	case t.StoredFigure().Exceeded():
		v.Tone, v.Verdict = warn, "stores more than its limit"
		v.Detail = "Guests keep running. Snapshots, clones and new VDIs are refused, rules pause, and the trash is purged early, until you delete snapshots or VDIs."
	case v.Card.Above:
		v.Tone, v.Verdict = warn, "is above its quota"
	case v.Card.Near:
		v.Tone, v.Verdict = warn, "is near its quota"
	}
	v.Terms = slices.DeleteFunc([]term{{"Ceilings for each VDI", manage.TermsText(t.Ceilings)}, {"Defaults for new VDIs", manage.TermsText(t.Defaults)},
		{"Settings that you may change, besides I/O limits", strings.Join(t.MaySet, ", ")}}, func(x term) bool { return x.Text == "" })
	locks := locksOf(o.Map, nil)
	for _, d := range o.VDIs() {
		if state.TenantOf(d.Name) != t.Name || !found(&d, query) {
			continue
		}
		if v.Found++; v.Found <= tenantVDIsShown {
			v.VDIs = append(v.VDIs, tenantVDI{d, d.Settings[state.SnapshotsSetting], limitsText(o.Map, d.Name), locks[d.Name]})
		}
	}
	return v
}

// limitsText describes the I/O limits that hold for a VDI; "": it has none.
func limitsText(m *state.Map, name string) string {
	v := m.Working(name)
	if v == nil {
		return ""
	}
	var words []string
	l := m.LimitsOf(v)
	if l.IOPS > 0 {
		words = append(words, fmt.Sprint(l.IOPS, " IOPS"))
	}
	if l.Bandwidth > 0 {
		words = append(words, units.Human(uint64(l.Bandwidth))+"/s")
	}
	if words == nil {
		return ""
	}
	return "up to " + strings.Join(words, " and ")
}

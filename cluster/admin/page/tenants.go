package page

import (
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// tenant is the card of a tenant.
type tenant struct {
	Name   string
	Near   bool
	Above  bool
	Limits []limit
	Holds  string // where its stored bytes are
}

// limit is one figure of a tenant's quota.
type limit struct {
	state.Figure
	Title, Text string
	Percent     int
}

var limitTitles = map[string]string{state.SizeLimit: "Size", state.VDILimit: "VDIs", state.SnapshotsLimit: "Snapshots", state.StoredLimit: "Stored"}

func newTenants(m *state.Map) (list []tenant) {
	for _, t := range m.TenantUses() {
		card := tenant{Name: t.Name, Holds: manage.HoldingsText(t.Holds)}
		for _, f := range t.Figures() {
			if f.Key == state.StoredLimit && t.Holds == nil {
				continue
			}
			l := limit{Figure: f, Title: limitTitles[f.Key], Text: manage.FigureText(f), Percent: 100}
			if f.Limit != nil && f.Used < *f.Limit {
				l.Percent = int(100 * float64(f.Used) / float64(*f.Limit))
			}
			card.Near, card.Above, card.Limits = card.Near || f.Near(), card.Above || f.Exceeded(), append(card.Limits, l)
		}
		list = append(list, card)
	}
	return list
}

package manage

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Terms are changes to what an operator sets for a tenant besides its quota.
type Terms struct {
	Ceilings map[string]string `json:"ceilings,omitempty" description:"the highest iops, bandwidth and burst of each VDI; an empty value removes one"`
	Defaults map[string]string `json:"defaults,omitempty" description:"snapshots, backup, mirror, copies, code and class of new VDIs; an empty value removes one"`
	MaySet   *[]string         `json:"maySet,omitempty" description:"replaces the settings that it may change besides I/O limits: backup, guest, mirror, protected, snapshots"`
}

func (t *Terms) empty() bool {
	return t == nil || len(t.Ceilings)+len(t.Defaults) == 0 && t.MaySet == nil
}

// addTo returns c with the terms. t may be nil.
func (t *Terms) addTo(c *state.SetTenant) *state.SetTenant {
	if t.empty() {
		return c
	}
	c.Ceilings, c.Defaults, c.MaySet = maps.Clone(t.Ceilings), t.Defaults, t.MaySet
	for key, value := range c.Ceilings {
		c.Ceilings[key] = SettingValue(key, value)
	}
	return c
}

// TermsText writes ceilings or defaults for people, such as "bandwidth=100 MB/s; iops=500".
func TermsText(values map[string]string) string {
	var words []string
	for _, key := range slices.Sorted(maps.Keys(values)) {
		value := values[key]
		if n, err := units.ParseSize(value); key == "bandwidth" && err == nil {
			value = units.Human(n) + "/s"
		}
		words = append(words, key+"="+value)
	}
	return strings.Join(words, "; ")
}

// HoldingsText says where a tenant's stored bytes are; "": it has none. h may be nil.
func HoldingsText(h *state.Holdings) string {
	if h.Stored() == 0 {
		return ""
	}
	return fmt.Sprintf("%s of data takes %s in VDIs, %s in snapshots and %s in the trash",
		units.Human(h.Data), units.Human(h.VDIs), units.Human(h.Snapshots), units.Human(h.Trash))
}

// StoredFigure pairs the tenant's limit of stored bytes with their last measurement.
func (t *Tenant) StoredFigure() state.Figure {
	return state.Figure{Key: state.StoredLimit, Limit: t.Quota.Stored, Used: t.Holds.Stored()}
}

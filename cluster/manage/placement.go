package manage

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// AddShortage adds s to the entry of its node and class.
func AddShortage(list []Shortage, s Shortage) []Shortage {
	i := slices.IndexFunc(list, func(o Shortage) bool { return o.Node == s.Node && o.Class == s.Class })
	if i < 0 {
		return append(list, s)
	}
	list[i].Groups += s.Groups
	list[i].Bytes += s.Bytes
	return list
}

// Placement says what decides the nodes' shares.
type Placement struct {
	Mode      string `json:"mode" description:"capacity or vnodes"`
	FillLimit int    `json:"fillLimit" description:"percent"`
	// Gain is absent if the mode is capacity, or that mode would gain less than 2 %.
	Gain *PlacementGain `json:"gain,omitempty"`
}

// PlacementGain compares how much data the default pool can hold, by the sizes of the drives.
type PlacementGain struct {
	Now         uint64 `json:"now" description:"bytes"`
	ByCapacity  uint64 `json:"byCapacity" description:"bytes"`
	MovePercent int    `json:"movePercent" description:"the part of the data that the change moves"`
}

// Text names the gain, its cost and the command.
func (g PlacementGain) Text() string {
	return fmt.Sprintf("by vnodes, VDIs can hold %s; by the sizes of the drives they could hold %s, after moving %d%% of the data: `sheep cluster set placement capacity`",
		units.Human(g.Now), units.Human(g.ByCapacity), g.MovePercent)
}

// PlacementOf returns nil for an unformatted cluster.
func PlacementOf(m *state.Map) *Placement {
	if !m.Formatted() {
		return nil
	}
	p := &Placement{Mode: cmp.Or(m.Settings.Placement, state.ByVNodes), FillLimit: m.Settings.FillLimitPercent()}
	if p.Mode == state.ByVNodes {
		if now, then, moved := m.CapacityGain(); then > now+now/50 {
			p.Gain = &PlacementGain{now, then, moved}
		}
	}
	return p
}

package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Spare says whether the other nodes could take over the copies of a node.
type Spare struct {
	Node     string `json:"node" description:"address"`
	Label    string `json:"label,omitempty" description:"the node's name and address, for people"`
	Bytes    uint64 `json:"bytes" description:"on its drives"`
	Possible bool   `json:"possible"`
	NoNode   bool   `json:"noNode,omitempty" description:"every node that could take a copy has one already"`
	Missing  uint64 `json:"missing,omitempty" description:"bytes that other drives lack"`
	Zone     string `json:"zone,omitempty" description:"the zone that lacks them, if the copies must stay in it"`
}

// Text says it in a sentence without a final period.
func (r Spare) Text() string {
	subject := fmt.Sprintf("the largest node, %s with %s,", cmp.Or(titleIn(r.Label), r.Node), units.Human(r.Bytes))
	switch {
	case r.Possible:
		return subject + " could be rebuilt on the others"
	case r.NoNode && r.Missing == 0:
		return subject + " could not be rebuilt until it is replaced: there is no spare node"
	case r.Zone != "":
		return fmt.Sprintf("%s could not be rebuilt: zone %s lacks %s", subject, r.Zone, units.Human(r.Missing))
	}
	return fmt.Sprintf("%s could not be rebuilt: the other nodes lack %s", subject, units.Human(r.Missing))
}

// rebuildLargest books each group of the largest node on the emptiest drive that the placement
// rules allow, and adds up what finds none. It also returns nodes where more room would help.
func (inv *inventory) rebuildLargest() (r *Spare, short []want) {
	lost, bytes := inv.largestNode()
	if lost == nil {
		return nil, nil
	}
	r, sameZone := &Spare{Node: lost.Addr, Label: inv.m.NodeLabel(lost.ID), Bytes: bytes}, true
	replace := func(p *state.Pool, set []state.NodeID, need float64) {
		if !slices.Contains(set, lost.ID) {
			return
		}
		drives := inv.substitutes(p.Class, set, lost.ID)
		if len(drives) == 0 {
			r.NoNode = true
		} else if d := inv.emptiest(drives, need, false); d != nil {
			d.fs.book(need)
		} else {
			r.Missing, short = r.Missing+uint64(need), append(short, want{drives[0].node.ID, p.Class})
			sameZone = sameZone && !slices.ContainsFunc(drives, func(d *drive) bool { return d.node.Zone != lost.Zone })
		}
	}
	for _, p := range inv.m.LivePools() {
		for _, g := range inv.m.PoolGroups(p.ID) {
			replace(p, g.Target, inv.groupBytes(p))
			replace(p, g.PlannedHolders(), inv.shardBytes(p))
		}
	}
	if r.Missing > 0 && sameZone {
		r.Zone = lost.Zone
	}
	r.Possible = r.Missing == 0 && !r.NoNode
	return r, short
}

// largestNode is the one with the most data; of empty ones, the one with the largest drives.
func (inv *inventory) largestNode() (largest *state.Node, bytes uint64) {
	for _, n := range inv.m.Nodes {
		data, targeted := uint64(0), false
		for _, d := range inv.byNode[n.ID] {
			data += d.Data
			for _, s := range d.shares {
				targeted = targeted || s.groups > 0
			}
		}
		if targeted && (largest == nil || cmp.Or(cmp.Compare(data, bytes), cmp.Compare(n.Disk, largest.Disk)) > 0) {
			largest, bytes = n, data
		}
	}
	return largest, bytes
}

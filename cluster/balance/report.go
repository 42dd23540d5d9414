package balance

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Report is a node's description of its drives. As JSON it is the answer to wire.KindDrives.
type Report struct {
	Member    state.Member `json:"member"`
	Drives    []Drive      `json:"drives"`
	Shortages []Shortage   `json:"shortages,omitempty"`
	// FullHolders have no room for new shards of a group, so that it is not encoded.
	FullHolders []Shortage `json:"fullHolders,omitempty"`
}

// Drive is a working drive that is not being removed.
type Drive struct {
	Class  string `json:"class"`
	Usable int64  `json:"usable"` // bytes that VDIs can use, with those that they do use
	Room   int64  `json:"room"`   // bytes up to the fill limit; may be negative
	Copies []Copy `json:"copies"`
}

// Copy is what a drive holds of a group.
type Copy struct {
	Group state.GroupID `json:"g"`
	Bytes int64         `json:"b"`
	// Shards marks the group's shards. The drive may hold its copy too.
	Shards bool `json:"s,omitempty"`
}

// Shortage is a copy of a group that waits for room on a node.
type Shortage struct {
	Group state.GroupID `json:"group"`
	Node  state.NodeID  `json:"node"`
	Bytes int64         `json:"bytes"`
}

// BytesMax keeps sums of a report's numbers far from an overflow.
const BytesMax = 1 << 55

// ParseReport reads a report from another node.
func ParseReport(b []byte) (*Report, error) {
	r := new(Report)
	if err := json.Unmarshal(b, r); err != nil {
		return nil, fmt.Errorf("read a report of drives: %w", err)
	}
	ok := true
	for _, d := range r.Drives {
		ok = ok && d.Usable >= 0 && max(d.Usable, d.Room, -d.Room) <= BytesMax
		for _, c := range d.Copies {
			ok = ok && c.Bytes >= 0 && c.Bytes <= d.Usable
		}
	}
	for _, s := range slices.Concat(r.Shortages, r.FullHolders) {
		ok = ok && s.Bytes >= 0 && s.Bytes <= BytesMax
	}
	if !ok {
		return nil, fmt.Errorf("the report of node %d has impossible sizes", r.Member.Node)
	}
	return r, nil
}

// Steady returns the report with the larger of each drive's two usable sizes, or nil if before is
// not an earlier report of the same drives. So space that is taken only for a moment, or is just
// being freed, starts no move.
func (r *Report) Steady(before *Report) *Report {
	if before == nil || before.Member != r.Member || len(before.Drives) != len(r.Drives) {
		return nil
	}
	steady := *r
	steady.Drives = slices.Clone(r.Drives)
	for i, d := range before.Drives {
		steady.Drives[i].Usable = max(d.Usable, r.Drives[i].Usable)
	}
	return &steady
}

package manage

import (
	"context"
	"fmt"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// VerifyRequest says which replicas to compare.
type VerifyRequest struct {
	VDI string `json:"vdi,omitempty" description:"only this VDI with its snapshots and clones; absent: everything"`
}

// Verdict is the outcome of a comparison of replicas.
type Verdict struct {
	OK       bool     `json:"ok" description:"there are no findings and no errors"`
	Groups   int      `json:"groups"`
	Objects  uint64   `json:"objects"`
	Repaired uint64   `json:"repaired" description:"bad blocks, block tables and shards that were repaired"`
	Left     uint64   `json:"left" description:"bad blocks, block tables and shards that were not"`
	Findings []string `json:"findings" description:"damage that could not be repaired"`
	Errors   []string `json:"errors" description:"why some groups could not be compared"`

	ShardsRepaired uint64 `json:"shardsRepaired,omitempty" description:"the shards among repaired"`
	ShardsLeft     uint64 `json:"shardsLeft,omitempty" description:"the shards among left"`
}

// Verify compares all replicas byte by byte, and repairs bad blocks. Damage is no error: it is in
// the verdict.
func (m *Manager) Verify(ctx context.Context, r VerifyRequest) (Verdict, error) {
	scope, what := new(CheckRequest), "Groups checked"
	if r.VDI != "" {
		_, vdi, err := m.Find(ctx, r.VDI, "")
		if err != nil {
			return Verdict{}, err
		}
		scope.Root, what = vdi.Root, "Groups of "+r.VDI+" checked"
	}
	v := Verdict{Findings: []string{}, Errors: []string{}}
	names := sync.OnceValues(func() (*state.Map, error) { return m.Cluster.Family(ctx, "") })
	name := func(id state.NodeID) string {
		if now, err := names(); err == nil {
			return now.NodeName(id)
		}
		return fmt.Sprint(id)
	}
	total, checked := 0, map[uint32]bool{}
	counted := map[state.NodeID]CheckEvent{} // a node's counts are cumulative within one pass
	err := m.Reports.CheckScope(ctx, false, scope, func(e CheckEvent) {
		if e.Finding != "" {
			v.Findings = append(v.Findings, fmt.Sprintf("node %s: %s", name(e.Node), e.Finding))
		}
		if e.Error != "" {
			v.Errors = append(v.Errors, fmt.Sprintf("node %s: %s", name(e.Node), e.Error))
		}
		for _, id := range e.Checked {
			checked[id] = true
		}
		if last := counted[e.Node]; e.End { // groups that moved meanwhile get another pass
			total -= last.Total - last.Groups
			delete(counted, e.Node)
		} else if e.Groups > 0 || e.Objects > 0 || e.Total > 0 {
			total, counted[e.Node] = total+e.Total-last.Total, e
			v.Objects, v.Repaired, v.Left = v.Objects+e.Objects-last.Objects, v.Repaired+e.Repaired-last.Repaired, v.Left+e.Left-last.Left
			v.ShardsRepaired, v.ShardsLeft = v.ShardsRepaired+e.ShardsRepaired-last.ShardsRepaired, v.ShardsLeft+e.ShardsLeft-last.ShardsLeft
		}
		m.progress(Step{What: what, Done: int64(len(checked)), Total: int64(max(total, len(checked)))})
	})
	v.Groups, v.OK = len(checked), err == nil && len(v.Findings)+len(v.Errors) == 0
	return v, err
}

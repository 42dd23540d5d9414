package manage

import (
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// HealthOf counts the groups of m.
func HealthOf(m *state.Map) Health { return health.TallyOf(m) }

// Recovery is one node in service that is being brought up to date.
type Recovery struct {
	Node     Node     `json:"node"`
	Progress Progress `json:"progress"`
}

// Progress says how far it is, in groups.
type Progress struct {
	Nodes   int    `json:"nodes"`   // in service, and not in sync for all they shall hold
	Left    int    `json:"left"`    // groups that a node still lacks
	Total   int    `json:"total"`   // groups that these nodes shall hold
	PerSec  uint64 `json:"perSec"`  // bytes copied per second at present
	Seconds int    `json:"seconds"` // left, if it goes on like that; -1: not known
}

// Percent is how much is done.
func (p Progress) Percent() float64 {
	if p.Total == 0 {
		return 0
	}
	return 100 * float64(p.Total-p.Left) / float64(p.Total)
}

// Words is the clause that follows the status line; "" if no node resyncs.
func (p Progress) Words() string {
	if p.Nodes == 0 {
		return ""
	}
	what := "1 node is resyncing"
	if p.Nodes > 1 {
		what = fmt.Sprintf("%d nodes are resyncing", p.Nodes)
	}
	s := fmt.Sprintf("; %s: %.1f%% done", what, p.Percent())
	if p.PerSec > 0 {
		s += fmt.Sprintf(", %.1f MB/s", float64(p.PerSec)/(1<<20))
	}
	if p.Seconds >= 0 {
		s += fmt.Sprintf(", about %v left", time.Duration(p.Seconds)*time.Second)
	}
	return s
}

// Deleted is what takes room though it was deleted.
type Deleted struct {
	Waiting int `json:"waiting"` // disks and snapshots whose data is being freed
	// what they hold, one copy of it; some of it may move to snapshots and clones that need it
	Bytes uint64      `json:"bytes"`
	Read  []ReadStill `json:"read,omitempty"`
}

// ReadStill is a deleted disk or snapshot that stays until its readers have gone.
type ReadStill struct {
	Name    string   `json:"name"` // as it was opened: NAME or NAME:SNAPSHOT
	Vid     string   `json:"vid"`
	Readers []string `json:"readers"`
}

// OwnersOf names the clients that have sessions, each once.
func OwnersOf(sessions []*state.Session) (list []string) {
	known := map[string]bool{}
	for _, s := range sessions {
		if !known[s.Client] {
			known[s.Client] = true
			list = append(list, s.Owner)
		}
	}
	return list
}

// MinCopiesWarning returns a warning if a pool's min-copies is below its default, and "" otherwise.
func (st *Status) MinCopiesWarning() string {
	for _, p := range st.Pools {
		if p.MinCopies < state.DefaultMinCopies(p.Copies) {
			return unsafeMinCopies + " `sheep cluster set min-copies default` restores the safe value."
		}
	}
	return ""
}

// JoinTarget is an address from a node's --join.
type JoinTarget struct {
	Addr  string `json:"addr"`            // as it was typed
	Fault string `json:"fault,omitempty"` // why no node was reached there; absent: one was
}

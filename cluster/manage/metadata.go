package manage

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// Metadata is the health of a node's metadata: raft's log, its identity and keys, and its copy of
// the cluster map.
type Metadata struct {
	Node string `json:"node,omitempty"` // address; absent in a node's own answer
	// why the node is fetching raft's log from the others; meanwhile it neither votes nor serves
	Fetching string `json:"fetching,omitempty"`
	// what the scrub could not repair
	Damage string `json:"damage,omitempty"`
	// addresses of voters whose cluster map differs from this node's
	Different []string `json:"different,omitempty"`
	// its cluster map is not the majority's, so it does not serve
	Outvoted bool `json:"outvoted,omitempty"`
	// how often a file was damaged, and how often its cluster map was not the majority's
	FileFaults int `json:"fileFaults"`
	MapFaults  int `json:"mapFaults"`
	// the most recent of these
	LastFault   string    `json:"lastFault,omitempty"`
	LastFaultAt time.Time `json:"lastFaultAt,omitzero"`
}

// Text describes the most serious problem, and what to do about it.
func (m *Metadata) Text() (problem, next string) { return health.Metadata(*m).Text() }

// Repaired reports that nothing is wrong at present.
func (m *Metadata) Repaired() bool { return health.Metadata(*m).Repaired() }

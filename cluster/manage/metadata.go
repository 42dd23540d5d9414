package manage

import (
	"fmt"
	"strings"
	"time"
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
func (m *Metadata) Text() (problem, next string) {
	const manual = `see "Damaged metadata" in the manual`
	others := strings.Join(m.Different, ", ")
	switch {
	case m.Outvoted:
		return fmt.Sprintf("%s does not serve: its cluster map differs from that of %s", m.Node, others),
			"test that machine's memory, then " + manual
	case m.Fetching != "":
		return fmt.Sprintf("%s is fetching raft's log from the other nodes (%s)", m.Node, m.Fetching),
			"keep the other nodes running; it needs a quorum of them"
	case len(m.Different) > 0:
		return fmt.Sprintf("the cluster map of %s differs from that of %s, and neither has a majority", m.Node, others), manual
	case m.Damage != "":
		return fmt.Sprintf("%s cannot repair its metadata (%s)", m.Node, m.Damage),
			"check the drive of its first directory, and its free space"
	}
	return fmt.Sprintf("%s repaired its metadata at %s (%s)", m.Node, m.LastFaultAt.UTC().Format("2006-01-02 15:04 UTC"), m.LastFault),
		"check that machine's first drive and its memory"
}

// Repaired reports that nothing is wrong at present.
func (m *Metadata) Repaired() bool {
	return m.Fetching == "" && m.Damage == "" && len(m.Different) == 0
}

package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// repairShown is how long the status mentions a repair.
const repairShown = 24 * time.Hour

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

// metadataOf lists the nodes whose metadata needs attention.
func metadataOf(nodes []Node) (list []Metadata) {
	for i := range nodes {
		if self := nodes[i].Self; self != nil && self.Metadata != nil {
			m := *self.Metadata
			if m.Node = nodes[i].addr(); !m.Repaired() || time.Since(m.LastFaultAt) < repairShown {
				list = append(list, m)
			}
		}
	}
	return list
}

func (s *Self) fetching() bool { return s != nil && s.Metadata != nil && s.Metadata.Fetching != "" }

// rescueWithLog is the way out when a majority of the voters has lost raft's log.
const rescueWithLog = "run `sheep cluster rescue` on a node that has its log"

// ownMetadata is metadataOf for a node without a map, where only gossip has its address.
func (s *Server) ownMetadata() []Metadata {
	self := s.thisNode()
	for _, n := range metNodes(s.node.Met()) {
		if n.UUID == self.UUID {
			self.Host, self.Port = n.Host, n.Port
		}
	}
	list := metadataOf([]Node{self})
	if len(list) > 0 && self.Host == "" {
		list[0].Node = "this node"
	}
	return list
}

// withoutLogs is the diagnosis if the quorum is lost because voters have lost raft's log.
func withoutLogs(fetching, silent []string) diagnosis {
	next := rescueWithLog
	if len(silent) > 0 {
		next = "start " + some(silent) + "; if that is impossible, " + next
	}
	return diagnosis{NoMajority, "waiting: the cluster has no quorum, since " + some(fetching) +
		" lost raft's log and cannot vote until a quorum of the other nodes has sent it", next}
}

var (
	descMetadata = prometheus.NewDesc("sheepdog_metadata_problem",
		"1 while the node fetches raft's log, has damaged metadata that it cannot repair, or has another cluster map than other nodes.",
		[]string{"problem"}, nil)
	descMetadataFaults = prometheus.NewDesc("sheepdog_metadata_faults_total",
		"How often a metadata file of the node was damaged, or its cluster map was not the majority's. It survives restarts.",
		[]string{"what"}, nil)
)

func collectMetadata(ch chan<- prometheus.Metric, m *Metadata) {
	if m == nil {
		m = &Metadata{}
	}
	for problem, is := range map[string]bool{"fetching": m.Fetching != "", "damaged": m.Damage != "", "map-differs": len(m.Different) > 0} {
		ch <- prometheus.MustNewConstMetric(descMetadata, prometheus.GaugeValue, number(is), problem)
	}
	ch <- prometheus.MustNewConstMetric(descMetadataFaults, prometheus.CounterValue, float64(m.FileFaults), "file")
	ch <- prometheus.MustNewConstMetric(descMetadataFaults, prometheus.CounterValue, float64(m.MapFaults), "map")
}

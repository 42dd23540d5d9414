package manage

import "github.com/sheepdog-go/sheepdog/cluster/health"

// Wait says what requests to one disk wait for that have waited for more than 10 s. Primaries know
// it of the requests that they have, and nodes of those that their NBD clients sent.
type Wait struct {
	Node string `json:"node"`           // address of the one who says so
	Disk string `json:"disk,omitempty"` // the VDI's name
	// copies, replicas, takeover, handover, snapshot, resync, disk, lease, primary, answer,
	// service, session, memory, resent, fill
	For     string   `json:"for"`
	Nodes   []string `json:"nodes,omitempty"`  // addresses of those who are waited for
	Detail  string   `json:"detail,omitempty"` // what the node said that is waited for
	Reads   int      `json:"reads"`
	Writes  int      `json:"writes"`
	Flushes int      `json:"flushes"`
	Groups  []uint32 `json:"groups,omitempty"`
	Seconds int      `json:"seconds"` // the longest of them
}

// Text says it in a line.
func (w *Wait) Text() string { return health.Waiting(*w).Text() }

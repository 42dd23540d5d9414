package manage

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// Latency is how long a drive has recently taken for one call; 0: not measured.
type Latency struct {
	Sync time.Duration `json:"sync,omitempty" description:"nanoseconds"`
	Read time.Duration `json:"read,omitempty" description:"nanoseconds"`
}

// SlowDrive is a drive that is much slower than its peers, or keeps failing reads. Reads and
// primaries avoid it.
type SlowDrive struct {
	Node    string        `json:"node,omitempty" description:"address; absent in a node's own report"`
	Label   string        `json:"label,omitempty" description:"the node's name and address, for people"`
	Path    string        `json:"path"`
	Call    string        `json:"call,omitempty" description:"sync or read; absent if it only has errors"`
	Latency time.Duration `json:"latency,omitempty" description:"nanoseconds"`
	Peers   time.Duration `json:"peers,omitempty" description:"the median of the other drives of its class"`
	Errors  int           `json:"errors,omitempty" description:"failed reads within the last hour"`
}

// Text says it in a line.
func (d SlowDrive) Text() string { return health.SlowDrive(d).Text() }

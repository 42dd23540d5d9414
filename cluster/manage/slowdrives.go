package manage

import (
	"time"
)

// Latency is how long a drive has recently taken for one call; 0: not measured.
type Latency struct {
	Sync time.Duration `json:"sync,omitempty" description:"nanoseconds"`
	Read time.Duration `json:"read,omitempty" description:"nanoseconds"`
}

package node

import (
	"time"

	"github.com/sheepdog-go/sheepdog/internal/load"
)

// expiries gives the time to load.Expiries, which decides when a node that keeps failing rests
// (R38).
type expiries struct{ load.Expiries }

func (e *expiries) note(incarnation uint64) { e.Add(time.Now(), incarnation) }

func (e *expiries) flaps() (row int, rest time.Duration) { return e.Flaps(time.Now()) }

func (e *expiries) resting() bool {
	_, rest := e.flaps()
	return rest > 0
}

// LeasesLost counts how often the node's lease has expired in the last five minutes.
func (n *Node) LeasesLost() int { return n.joiner.expiries.Count(time.Now()) }

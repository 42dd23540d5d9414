package wire

import (
	"cmp"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// LongWait is how long a request has waited when it is worth a person's attention.
const LongWait = 10 * time.Second

// Reason is what requests wait for. Metrics have it as a label, so the words stay.
type Reason string

const (
	// What a primary knows of its requests.
	ForCopies   Reason = "copies"   // more copies in sync: Nodes have one and are not in service
	ForReplicas Reason = "replicas" // an answer of Nodes, which are in the set
	ForTakeover Reason = "takeover" // a new primary: Nodes have not told it where they stand
	ForHandover Reason = "handover" // the group is on its way to another primary
	ForSnapshot Reason = "snapshot" // a snapshot of the disk that is being taken
	ForResync   Reason = "resync"   // the copy of an object to another replica
	ForDisk     Reason = "disk"     // a disk of the node itself
	ForLease    Reason = "lease"    // the node's own lease
	ForFill     Reason = "fill"     // data that is still being restored or imported

	// What a client knows.
	ForPrimary Reason = "primary" // somebody who may serve the group: Nodes have all of it
	ForAnswer  Reason = "answer"  // an answer of Nodes, the group's primary
	ForService Reason = "service" // Nodes, the group's primary, which refuses for now: see Detail
	ForSession Reason = "session" // the right to write the disk, which had lapsed
	ForMemory  Reason = "memory"  // a flush: what is kept until then takes too much memory
	ForResent  Reason = "resent"  // writes that a power cut took, which are sent again first
)

// Wait says what some requests of one disk have been waiting for longer than LongWait.
type Wait struct {
	For                    Reason
	Vid                    uint32
	Nodes                  []state.NodeID
	Detail                 string
	Reads, Writes, Flushes int // a trim is a write
	Groups                 []uint32
	Longest                time.Duration // of them
}

// Waits gathers requests that wait: those for the same thing are one.
type Waits struct{ list []*Wait }

// Add takes a request in that has waited for w. Less than a LongWait does not count.
func (l *Waits) Add(r *Request, waited time.Duration, w Wait) {
	if waited < LongWait {
		return
	}
	i := slices.IndexFunc(l.list, func(x *Wait) bool {
		return x.For == w.For && x.Vid == r.IO.Vid && x.Detail == w.Detail && slices.Equal(x.Nodes, w.Nodes)
	})
	if i < 0 {
		i = len(l.list)
		w.Vid = r.IO.Vid
		l.list = append(l.list, &w)
	}
	x := l.list[i]
	switch r.Kind {
	case KindRead, KindExtents:
		x.Reads++
	case KindFlush:
		x.Flushes++
	default:
		x.Writes++
	}
	x.Longest = max(x.Longest, waited)
	if at, ok := slices.BinarySearch(x.Groups, r.Group); !ok {
		x.Groups = slices.Insert(x.Groups, at, r.Group)
	}
}

// All returns what was gathered, the longest wait first.
func (l *Waits) All() []*Wait {
	slices.SortStableFunc(l.list, func(a, b *Wait) int { return cmp.Compare(b.Longest, a.Longest) })
	return l.list
}

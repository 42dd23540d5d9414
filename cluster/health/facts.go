package health

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Facts are all that the model knows. It never changes them.
type Facts struct {
	Now time.Time
	Map *state.Map
	// Voters are raft's, with state.NoNode for each that is not known.
	Voters []state.NodeID
	// Reports has an entry for each node that answered.
	Reports map[state.NodeID]*Report
	// Asked says that every node was asked. Otherwise the map is trusted where a report is missing.
	Asked bool
	// Stale says that the node which assesses does not serve, so its map is old. Assess sets it.
	Stale bool
	// Own is nil if no node assesses, but a command that has asked one.
	Own *Own
	// Peers are the nodes that were asked. Without a map they are those that gossip lists.
	Peers    []Peer
	Waits    []Waiting // the longest first
	Mirrors  []Mirror
	Security Security
	// Busiest is the VDI with the most traffic. It is known only during a shortage.
	Busiest Busy
	// CanLevel is the highest level that all nodes and clients support; 0: not known.
	CanLevel int
	// Since says when findings of earlier assessments began.
	Since map[Key]time.Time

	// Only a trial sets these.
	sizes    map[uint16]poolSize // as the reports had them before it
	foreseen []Shortage          // copies for which it has found no room
}

// Own is what the node that assesses knows of its part in the cluster.
type Own struct {
	UUID    string
	Cluster string   // that it belongs to; "": none
	Voters  []string // UUIDs
	Lease   bool
	Secure  bool // nodes join with a token

	Formatted bool // it has seen its cluster formatted
	Fetching  bool // it has lost raft's log
	Outdated  bool // it waits until the cluster's level is raised
	Replacing bool // it has yet to take over the drives of another node

	Rescue    rescue.Pending
	Split     *rescue.Split
	Fork      *rescue.Fork
	Clones    []string // addresses of other nodes with its identity
	Join      []string // addresses of --join that it does not reach
	MovedFrom string   // the address at which the others of a secure cluster still look for it
}

// Peer is the outcome of asking a node.
type Peer struct {
	ID         state.NodeID // without a map, a position in the list
	UUID, Addr string
	Report     *Report       // nil: it did not answer
	Taken      *state.NodeID // another node that answers at its address
	Cause      *Cause
	Refuses    bool // its machine refuses connections, so no node runs there
}

// Report is what only a node itself knows.
type Report struct {
	Lease  bool // it serves
	Drives []Drive
	Shares []Share // nil: an older release does not report them
	// Shortages are copies that wait for room, on this node or on another.
	Shortages []Shortage
	Trash     uint64 // bytes that the trash holds in the groups that it is primary of
	// Successor is set if the cluster was rescued without this node.
	Successor *rescue.Successor
	// Lacks are groups for which it counts as in sync, but whose drive failed or is missing.
	Lacks []state.GroupID
	// Doubts are those of Lacks and LacksOld whose drive works, but may lack flushed writes.
	Doubts []state.Doubt
	// Incomplete are groups for which it counts as in sync, but of which it has lost objects. While
	// it is Listing its files, there may be more.
	Incomplete []state.GroupID
	Listing    bool
	// LacksOld are groups of which the map says that it keeps an older copy, which it has lost.
	LacksOld []state.GroupID
	// Led are the groups that it is primary of, and that are not known to be complete.
	Led    []Led
	Stalls []Stall
	// Detours are the nodes that it reaches only through others. Data does not take that way.
	Detours []state.NodeID

	// The rest counts for Peers.
	Leader                bool
	Formatted, Formatting bool   // it has seen its cluster formatted, or formats one now
	Damaged               bool   // its scrub has found blocks that no copy can repair
	DriveHangs            bool   // it asks for no lease until the drive answers
	Opening               string // the drives that it is opening at its start, and how far it is
	Fork                  *rescue.Fork
	NoRoom                *NoRoom
	Metadata              Metadata
	Expiries              []Expiry
	TokensInUse           []string       // ids
	Crashes               int            // within CrashWindow
	ClockAhead            *time.Duration // of the clock of the node that asked; nil: it does not tell
	Refusing              string         // why it has lately refused a client's connection
	SlowDrives            []SlowDrive
	Aside                 []Aside
	DeadPaths             []DeadPath
	Strain                *Strain
	MissingAddrs          []MissingAddr
	// These are addresses: of nodes with its identity, of those that cannot keep up, and of
	// Detours, whether in service or not.
	Clones, SlowNodes, DetourAddrs []string
}

// Led is a primary's report of a group whose shards are not known to be complete.
type Led struct {
	Group      state.GroupID  `json:"group"`
	Pending    bool           `json:"pending,omitempty" description:"its shards have not been listed since a node or a drive came or went"`
	Missing    int            `json:"missing,omitempty" description:"shards that holders in service lack, or that are corrupt"`
	Lacking    []state.NodeID `json:"lacking,omitempty" description:"those holders"`
	Spare      int            `json:"spare" description:"how many more shards its worst stripe can lose"`
	Unreadable int            `json:"unreadable,omitempty" description:"stripes with too few shards: reads of them wait"`
	Lost       int            `json:"lost,omitempty" description:"stripes with blocks whose reads fail, after a forced recovery or too much corruption"`
	Unmovable  int            `json:"unmovable,omitempty" description:"those of them that keep a holder from being replaced"`
	Problem    string         `json:"problem,omitempty" description:"why its rebuild does not proceed"`
}

// report returns the report of a node that is in service and says so; otherwise nil (H2).
func (f *Facts) report(id state.NodeID) *Report {
	if r := f.Reports[id]; r != nil && r.Lease && f.Map.InService(f.Map.Current(id)) {
		return r
	}
	return nil
}

// cutApart lists the nodes that cannot reach each other, unless gone is true for one of a pair. The
// model cannot tell what a further loss would do then (H2).
func (f *Facts) cutApart(gone func(state.NodeID) bool) (nodes []state.NodeID) {
	for id, r := range f.Reports {
		for _, other := range r.Detours {
			if !gone(id) && !gone(other) {
				nodes = append(nodes, id, other)
			}
		}
	}
	return nodes
}

// unknown reports whether the map has a node in service that did not confirm it.
func (f *Facts) unknown(id state.NodeID) bool { return f.Asked && f.report(id) == nil }

package manage

// Condition is one of the states that an operator can meet. `cluster info`, the health check, the
// metric sheepdog_condition and the log all tell the one that health.View.Summary finds. Each has a
// row in docs/reference/findings.md.
type Condition string

const (
	Unformatted Condition = "unformatted"   // there is no cluster yet
	Superseded  Condition = "superseded"    // the cluster was rescued without this node
	Rescuing    Condition = "rescuing"      // this node is a survivor in a rescue that is not finished
	Forked      Condition = "forked"        // this node has changes that the other nodes' history lacks
	LevelTooOld Condition = "level-too-old" // this node serves once the cluster's level is raised
	// this node was started, and has not heard from its cluster
	Joining      Condition = "joining"
	ShuttingDown Condition = "shutting-down" // all nodes stop
	NoRoomToVote Condition = "no-room"       // too few nodes have room for the cluster's log
	NoMajority   Condition = "no-majority"   // too few nodes answer to decide anything
	CutOff       Condition = "cut-off"       // the cluster works, and this node has no part in it
	Electing     Condition = "electing"      // the cluster is choosing who leads
	// the disks with the only copies of something failed, or are missing
	DisksLost    Condition = "disks-lost"
	DataAway     Condition = "data-away" // no node in service has the newest copy of something
	Returning    Condition = "returning" // nodes are back, and wait a little for the others
	TooFewCopies Condition = "too-few-copies"
	Slow         Condition = "requests-wait"
	Split        Condition = "split"        // both sides of a rescue run
	DiskMissing  Condition = "disk-missing" // a disk was not there when its node started
	SlowNode     Condition = "slow-node"    // a node can't keep up, and the others do without it
	Degraded     Condition = "degraded"
	DriveSlow    Condition = "slow-drive" // a drive is much slower than its peers, or is failing
	Detour       Condition = "detour"     // two nodes reach each other only by way of others
	Moving       Condition = "moving"
	Running      Condition = "running"
)

// Conditions are all of them, the worst first.
var Conditions = []Condition{Unformatted, Superseded, Rescuing, Forked, LevelTooOld, Joining, ShuttingDown, NoRoomToVote, NoMajority, CutOff, Electing, DisksLost, DataAway, Returning, TooFewCopies, Slow, Split, DiskMissing, SlowNode, Degraded, DriveSlow, Detour, Moving, Running}

// State is the word for it in Status.State.
func (c Condition) State() string {
	switch c {
	case Unformatted, Joining, Degraded, Running:
		return string(c)
	case ShuttingDown:
		return "shutting down"
	case Split, DiskMissing, SlowNode:
		return "degraded"
	case DriveSlow, Detour, Moving:
		return "running"
	}
	return "waiting"
}

// Told is how the cluster is, as a node sees it by itself.
type Told struct {
	Is   Condition `json:"condition"`
	Text string    `json:"text"`           // what is the matter
	Next string    `json:"next,omitempty"` // the next thing to do
}

// Waits says that requests or commands wait.
func (c Condition) Waits() bool { return c.State() == "waiting" || c == Joining }

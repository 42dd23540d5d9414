package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Raft's clock. If a leader falls silent, the groups that it was primary of are served again within
// 5 s: after 3 heartbeat timeouts at worst, an election, and the lease of 2 s.
const (
	heartbeatTimeout = 500 * time.Millisecond
	electionTimeout  = 500 * time.Millisecond
	// Followers learn with the next message what is committed. An idle leader sends one after this
	// time, but see nudge.go and lull.go.
	commitTimeout = 25 * time.Millisecond
	rpcTimeout    = 3 * time.Second
)

// A node that starts replays the entries after its last snapshot, and if it is elected meanwhile,
// the whole cluster waits for that. So it takes a snapshot after few entries, but at most once in
// snapshotInterval.
const (
	snapshotThreshold = 256
	trailingLogs      = 2048
	snapshotInterval  = time.Minute
	snapshotsKept     = 2
)

// Config is what a Consensus needs.
type Config struct {
	UUID    string        // this node: raft's server id
	Addr    string        // host:port that peers dial
	Cluster func() string // that this node belongs to; "" refuses all raft traffic
	Dir     string        // where raft's log and snapshots lie; "" keeps them in Memory
	Memory  medium.Medium // a simulation's store, which outlives the Consensus

	Listen net.Listener // the mux's, for wire.PrefaceRaft
	Net    wire.Network
	Peers  *wire.Callers // for asking the leader
	// Expect is called when raft begins to wait for a peer's answer: see wire.Paths.Expect. It may
	// be nil.
	Expect func(addr string) (answered func() bool)
	// Lookup finds the present address of a node. If it is "", raft's own record counts.
	Lookup func(uuid string) string

	// Member says that this node may have voted before. If its log is damaged or missing, it
	// fetches the log from the others (fetch.go). Alone says that there are no others: Open fails.
	Member, Alone bool
	// Others lists the nodes of this cluster that can be asked now.
	Others func() []Peer

	// Level is the highest level that this node has seen its cluster at, in earlier lives too:
	// after a start the map is older than that.
	Level func() int
	// Saved is the longest history that this node has seen committed, in earlier lives too.
	Saved func() state.History

	// Prepare fills in what only the leader knows, just before the command goes into the log. An
	// error refuses it for now: the proposer tries again. A *state.Error refuses it for good. It
	// must not wait.
	Prepare func(term uint64, cmd *state.Command) error
	// Begin is called when this node leads and has applied everything before: proposals are taken
	// once it returned.
	Begin func(c *Consensus, term uint64)
	// Lead runs while this node leads; it returns soon after ctx has ended.
	Lead func(ctx context.Context, c *Consensus, term uint64)
	// Applied, if set, gets each command that succeeded, also when raft replays its log. It must
	// not wait.
	Applied func(before, after *state.Map, encoded []byte)
	// Fatal is told that this node's raft can do no more: its disk failed, or the cluster's level
	// is beyond this program.
	Fatal func(error)

	Logger *slog.Logger
	Pulse  *beat.Pulse // knows when this process had no processor; may be nil
}

// Consensus is this node's part in the agreement.
type Consensus struct {
	cfg    Config
	log    *slog.Logger
	fsm    *fsm
	raft   *raft.Raft
	stream *stream
	trans  *raft.NetworkTransport
	store  *timedStore
	room   *room
	logs   *store // beneath store
	fetch  fetching
	digest digests
	fork   atomic.Pointer[Fork] // the latest evidence, since this node last had a leader

	suspect chan struct{} // has Scrub run soon

	proposing mutex         // log order is the order of Prepare
	number    uint64        // of this leadership's commands (lineage.go); proposing guards it
	changing  mutex         // one change of raft's members at a time
	ready     atomic.Uint64 // the term in which this node leads and takes proposals; 0: none
	timeouts  sync.Mutex    // one change of raft's configuration at a time
	giving    givingWay
	rivals    rivals
	onTrial   atomic.Bool // it makes a write that the leader has asked for
	nudger    nudger
	reports   reports
	leader    leader

	closing chan struct{}
	once    sync.Once
	wg      sync.WaitGroup
}

// Open starts this node's raft. A store without anything in it waits: for Bootstrap, or for a
// leader that adds this node.
func Open(cfg Config) (*Consensus, error) {
	shared, _ := cfg.Memory.(sharedMaps)
	c := &Consensus{cfg: cfg, log: cfg.Logger, fsm: newFSMOf(shared), proposing: newMutex(), changing: newMutex(), closing: make(chan struct{})}
	c.suspect = make(chan struct{}, 1)
	c.leader.changed = make(chan struct{})
	c.rivals.asking = map[raft.ServerID]openRequest{}
	c.nudger = nudger{c: c, peers: map[raft.ServerID]uint64{}}
	c.fsm.applied = c.nudger.applied
	c.fsm.newer, c.fsm.changed = cfg.Fatal, cfg.Applied
	c.room = &room{dir: cfg.Dir, log: c.log, closing: c.closing}
	logs, stable, snaps, err := c.openStore()
	if err != nil {
		return nil, err
	}
	c.store = &timedStore{LogStore: logs, stable: stable, room: c.room, now: time.Now, origin: time.Now(), fatal: func(err error) { cfg.Fatal(fmt.Errorf("the drive of the raft log failed: %w", err)) }, slow: func(what string, d time.Duration) {
		if d > c.stretched(storeSlow) {
			c.log.Warn("the drive of the raft log is slow", "call", what, "took", d, "next", "check the drive of the node's first directory")
		}
	}}
	hlog := raftLogger(c.log)
	c.stream = newStream(cfg.Listen, cfg.Net, cfg.Expect, cfg.UUID, cfg.Addr, cfg.Cluster)
	// One RPC in flight to each peer: raft's pipeline gains little and, when its reader ends over a
	// newer term while the sender waits, never ends: nor does a shutdown then (raft 1.8, found by
	// simulation).
	c.trans = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: c, Logger: hlog, Stream: c.stream, MaxPool: 3, MaxRPCsInFlight: 1, Timeout: rpcTimeout})
	c.stream.mute(c.fetch.silent())
	terms := newTermStore(c.store)
	t := &transport{c.trans, c, terms, make(chan raft.RPC)}
	c.raft, err = raft.NewRaft(c.raftConfig(hlog), c.fsm, c.store, terms, snaps, t)
	terms.running.Store(true)
	if err != nil {
		c.trans.Close()
		c.closeStore()
		if c.fsm.stuck != nil { // raft says only that no snapshot could be read
			err = c.fsm.stuck
		}
		return nil, fmt.Errorf("start raft in %s: %w", cfg.Dir, err)
	}
	c.wg.Add(4)
	go t.judge()
	go c.observe()
	go c.leadership()
	go c.watch()
	if d, ok := c.logs.medium.(*directory); ok {
		c.wg.Add(1)
		go c.keepReserve(d)
	}
	if c.Fetching() {
		c.wg.Go(c.fetchLog)
	}
	return c, nil
}

func (c *Consensus) raftConfig(l hclog.Logger) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.cfg.UUID)
	rc.HeartbeatTimeout = heartbeatTimeout
	rc.ElectionTimeout = electionTimeout
	rc.LeaderLeaseTimeout = heartbeatTimeout
	rc.CommitTimeout = commitTimeout
	rc.BatchApplyCh = true
	rc.ShutdownOnRemove = false
	rc.SnapshotThreshold = snapshotThreshold
	rc.SnapshotInterval = snapshotInterval
	rc.TrailingLogs = trailingLogs
	rc.NoLegacyTelemetry = true
	rc.Logger = l
	if c.Fetching() {
		rc.HeartbeatTimeout, rc.ElectionTimeout = never, never
	}
	return rc
}

// Close ends this node's raft. It may be called more than once.
func (c *Consensus) Close() error {
	var err error
	c.once.Do(func() {
		close(c.closing)
		err = c.raft.Shutdown().Error()
		c.trans.Close()
		c.trans.CloseStreams()
		c.wg.Wait()
		c.closeStore()
	})
	return err
}

// Map is the agreed state as this node has applied it. It is read without a lock and never changes.
func (c *Consensus) Map() *state.Map { return c.fsm.cur.Load() }

// Subscribe follows the map.
func (c *Consensus) Subscribe() *Subscription { return c.fsm.subscribe() }

// Since returns the commands that lead from the map at index to the current one; ok is false when
// they are not kept.
func (c *Consensus) Since(index uint64) ([]Command, bool) { return c.fsm.since(index) }

// Term is raft's current term here: once this has returned T, the node voted for nobody in a later
// term before the call.
func (c *Consensus) Term() uint64 { return c.raft.CurrentTerm() }

// AppliedIndex is how far raft's log is applied here, entries included that are not commands.
func (c *Consensus) AppliedIndex() uint64 { return c.raft.AppliedIndex() }

// Leading is the term under which this node leads and takes proposals; 0: it does not.
func (c *Consensus) Leading() uint64 {
	t := c.ready.Load()
	if t == 0 || c.raft.State() != raft.Leader || c.raft.CurrentTerm() != t {
		return 0
	}
	return t
}

// Blank says that nothing was ever agreed here: no raft configuration is known.
func (c *Consensus) Blank() bool {
	return len(c.Servers()) == 0 && c.raft.LastIndex() == 0 && !c.Fetching()
}

// currentTerm is raft's name for the term in its store.
var currentTerm = []byte(medium.TermKey)

// Bootstrap makes this node the only voter of a new cluster.
func (c *Consensus) Bootstrap() error {
	if c.Blank() { // raft refuses to begin if an earlier try ended between its first term and entry
		if err := c.store.SetUint64(currentTerm, 0); err != nil {
			return fmt.Errorf("bootstrap a new cluster: %w", err)
		}
	}
	err := c.outcome(c.raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(c.cfg.UUID), Address: serverAddress(c.cfg.UUID, c.cfg.Addr)}}}))
	if err != nil {
		return fmt.Errorf("bootstrap a new cluster: %w", err)
	}
	c.Campaign()
	return nil
}

package world

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// Options say what a world is like. Zero means the default.
type Options struct {
	Nodes     int // that Run and RunLive begin with; 3
	Copies    int // 3, or as many as there are nodes
	MinCopies int // as `sheep cluster format` has it
	Groups    int // 16

	Level int // at which the cluster begins, from state.OldestLevel on; the newest. World.Raise raises it.

	// Secure makes a secure cluster. Blank nodes are joined to it when they start.
	// Machine.Admin acts as root on that machine, programs and guests as User.
	Secure bool

	// Tenant, if set, is a tenant of the secure cluster. User belongs to it, and so has only the
	// VDIs whose names begin with its name and a dot.
	Tenant string

	// PeerNetwork gives every node a peer address on a second network: see Machine.PeerHost.
	PeerNetwork bool

	// NVMe has every node serve NVMe/TCP: see Machine.Portal.
	NVMe bool

	// Trash leaves the trash on. Otherwise Found turns it off, so deletions reach the collector.
	Trash bool

	Seed  uint64 // decides what disks lose when the power is cut
	Disks int    // of each machine; 1

	// LoseUnsynced has power cuts discard all unsynced data, for tests that need a write lost.
	LoseUnsynced bool
	// QueueWrites lets large writes bypass the page cache, as on ext4 (store rule 31).
	QueueWrites bool

	// Setup, if set, changes what a daemon is told, at each of its starts. Machine.Setup does so
	// after it, for one machine.
	Setup func(m *Machine, o *daemon.Options)
	// Wire, if set, puts something between a host, a machine's or a program's, and the network.
	Wire func(host string, n wire.Network) wire.Network
	// Intercept, if set, decides the fate of each message between the cluster's hosts. It is called
	// from many goroutines, and may change with what the test sets in the meantime. Raft and gossip
	// are not asked for, nor are requests that a node makes to itself.
	Intercept func(m *Message) Fate
	// Logged, if set, is called when a machine has stored entries, a term or a vote in raft's log.
	Logged func(m *Machine, ch medium.Change)
}

// World is a cluster, its machines and its network.
type World struct {
	T   testing.TB
	Ctx context.Context // for calls that a test makes; it ends when the world does
	Net *memnet.Net     // what connects machines and programs

	options Options
	live    bool // in real time
	began   time.Time
	hub     hub
	user    atomic.Pointer[trust.DialerConfig] // User's credentials; nil in an open cluster
	cancel  context.CancelFunc
	wg      sync.WaitGroup // of what runs for the world itself

	mu       sync.Mutex // guards what follows, and machines' processes
	machines []*Machine
	programs []*Program
	guests   []*NBD
	newest   *state.Map // of all that any node had
	commands atomic.Int64
}

// Run has f act on a cluster in virtual time (testing/synctest): its nodes run, it is formatted,
// and every group is whole.
func Run(t *testing.T, o Options, f func(t *testing.T, w *World)) {
	t.Helper()
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		w := New(t, o)
		defer w.End()
		w.Found()
		f(t, w)
	})
}

// RunLive is Run in real time, for tests whose clients are other programs.
func RunLive(t testing.TB, o Options, f func(w *World)) {
	t.Helper()
	tier.Slow(t)
	w := New(t, o)
	w.live = true
	// goroutines take their time anyway
	w.Net.Latency(func(string, string) time.Duration { return 0 })
	defer w.End()
	w.Found()
	f(w)
}

// New makes a world without machines. End it.
func New(t testing.TB, o Options) *World {
	def := func(field *int, value int) {
		if *field == 0 {
			*field = value
		}
	}
	def(&o.Nodes, 3)
	def(&o.Copies, min(3, o.Nodes))
	def(&o.Groups, 16)
	def(&o.Disks, 1)
	w := &World{T: t, Net: memnet.New(), options: o, began: time.Now(), hub: hub{met: map[string]gossip.Meta{}, changed: map[string]func(){}}, newest: state.New()}
	w.Ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// Found starts as many machines as Options say, formats them as a cluster, and waits until it is
// whole.
func (w *World) Found() {
	w.T.Helper()
	for range w.options.Nodes {
		w.Add()
	}
	first, later := w.Machines(), []*Machine(nil)
	if w.options.Secure {
		first, later = first[:1], first[1:]
	}
	for _, m := range first {
		m.Start()
	}
	w.Format()
	for _, m := range later {
		m.Start()
	}
	w.Until(time.Minute, "the new cluster is whole, and survives the end of a node", func() bool {
		return w.WholeNow() && w.AllServe() && !slices.ContainsFunc(w.Machines(), func(m *Machine) bool { return len(m.Node().Voters()) < min(3, w.options.Nodes) })
	})
	if !w.options.Trash {
		w.NoTrash()
		// Tests begin on a cluster at rest: no node is still taking that command into use.
		w.Until(time.Minute, "all nodes have the same map", w.Agree)
		time.Sleep(time.Millisecond)
	}
}

// Format makes a cluster of all nodes that run. In a secure world only the first may run yet.
func (w *World) Format() {
	w.T.Helper()
	if err := w.TryFormat(manage.FormatRequest{Copies: w.options.Copies, MinCopies: w.options.MinCopies, PGs: w.options.Groups, Few: w.options.Copies > w.options.Nodes}); err != nil {
		w.T.Fatalf("format: %v", err)
	}
}

// TryFormat is Format with other settings than those of Options, and returns its error.
func (w *World) TryFormat(q manage.FormatRequest) error {
	if w.options.Level != 0 {
		w.ClaimLevel(w.options.Level)
		defer w.ClaimLevel(0)
	}
	if w.options.Secure {
		return w.formatSecure(q)
	}
	return w.Machine(0).Admin().Format(w.Ctx, q)
}

// Machines are all that were added.
func (w *World) Machines() []*Machine {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.machines[:len(w.machines):len(w.machines)]
}

// Machine is the i-th.
func (w *World) Machine(i int) *Machine { return w.Machines()[i] }

// Others are all machines but these.
func (w *World) Others(but ...*Machine) []*Machine {
	return slices.DeleteFunc(slices.Clone(w.Machines()), func(m *Machine) bool { return slices.Contains(but, m) })
}

// Now is how long the world has been there.
func (w *World) Now() time.Duration { return time.Since(w.began) }

// End ends everything that runs.
func (w *World) End() {
	w.cancel()
	w.Net.HealAll()
	w.mu.Lock()
	programs, guests := slices.Clone(w.programs), slices.Clone(w.guests)
	w.mu.Unlock()
	for _, g := range guests {
		g.Kill()
	}
	for _, p := range programs {
		p.Close()
	}
	w.Kill(Vanish)
	for _, m := range w.Machines() {
		m.closeAdmin()
	}
	w.wg.Wait()
	if !w.live {
		time.Sleep(time.Minute) // timers of what has ended
	}
}

// isClosed finds the programs and guests that have ended. The world forgets them, because tests
// that measure the heap would count their buffers as a leak.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// lookPause is how long Until and Pass wait between two looks.
const lookPause = 10 * time.Millisecond

// Until lets time pass until ok, and says how much; if that takes too long, the test fails. It
// counts its looks and not the time, so that a machine that stands still is not taken for a cluster
// that is late. The test also fails if Check does at any look.
func (w *World) Until(within time.Duration, what string, ok func() bool) time.Duration {
	w.T.Helper()
	began := time.Now()
	for range within / lookPause {
		if ok() {
			return time.Since(began)
		}
		time.Sleep(lookPause)
		w.mustCheck()
	}
	w.Dump()
	w.T.Fatalf("not within %s: %s", within, what)
	return 0
}

// Pass lets so much time pass. The test fails if Check does at any look.
func (w *World) Pass(d time.Duration) {
	w.T.Helper()
	for ; d > 0; d -= lookPause {
		time.Sleep(min(d, lookPause))
		w.mustCheck()
	}
}

func (w *World) mustCheck() {
	w.T.Helper()
	if err := w.Check(); err != nil {
		w.Dump()
		w.T.Fatal(err)
	}
}

// Propose has the cluster do a command, by any node, and returns what came of it. A refusal fails
// the test.
func (w *World) Propose(cmd *state.Command) state.Result {
	w.T.Helper()
	r, err := w.Try(time.Minute, cmd)
	if err != nil {
		w.T.Fatalf("command %+v: %v", cmd, err)
	}
	return r
}

// Try is Propose for what may be refused, or get no answer in time: then the outcome is not known.
func (w *World) Try(within time.Duration, cmd *state.Command) (state.Result, error) {
	first := w.commands.Add(1) // each begins with another node
	if cmd.ID == "" {
		cmd.ID = fmt.Sprint("command", first)
	}
	if cmd.Time.IsZero() {
		cmd.Time = time.Now()
	}
	for end := time.Now().Add(within); ; time.Sleep(50 * time.Millisecond) {
		list := w.Machines()
		for i := range list {
			m := list[(i+int(first))%len(list)]
			n := m.Node()
			if n == nil || m.Paused() != nil {
				continue
			}
			ctx, cancel := context.WithTimeout(w.Ctx, 2*time.Second)
			r, err := n.Propose(ctx, cmd)
			cancel()
			if err == nil && m.Node() == n { // a process that was killed may think it decided
				return r, r.Err()
			}
		}
		if time.Now().After(end) {
			return state.Result{}, ErrUnknown
		}
	}
}

// Create makes a VDI.
func (w *World) Create(name string, size uint64) state.Result {
	w.T.Helper()
	return w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: size}})
}

// Snapshot takes a snapshot of a VDI and returns its vid once it is there.
func (w *World) Snapshot(name, tag string, also ...string) uint32 {
	w.T.Helper()
	vid, ok := w.TrySnapshot(name, tag, also...)
	if !ok {
		w.Dump()
		w.T.Fatalf("snapshot %s of %s was given up", tag, name)
	}
	return vid
}

// TrySnapshot is Snapshot for one that the cluster may give up, since not every group or client can
// take part in time.
func (w *World) TrySnapshot(name, tag string, also ...string) (vid uint32, ok bool) {
	w.T.Helper()
	r := w.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: name, Tag: tag, Also: also}})
	w.Until(time.Minute, "snapshot "+tag+" of "+name+", or its end", func() bool {
		v := w.Map().VDI(r.Vid)
		ok = v != nil && v.State == state.Frozen
		return ok || w.Map().Index >= r.Index && (v == nil || v.Closing != r.Index)
	})
	return r.Vid, ok
}

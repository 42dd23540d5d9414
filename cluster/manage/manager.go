package manage

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Cluster is the cluster map and the way to change it.
type Cluster interface {
	// Map returns the newest map.
	Map(ctx context.Context) (*state.Map, error)
	// Family is Map, but may leave out the VDIs that are unrelated to name (state.Map.Family).
	Family(ctx context.Context, name string) (*state.Map, error)
	// FamilyAfter waits for a map newer than index. After some seconds it may return an older one.
	FamilyAfter(ctx context.Context, name string, index uint64) (*state.Map, error)
	// Propose returns nil once the command's result is known. A refusal is in the result.
	Propose(ctx context.Context, cmd *state.Command) (state.Result, error)
}

// Reports is what the nodes know beyond the map.
type Reports interface {
	Status(ctx context.Context) (Status, error)
	Nodes(ctx context.Context) ([]Node, error)
	Usage(ctx context.Context, all bool) (Usage, error)
	Footprints(ctx context.Context, all bool) (Footprints, error)
	Trash(ctx context.Context, name string) ([]TrashItem, error)
	Node(ctx context.Context) (Node, error)
	Access(ctx context.Context) (AccessTable, error)
	CheckScope(ctx context.Context, self bool, q *CheckRequest, event func(CheckEvent)) error
}

// Manager runs operations on a cluster. It is safe for concurrent use.
type Manager struct {
	Cluster  Cluster
	Reports  Reports   // may be nil for operations that need only the map
	Data     DataMover // may be nil likewise
	Observer Observer

	preconditions []state.Precondition // of every command: see IfMatch
}

// Observer is the caller's side of an operation. Each function may be nil, and is never called
// concurrently by one operation.
type Observer struct {
	// Confirm is called before a step that destroys data, lowers redundancy, or gives data to
	// other users. An error stops the operation. If Confirm is nil, the operation continues.
	Confirm func(Notice) error
	// Doubt is Confirm for a step that is risky but destroys nothing.
	Doubt    func(Notice) error
	Warn     func(Notice)
	Progress func(Step)
}

// Notice is a warning, or the consequences of a step that needs confirmation.
type Notice struct {
	Reason Reason `json:"reason,omitempty"`
	Text   string `json:"text"`
}

// Step is the progress of a long operation.
type Step struct {
	What  string `json:"what"`
	Done  int64  `json:"done"`
	Total int64  `json:"total" description:"0: not known"`
	Bytes bool   `json:"bytes,omitempty" description:"the numbers are bytes"`
}

func (m *Manager) confirm(reason Reason, format string, args ...any) error {
	if m.Observer.Confirm == nil {
		return nil
	}
	return m.Observer.Confirm(Notice{reason, fmt.Sprintf(format, args...)})
}

func (m *Manager) doubt(reason Reason, format string, args ...any) error {
	if m.Observer.Doubt == nil {
		m.warn(reason, format, args...)
		return nil
	}
	return m.Observer.Doubt(Notice{reason, fmt.Sprintf(format, args...)})
}

func (m *Manager) warn(reason Reason, format string, args ...any) {
	if m.Observer.Warn != nil {
		m.Observer.Warn(Notice{reason, fmt.Sprintf(format, args...)})
	}
}

func (m *Manager) progress(s Step) {
	if m.Observer.Progress != nil {
		m.Observer.Progress(s)
	}
}

const (
	// proposeTimeout is longer than a node waits for its cluster, so that the node's error arrives.
	proposeTimeout = 45 * time.Second
	// retryFor is how long a command is repeated whose answer was lost.
	retryFor   = 10 * time.Second
	retryPause = 500 * time.Millisecond
)

// Do proposes a command. A refusal is an error. If the answer is lost, Do repeats the command under
// the same id, so that it is applied once at most. It also waits for a snapshot, a frozen guest
// or the measurement of a tenant that is in the command's way.
func (m *Manager) Do(ctx context.Context, cmd state.Command) (state.Result, error) {
	return m.doWhile(ctx, cmd, func(r state.Result) bool {
		return r.Blocker == state.BlockerSnapshot || r.MetRound() || r.MetQuiesce() || r.MetMeasuring()
	})
}

func (m *Manager) doOnce(ctx context.Context, cmd state.Command) (state.Result, error) {
	cmd.ID, cmd.Time = rand.Text(), time.Now()
	cmd.If = cmd.If.And(m.preconditions...)
	sent, until := false, time.Now().Add(retryFor)
	if ctx.Err() != nil {
		return state.Result{}, context.Cause(ctx)
	}
	for {
		r, err := m.Cluster.Propose(ctx, &cmd)
		if err == nil {
			return r, r.Err()
		}
		var conn *ConnError
		var dial *net.OpError
		answered := !errors.As(err, &conn) && !errors.Is(err, ErrNoAnswer) && ctx.Err() == nil
		sent = sent || !answered && (!errors.As(err, &dial) || dial.Op != "dial")
		if !sent {
			return r, err
		}
		if answered || ctx.Err() != nil || time.Now().After(until) { // a refusal now says nothing of the first try
			return r, fmt.Errorf("%w (%w)", ErrOutcomeUnknown, err)
		}
		wait.Sleep(ctx, retryPause)
	}
}

// Await calls done with the maps from index on, until it returns true or an error. The maps may
// lack VDIs that are unrelated to name.
func (m *Manager) Await(ctx context.Context, name string, index uint64, done func(*state.Map) (bool, error)) (*state.Map, error) {
	for after := max(index, 1) - 1; ; {
		now, err := m.Cluster.FamilyAfter(ctx, name, after)
		if err != nil {
			return nil, err
		}
		if now.Index < index {
			continue
		}
		if ok, err := done(now); ok || err != nil {
			return now, err
		}
		after = now.Index
	}
}

// change proposes a command, and returns the map that shows its outcome. It first checks the
// command against now, unless that is nil.
func (m *Manager) change(ctx context.Context, now *state.Map, name string, cmd state.Command) (state.Result, *state.Map, error) {
	if now != nil {
		if err := cmp.Or(supported(now, &cmd), now.Admit(&cmd)); err != nil {
			return state.Result{}, nil, err
		}
	}
	r, err := m.Do(ctx, cmd)
	if err != nil {
		return r, nil, nameUnlock(now, &cmd, err)
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	if now, err = m.Await(ctx, name, r.Index, func(*state.Map) (bool, error) { return true, nil }); err != nil {
		return r, nil, Refuse(ErrNoAnswer, "", "the cluster made the change, but this node does not show it yet: %v", err)
	}
	return r, now, nil
}

// needFormat refuses an unformatted cluster.
func needFormat(now *state.Map) error {
	if !now.Formatted() {
		return state.ErrUnformatted
	}
	return nil
}

// supported refuses a command that the cluster's level does not have. A node of an older release
// could not even parse it.
func supported(now *state.Map, cmd *state.Command) error {
	if err := needFormat(now); err != nil {
		return err
	}
	if _, err := now.EncodeCommand(cmd); err != nil {
		text, _, _ := strings.Cut(err.Error(), ": ") // the rest is advice for the command line
		return Refuse(err, NeedsUpgrade, "%s", text)
	}
	return nil
}

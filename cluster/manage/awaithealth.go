package manage

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// healthPause is the time between two looks of AwaitStatus, each of which asks all nodes.
const healthPause = 500 * time.Millisecond

// WaitRequest says which status to wait for.
type WaitRequest struct {
	Available bool `query:"available" json:"-" description:"1: wait only until no request has to wait, even if copies are missing"`
	Seconds   int  `query:"seconds" json:"-" description:"fail after this time; default: never"`
}

// AwaitStatus returns when the cluster is healthy: all copies are in sync, every node serves whose
// data has not been rebuilt elsewhere, and no node is in maintenance. It outlasts a restart of the
// node that it asks. When the time is up, the error wraps ErrNoAnswer and says what is missing.
func (m *Manager) AwaitStatus(ctx context.Context, r WaitRequest) (Status, error) {
	if r.Seconds < 0 || r.Seconds > 1<<31 {
		return Status{}, Malformed("invalid time to wait: %d seconds", r.Seconds)
	}
	limited := ctx
	if r.Seconds > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, time.Duration(r.Seconds)*time.Second)
		defer cancel()
	}
	why, kind := "the node does not respond", Condition("")
	for {
		st, lack, err := m.lackOfHealth(limited, r.Available)
		switch {
		case err == nil && lack == "":
			return st, nil
		case err == nil:
			why = lack
		case limited.Err() != nil:
		case !passing(err):
			return st, err
		default:
			why, st.Is = err.Error(), Joining
		}
		if kind != st.Is && limited.Err() == nil {
			kind = st.Is
			m.warn("", "Waiting: %s", strings.TrimLeft(strings.TrimPrefix(why, "waiting"), ": "))
		}
		if wait.Sleep(limited, healthPause) != nil {
			return st, cmp.Or(context.Cause(ctx), Refuse(ErrNoAnswer, "", "after %v: %s", time.Duration(r.Seconds)*time.Second, why))
		}
	}
}

// lackOfHealth says what the cluster lacks; "": nothing.
func (m *Manager) lackOfHealth(ctx context.Context, available bool) (st Status, lack string, err error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	// The nodes come first: a status from before a node's restart would still show it in sync.
	nodes, err := m.Reports.Nodes(ctx)
	if err == nil {
		st, err = m.Reports.Status(ctx)
	}
	switch {
	case err != nil:
		return st, "", err
	case available && (st.State == "running" || st.State == "degraded" && !olderWaits(&st)):
		return st, "", nil
	case st.State != "running":
		return st, st.Text, nil
	case st.Shards != nil && st.Shards.Pending > 0:
		return st, "the shards of some groups have not been listed yet", nil
	case len(st.Maintenance) > 0:
		return st, "in maintenance: " + st.Maintenance[0].Text(), nil
	}
	for _, n := range nodes {
		if n.State != "out" && (n.Self == nil || !n.Self.Lease) && (n.State != "draining" || n.Target > 0) {
			return st, fmt.Sprintf("%s is not in service", n.Title()), nil
		}
	}
	return st, "", nil
}

// olderWaits reports whether requests wait, for a node whose release has no findings.
func olderWaits(st *Status) bool {
	return st.Findings == nil && st.Health.Stalled+st.Health.Waiting+st.Health.Lost+st.Health.Undecodable > 0
}

package manage

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Levels says what the cluster's programs may say to each other, and what they could.
type Levels struct {
	Now    int      `json:"now"`              // the cluster's level
	Can    int      `json:"can"`              // the highest that all nodes and clients can do
	Newest int      `json:"newest"`           // the highest that the node asked can do
	Behind []Behind `json:"behind,omitempty"` // who cannot do Newest
}

// Upgrade raises the cluster's level to the newest that all its nodes and clients support. A
// cluster below state.OldestLevel needs only a quorum, and a confirmation if nodes are absent.
func (c *Client) Upgrade(ctx context.Context) (Levels, error) {
	post := func(path string) (Levels, error) {
		ctx, cancel := context.WithTimeoutCause(ctx, proposeTimeout, &ConnError{c.addr, os.ErrDeadlineExceeded})
		defer cancel()
		return fetch[Levels](ctx, c, http.MethodPost, path, struct{}{})
	}
	l, err := post("/v1/upgrade")
	if errors.Is(err, ErrUnconfirmed) {
		if err := c.confirm("", "%v", err); err != nil {
			return l, err
		}
		l, err = post("/v1/upgrade?force=1")
	}
	if err == nil && l.Now < state.OldestLevel { // an older node has answered
		return l, Refuse(state.ErrWrong, "", "the cluster is at level %d, which is too old for this release: "+
			"install it on all nodes, restart them, and repeat this", l.Now)
	}
	return l, err
}

// Behind is a program that keeps the cluster from a higher level.
type Behind struct {
	Node    *state.NodeID `json:"node,omitempty"` // absent: a client
	Addr    string        `json:"addr"`           // host:port
	Program string        `json:"program"`
	Level   int           `json:"level"` // that it can do; 0: nobody knows
}

func (b Behind) String() string {
	if b.Node == nil {
		return fmt.Sprintf("client %s (%s)", b.Addr, b.Program)
	}
	return fmt.Sprintf("node %s (%s)", b.Addr, b.Program)
}

// Words is the line that `cluster info` has for it; "" when there is nothing to say.
func (l *Levels) Words() string {
	switch {
	case l.Now < state.OldestLevel && l.Newest < state.OldestLevel: // an older node has answered
		return fmt.Sprintf("%d, which is too old for this release: install it on all nodes, restart them, and run `sheep cluster upgrade`", l.Now)
	case l.Can > l.Now && l.Can >= state.OldestLevel:
		return fmt.Sprintf("%d; all nodes and clients support level %d: `sheep cluster upgrade` raises it, after which older releases cannot be used", l.Now, l.Can)
	case l.Now < l.Newest:
		return fmt.Sprintf("%d; level %d waits for %s", l.Now, l.Newest, BehindNames(l.Behind))
	}
	return ""
}

// behindMost bounds how many programs one line names.
const behindMost = 8

// BehindNames lists programs in one line.
func BehindNames(list []Behind) string {
	var words []string
	for i, b := range list {
		if i == behindMost {
			words = append(words, fmt.Sprintf("%d more", len(list)-i))
			break
		}
		words = append(words, b.String())
	}
	return strings.Join(words, ", ")
}

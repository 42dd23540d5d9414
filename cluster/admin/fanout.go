package admin

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const fanOutWait = monitor.AskWait

// peer returns the client of another node, made once.
func (s *Server) peer(addr string) *manage.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.peers[addr]
	if c == nil {
		c = s.dial(addr)
		s.peers[addr] = c
	}
	return c
}

// allUsage sums what VDIs hold over all nodes that are primary of something. A node that does not
// answer makes it fail: a sum that lacks a part looks like a true one.
func (l local) allUsage(ctx context.Context) (manage.Usage, error) {
	nodes := monitor.NodesOf(l.s.node.Map())
	sum := manage.Usage{}
	var mu sync.Mutex
	var failed error
	monitor.Each(nodes, func(_ int, n *manage.Node) {
		if n.Primaries == 0 {
			return
		}
		u, err := l.usageOf(ctx, n)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failed = fmt.Errorf("get the usage of %s: %w", n.Addr(), err)
		}
		for vid, bytes := range u {
			sum[vid] += bytes
		}
	})
	return sum, failed
}

func (l local) usageOf(ctx context.Context, n *manage.Node) (manage.Usage, error) {
	if n.ID == l.s.node.ID() {
		return l.s.node.Usage(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, fanOutWait)
	defer cancel()
	return l.s.peer(n.Addr()).Usage(ctx, false)
}

// postCheck streams the check of this node's primaries, or of everybody's.
func (s *Server) postCheck(w http.ResponseWriter, r *http.Request) (any, error) {
	var req manage.CheckRequest
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, bodyBytesMax)).Decode(&req); err != nil && !errors.Is(err, io.EOF) {
		return nil, refuse(fs.ErrInvalid, "invalid request body: %v", err)
	}
	w.Header().Set("Content-Type", "application/jsonl")
	err := local{s}.CheckScope(r.Context(), r.URL.Query().Get("self") != "", &req, func(e manage.CheckEvent) {
		json.NewEncoder(w).Encode(e)
		http.NewResponseController(w).Flush()
	})
	return streamed{}, err
}

// CheckScope calls event for one event at a time.
func (l local) CheckScope(ctx context.Context, self bool, q *manage.CheckRequest, event func(manage.CheckEvent)) error {
	if !l.s.node.Map().Formatted() {
		return l.s.errNoMap()
	}
	var mu sync.Mutex
	serial := func(e manage.CheckEvent) {
		mu.Lock()
		defer mu.Unlock()
		event(e)
	}
	if self {
		l.checkSelf(ctx, q, serial)
	} else {
		l.checkAll(ctx, q.Root, serial)
	}
	return context.Cause(ctx)
}

// checkPasses is how often groups are looked for again that got another primary while it was their
// turn, or whose primary's answer broke off, and checkPause how long that may take each time.
const (
	checkPasses = 5
	checkPause  = time.Second
)

// checkAll has every node check its primaries. Groups that nobody checked are an error. A lost
// connection alone is none: a change of the network path ends it too.
func (l local) checkAll(ctx context.Context, root uint32, event func(manage.CheckEvent)) {
	self := l.s.node.ID()
	missing := l.s.node.Map().FamilyGroups(root) // none: all, in the first pass
	var failures []manage.CheckEvent             // of the last pass
	for range checkPasses {
		m := l.s.node.Map()
		failures = nil
		left := make(map[uint32]bool, len(m.Groups))
		for _, g := range m.Groups {
			left[uint32(g.ID)] = len(missing) == 0
		}
		for _, id := range missing {
			left[id] = m.Group(state.GroupID(id)) != nil
		}
		var mu sync.Mutex // guards left and failures
		counted := func(e manage.CheckEvent) {
			mu.Lock()
			for _, id := range e.Checked {
				left[id] = false
			}
			mu.Unlock()
			event(e)
		}
		monitor.Each(monitor.NodesOf(m), func(i int, n *manage.Node) {
			switch {
			case n.ID == self:
				l.checkSelf(ctx, &manage.CheckRequest{Groups: missing, Root: root}, counted)
			case n.Primaries == 0:
			default:
				if err := l.s.peer(n.Addr()).CheckScope(ctx, true, &manage.CheckRequest{Groups: missing, Root: root}, counted); err != nil {
					event(manage.CheckEvent{Node: n.ID, End: true})
					mu.Lock()
					defer mu.Unlock()
					failures = append(failures, manage.CheckEvent{Node: n.ID, Error: fmt.Sprintf("check the groups of %s: %v", n.Addr(), err)})
				}
			}
		})
		missing = missing[:0]
		for id, yes := range left {
			if yes {
				missing = append(missing, id)
			}
		}
		if len(missing) == 0 {
			return
		}
		if wait.Sleep(ctx, checkPause) != nil {
			return
		}
	}
	for _, e := range failures {
		event(e)
	}
	event(manage.CheckEvent{Node: self, Error: fmt.Sprintf("%d groups were not checked: they have no primary now", len(missing)), End: true})
}

func (l local) checkSelf(ctx context.Context, r *manage.CheckRequest, event func(manage.CheckEvent)) {
	id := l.s.node.ID()
	mine := func(e manage.CheckEvent) { e.Node = id; event(e) }
	var err error
	if l.s.can.CheckFamily != nil && r.Root != 0 {
		err = l.s.can.CheckFamily(ctx, r.Root, r.Groups, mine)
	} else {
		err = l.s.node.Check(ctx, r.Groups, mine)
	}
	if err != nil {
		event(manage.CheckEvent{Node: id, Error: err.Error(), End: true})
		return
	}
	event(manage.CheckEvent{Node: id, End: true})
}

// postShutdown tells every node to stop, this one last, so that it can still say how it went.
func (s *Server) postShutdown(_ http.ResponseWriter, r *http.Request) (any, error) {
	if !s.node.Map().Formatted() {
		return nil, s.errNoMap()
	}
	ctx, cancel := context.WithTimeout(r.Context(), proposeWait)
	defer cancel()
	cmd := &state.Command{ID: rand.Text(), Time: time.Now(), Shutdown: &state.Shutdown{Down: true}}
	if _, err := s.node.Propose(ctx, cmd); err != nil {
		return nil, fmt.Errorf("commit the shutdown: %w", err)
	}
	nodes := monitor.NodesOf(s.node.Map())
	faults := make([]error, len(nodes))
	self := s.node.ID()
	monitor.Each(nodes, func(i int, n *manage.Node) {
		if n.ID == self {
			return
		}
		if n.State == "down" {
			s.stopStarting(ctx, n)
			return
		}
		ctx, cancel := context.WithTimeout(ctx, fanOutWait)
		defer cancel()
		if err := s.peer(n.Addr()).Stop(ctx); err != nil {
			faults[i] = fmt.Errorf("stop %s: %w", n.Addr(), err)
		}
	})
	s.node.Stop()
	return manage.Done{OK: true}, errors.Join(faults...)
}

// startingWait bounds how long a node that is down, by the map, is waited for.
const startingWait = time.Second

// stopStarting stops a node that the map calls down and that is just starting: it would wait for
// the others for ever. If another cluster's node has its address by now, that one is left alone.
func (s *Server) stopStarting(ctx context.Context, n *manage.Node) {
	ctx, cancel := context.WithTimeout(ctx, startingWait)
	defer cancel()
	if answer, err := s.peer(n.Addr()).Node(ctx); err == nil && answer.UUID == n.UUID {
		s.peer(n.Addr()).Stop(ctx)
	}
}

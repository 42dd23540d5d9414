package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// requestTimeout bounds a request that needs no snapshot.
	requestTimeout = 20 * time.Second
	// learnedTries is how many nodes that the site itself has named are tried for one request.
	learnedTries = 2
)

// Site sends requests to any node of a cluster that responds. It is safe for concurrent use.
type Site struct {
	given   []string
	connect func(addr string) (*manage.Client, error)

	mu      sync.Mutex
	current string   // the node that responded last
	learned []string // the site's other nodes; they may be unreachable from here
	turn    int      // in learned
	clients map[string]*manage.Client
	cluster string // the identity of the first node that responded
}

// NewSite returns the site of the nodes at addrs, which must not be empty. connect is called again
// for a node that has failed, so that it can read its credentials again.
func NewSite(addrs []string, connect func(addr string) (*manage.Client, error)) *Site {
	return &Site{given: addrs, connect: connect, current: addrs[0], clients: map[string]*manage.Client{}}
}

// Close closes idle connections.
func (s *Site) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.clients {
		c.Close()
	}
}

func (s *Site) learn(addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.learned = slices.DeleteFunc(slices.Clone(addrs), func(a string) bool { return slices.Contains(s.given, a) })
}

// candidates lists the nodes to try for a request, in order.
func (s *Site) candidates() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := []string{s.current}
	add := func(addr string) {
		if !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	for _, addr := range s.given {
		add(addr)
	}
	for i := range min(learnedTries, len(s.learned)) {
		add(s.learned[(s.turn+i)%len(s.learned)])
	}
	return list
}

func (s *Site) client(addr string) (c *manage.Client, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c = s.clients[addr]; c == nil {
		if c, err = s.connect(addr); err == nil {
			s.clients[addr] = c
		}
	}
	return c, err
}

// drop forgets the connections to a node that has failed.
func (s *Site) drop(c *manage.Client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients[c.Addr()] == c {
		delete(s.clients, c.Addr())
	}
	s.turn++
	c.Close()
}

// errOtherCluster is a node that does not belong to the site. Two sites may use the same private
// addresses.
var errOtherCluster = errors.New("belongs to another cluster")

// errOldSite is a site that is served by older programs.
var errOldSite = errors.New("its level is too old for this release: " +
	"install release 0.11 or later on all its nodes, and run `sheep cluster upgrade` there")

// nodeFailed reports whether another node may do better.
func nodeFailed(err error) bool {
	_, unreachable := errors.AsType[*manage.ConnError](err)
	return unreachable || errors.Is(err, manage.ErrStarting) || errors.Is(err, manage.ErrNoAnswer) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errOtherCluster)
}

// try calls f with one node after the other, until one responds.
func (s *Site) try(ctx context.Context, f func(*manage.Client) error) (first error) {
	for _, addr := range s.candidates() {
		c, err := s.client(addr)
		if err != nil {
			return err
		}
		if err = f(c); err == nil {
			s.mu.Lock()
			s.current = addr
			s.mu.Unlock()
			return nil
		}
		if ctx.Err() != nil {
			return err
		}
		if nodeFailed(err) || errors.Is(err, fs.ErrPermission) {
			s.drop(c)
		}
		// A learned address may lead to a stranger, whose refusal says nothing about the site.
		if !nodeFailed(err) && (first == nil || slices.Contains(s.given, addr)) {
			return err
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// call is try with a time limit for each node.
func (s *Site) call(ctx context.Context, limit time.Duration, f func(context.Context, *manage.Client) error) error {
	return s.try(ctx, func(c *manage.Client) error {
		ctx, cancel := context.WithTimeoutCause(ctx, limit, manage.ErrNoAnswer)
		defer cancel()
		return f(ctx, c)
	})
}

// mirrors returns the site's clock and its sets.
func (s *Site) mirrors(ctx context.Context) (list manage.Mirrors, err error) {
	err = s.call(ctx, requestTimeout, func(ctx context.Context, c *manage.Client) (err error) {
		if list, err = c.Mirrors(ctx); errors.Is(err, state.ErrOutdated) {
			return errOldSite
		} else if err != nil {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.cluster == "" || slices.Contains(s.given, c.Addr()) { // the site may have been built again
			s.cluster = list.Cluster
		}
		if list.Cluster != s.cluster {
			return fmt.Errorf("%s %w", c.Addr(), errOtherCluster)
		}
		return nil
	})
	return list, err
}

func (s *Site) confirm(ctx context.Context, r manage.ConfirmRequest) error {
	return s.call(ctx, requestTimeout, func(ctx context.Context, c *manage.Client) error { return c.PullConfirm(ctx, r) })
}

// report tells the site how a round went. A lost report only makes the lag look longer.
func (s *Site) report(ctx context.Context, r manage.MirrorReport) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s.try(ctx, func(c *manage.Client) error { return c.ReportMirror(ctx, r) })
}

// find returns a set of the list, or nil.
func find(list manage.Mirrors, name string) *state.MirrorSet {
	for _, s := range list.Sets {
		if s.Name == name {
			return &s.MirrorSet
		}
	}
	return nil
}

// emptied reports whether a site is the primary one of a set that all VDIs have left.
func emptied(list manage.Mirrors, name string) bool {
	return slices.ContainsFunc(list.Sets, func(st manage.MirrorStatus) bool {
		return st.Name == name && st.Role == state.MirrorPrimary && st.Emptied
	})
}

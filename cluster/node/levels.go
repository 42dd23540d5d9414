package node

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// levels is what this node knows of the levels that other programs can do.
type levels struct {
	stale atomic.Bool // gossip has news
	tried time.Time   // when noteLevel last tried

	mu      sync.Mutex // guards what follows
	clients map[*wire.Conn]Client
	nodes   map[string]gossip.Meta // by uuid, those that left too
}

// Client is a program that follows the map by way of this node and is no node: sheep-nbd, for one.
type Client struct {
	Addr  string // host:port that it comes from
	Level int    // highest that it can do
	ID    string // as in its sessions; "": it follows the whole map, and has not said
}

// watching notes a client until the function that it returns is called. scope may be nil.
func (l *levels) watching(c *wire.Conn, level int, scope *state.Scope) (ended func()) {
	client := Client{Addr: c.RemoteAddr(), Level: level}
	if scope != nil {
		client.ID = scope.Client
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.clients == nil {
		l.clients = map[*wire.Conn]Client{}
	}
	l.clients[c] = client
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.clients, c)
	}
}

// note keeps what nodes said of themselves, for when they are gone.
func (l *levels) note(met []gossip.Meta) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.nodes == nil {
		l.nodes = map[string]gossip.Meta{}
	}
	for _, m := range met {
		l.nodes[m.UUID] = m
	}
}

// watchers are the clients that watching notes.
func (l *levels) watchers() []Client {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := []Client{}
	for _, c := range l.clients {
		list = append(list, c)
	}
	slices.SortFunc(list, func(a, b Client) int { return cmp.Compare(a.Addr, b.Addr) })
	return list
}

// LastLevel is the level that a node's program supported when gossip last listed it; 0: unknown.
func (n *Node) LastLevel(uuid string) int {
	n.levels.mu.Lock()
	defer n.levels.mu.Unlock()
	if m, ok := n.levels.nodes[uuid]; ok {
		return max(m.Level, 1)
	}
	return 0
}

// of is what an incarnation of a node said of its level; 0: it was never met.
func (l *levels) of(uuid string, inc uint64) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m, ok := l.nodes[uuid]; ok && m.Inc == inc {
		return max(m.Level, 1)
	}
	return 0
}

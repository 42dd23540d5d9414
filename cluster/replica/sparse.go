package replica

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// logger is where an engine logs what happens, also to thousands of groups at once.
type logger struct {
	*slog.Logger
	first sparse
	sums  summed
}

// sparsely warns of what happens to a group because of a node. Of more of the same it says only how
// many there were.
func (l *logger) sparsely(what string, node state.NodeID, group state.GroupID, err error) {
	l.first.say(l.Logger, what, node, group, err)
}

// summed logs how many groups something has happened to.
func (l *logger) summed(level slog.Level, what string) { l.sums.say(l.Logger, level, what) }

// sparse logs what happens to many groups at once: a line for each kind and node, with how many
// more there were since the last.
type sparse struct {
	mu   sync.Mutex
	last map[sparseKey]*sparseCount
}

type sparseKey struct {
	what string
	node state.NodeID
}

type sparseCount struct {
	at   time.Time
	more int
}

// sparseInterval is how often one kind is said of one node.
const sparseInterval = 5 * time.Second

func (s *sparse) say(log *slog.Logger, what string, node state.NodeID, group state.GroupID, err error) {
	s.mu.Lock()
	k := sparseKey{what, node}
	if s.last == nil {
		s.last = map[sparseKey]*sparseCount{}
	}
	c := s.last[k]
	if c == nil {
		c = &sparseCount{}
		s.last[k] = c
	}
	if time.Since(c.at) < sparseInterval {
		c.more++
		s.mu.Unlock()
		return
	}
	more := c.more
	c.at, c.more = time.Now(), 0
	s.mu.Unlock()
	var where, repeats slog.Attr // handlers leave out an empty one
	if group != health.NoGroup {
		where = slog.Any("group", group)
	}
	if more > 0 {
		repeats = slog.Int("repeats", more)
	}
	log.Warn(what, "node", node, where, repeats, "error", err, "next", "if this repeats, see `sheep status`")
}

// summed logs one line for each kind of what happens to many groups at once, with their number.
type summed struct {
	mu     sync.Mutex
	groups map[string]int // since the kind's last line
}

// sumFor is how long more of the same is waited for.
const sumFor = time.Second

func (s *summed) say(log *slog.Logger, level slog.Level, what string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.groups == nil {
		s.groups = map[string]int{}
	}
	if s.groups[what]++; s.groups[what] > 1 {
		return
	}
	time.AfterFunc(sumFor, func() {
		s.mu.Lock()
		n := s.groups[what]
		delete(s.groups, what)
		s.mu.Unlock()
		if level >= slog.LevelWarn {
			log = log.With("next", "see `sheep status`")
		}
		log.Log(context.Background(), level, what, "groups", n)
	})
}

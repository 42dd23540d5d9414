package world

import (
	"slices"
	"strings"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/node"
)

// hub is gossip that always works: it decides nothing.
type hub struct {
	mu      sync.Mutex
	level   int // that all nodes claim (World.ClaimLevel); 0: their own
	met     map[string]gossip.Meta
	changed map[string]func() // tells a node that somebody else is another
}

func (h *hub) join(self gossip.Meta, changed func()) (node.Finder, error) {
	f := finder{h, self.UUID}
	f.Update(self)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changed[self.UUID] = changed
	return f, nil
}

func (h *hub) forget(addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for k, m := range h.met {
		if m.Addr == addr {
			delete(h.met, k)
		}
	}
}

// finder is one node's view of it.
type finder struct {
	h    *hub
	uuid string
}

func (f finder) Met() (list []gossip.Meta) {
	f.h.mu.Lock()
	defer f.h.mu.Unlock()
	for _, m := range f.h.met {
		if f.h.level != 0 {
			m.Level = f.h.level
		}
		m.Gone = f.h.changed[m.UUID] == nil
		// A founder that is alone has to meet its own claim.
		if m.UUID != f.uuid || f.h.level != 0 && len(f.h.met) == 1 {
			list = append(list, m)
		}
	}
	slices.SortFunc(list, func(a, b gossip.Meta) int { return strings.Compare(a.Addr, b.Addr) })
	return list
}

func (f finder) Addr(uuid string) string {
	f.h.mu.Lock()
	defer f.h.mu.Unlock()
	return f.h.met[uuid].Addr
}

func (f finder) Update(m gossip.Meta) {
	f.h.mu.Lock()
	defer f.h.mu.Unlock()
	f.h.met[m.UUID] = m
	for uuid, changed := range f.h.changed {
		if uuid != f.uuid {
			changed()
		}
	}
}

func (finder) UseKey([]byte, []string) error { return nil }
func (finder) Clones() []string              { return nil }
func (finder) Targets() []gossip.Target      { return nil }

func (f finder) Close() {
	f.h.mu.Lock()
	defer f.h.mu.Unlock()
	delete(f.h.changed, f.uuid)
}

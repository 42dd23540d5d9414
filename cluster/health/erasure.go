package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// findCodes makes the findings about erasure codes that have too few nodes, or little to spare.
func (v *View) findCodes() {
	texts := map[Code][]string{}
	find := func(c Code, format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(texts[c], text) {
			texts[c] = append(texts[c], text)
		}
	}
	for _, p := range v.Map.LivePools() {
		code := p.Code.Erasure()
		if code == "" {
			continue
		}
		nodes, serving := 0, 0
		for _, n := range v.Map.Weights(p.Class) { // includes nodes that are down, until they are out
			if nodes++; v.Map.InService(v.Map.Current(n.ID)) {
				serving++
			}
		}
		switch {
		case serving < p.Code.Shards():
			find(CodeLacksNodes, "code %s needs %d nodes%s and has %d in service, so new data stays as %s",
				code, p.Code.Shards(), withClass(p.Class), serving, units.Count(p.Copies, "copy", "copies"))
		case nodes == p.Code.Shards():
			find(CodeNoSpare, "code %s uses all %d nodes%s: after the loss of one, its shards cannot be rebuilt and nothing is encoded",
				code, nodes, withClass(p.Class))
		}
		if p.Code.Data > 1 && p.Code.Parity == 1 {
			find(CodeOneParity, "code %s loses data if a second drive fails during a rebuild", code)
		}
	}
	for c, list := range texts {
		v.add(Key{Code: c}, strings.Join(list, "; "))
	}
}

const changeCode = "with `sheep cluster alter-copy` and `sheep vdi alter-copy`"

// widenCode offers the nodes that a code lacks. A smaller code is never tried: it needs space.
func (p *planner) widenCode() {
	if p.key.Code == CodeNoSpare {
		var added []Op
		for _, pool := range p.Map.LivePools() {
			op := Op{Kind: AddNode, Arg: pool.Class}
			if pool.Code.Erasure() != "" && len(p.Map.Weights(pool.Class)) == pool.Code.Shards() && !slices.Contains(added, op) {
				added = append(added, op)
			}
		}
		p.offer(nil, added...)
	} else if start := p.bringBack(p.down(func(n *state.Node) bool { return storesData(n) && !n.Draining })); !p.offer(nil, start...) {
		p.offerWithNodes(nil, start...)
	}
	// No code is smaller than 2:1.
	if slices.ContainsFunc(p.Map.LivePools(), func(pool *state.Pool) bool { return pool.Code.Erasure() != "" && pool.Code.Shards() <= 3 }) {
		p.manual("keep full copies instead, such as `-c 2`, " + changeCode)
	} else {
		p.manual("choose a smaller code " + changeCode)
	}
}

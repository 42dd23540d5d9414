package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// DeadPath is a network path that fails while another one between the same nodes works.
type DeadPath struct {
	Ends [2]Endpoint // the node that reports it, and the other one
	Why  string
}

// Endpoint is a node's address on one network.
type Endpoint struct {
	Node state.NodeID
	Host string
}

// MissingAddr is an entry of a node's --peer-listen on which it does not listen.
type MissingAddr struct {
	Node       state.NodeID
	Given, Why string
}

// endsListed is how many other ends the finding of a node names.
const endsListed = 4

// pathFindings are about the networks of nodes in service. One broken cable ends the paths from its
// node to all others, so the endpoint that most dead paths share gets one finding for all of them.
func (f *Facts) pathFindings() (list []Finding) {
	var dead []DeadPath
	var missing []MissingAddr
	m := f.Map
	for _, p := range f.Peers {
		if n := m.Node(p.ID); n != nil && n.Up && p.Report != nil {
			dead, missing = append(dead, p.Report.DeadPaths...), append(missing, p.Report.MissingAddrs...)
		}
	}
	texts, steps := map[state.NodeID][]string{}, map[state.NodeID][]string{}
	for _, a := range missing {
		texts[a.Node] = append(texts[a.Node], fmt.Sprintf("cannot listen on %s (%s)", a.Given, a.Why))
		steps[a.Node] = append(steps[a.Node], "bring up its interface for "+a.Given+", or correct its --peer-listen")
	}
	for len(dead) > 0 {
		end, why := mostShared(dead), ""
		var others []string
		dead = slices.DeleteFunc(dead, func(p DeadPath) bool {
			i := slices.Index(p.Ends[:], end)
			if i >= 0 {
				others, why = append(others, p.Ends[1-i].Host), cmp.Or(why, p.Why)
			}
			return i >= 0
		})
		slices.Sort(others)
		if others = slices.Compact(others); len(others) > endsListed {
			others = append(others[:endsListed], fmt.Sprintf("%d more", len(others)-endsListed))
		}
		texts[end.Node] = append(texts[end.Node], fmt.Sprintf("has no working path between %s and %s (%s)", end.Host, strings.Join(others, ", "), why))
		steps[end.Node] = append(steps[end.Node], "check the interface with "+end.Host+", its cable, the switch, firewalls and the MTU")
	}
	for _, id := range slices.Sorted(maps.Keys(texts)) {
		list = append(list, Finding{Key: Key{PathDown, OfNode(id)}, Remedies: Advice(strings.Join(steps[id], "; ")),
			Text: m.Node(id).Addr + " " + strings.Join(texts[id], ", and ") + "; the nodes use another network"})
	}
	return list
}

// mostShared returns the endpoint that is part of the most paths.
func mostShared(paths []DeadPath) Endpoint {
	count := map[Endpoint]int{}
	for _, p := range paths {
		count[p.Ends[0]]++
		count[p.Ends[1]]++
	}
	return slices.MinFunc(slices.Collect(maps.Keys(count)), func(a, b Endpoint) int {
		return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Host, b.Host))
	})
}

package monitor

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// LevelsOf finds out what all programs can do. nodes are the answers of all nodes of m, each with
// the clients that follow the map by way of it.
func LevelsOf(m *state.Map, nodes []manage.Node) manage.Levels {
	l := manage.Levels{Now: m.Level(), Can: state.NewestLevel, Newest: state.NewestLevel}
	count := func(b manage.Behind) {
		l.Can = min(l.Can, max(b.Level, 1))
		if b.Level < l.Newest {
			l.Behind = append(l.Behind, b)
		}
	}
	heard := map[state.Member]int{}
	for _, n := range nodes {
		if n.Self != nil {
			for _, h := range n.Self.Heard {
				b := state.Member{Node: h.Node, Inc: h.Incarnation}
				heard[b] = max(heard[b], h.Level)
			}
		}
	}
	for _, n := range nodes {
		b := manage.Behind{Node: &n.ID, Addr: n.Addr()}
		if n.Self == nil && m.Outdated() { // no node serves until the raise, so it does not wait for this one
			continue
		}
		if n.Self == nil {
			b.Level, b.Program = heard[state.Member{Node: n.ID, Inc: n.Incarnation}], "it does not respond: start it; if it is permanently lost, remove it, which gives up its copies"
			count(b)
			continue
		}
		b.Level, b.Program = max(n.Self.Level, 1), "sheep "+n.Self.Version
		count(b)
		for _, c := range n.Self.Clients {
			count(manage.Behind{Addr: c.Addr, Program: cmp.Or(describeByLocks(m, c.ID), describeClient(m, nodes, c.Addr)), Level: c.Level})
		}
	}
	return l
}

// describeByLocks names a client as the list of locks does; "": it has nothing open. The node opens
// the VDI of `sheep-nbd --direct` as CLIENT+NUMBER.
func describeByLocks(m *state.Map, id string) string {
	for _, s := range m.Sessions {
		own := s.Client == id || strings.HasPrefix(s.Client, id+"+")
		if v := m.VDI(s.Vid); own && id != "" && v != nil {
			return s.Owner + " for " + v.Address()
		}
	}
	return ""
}

// describeClient helps an operator to find the program at the far end of a connection. Older
// programs do not name themselves there. But the map says which programs of a node's machine have
// VDIs open, and that machine's kernel knows who has the port.
func describeClient(m *state.Map, nodes []manage.Node, addr string) string {
	ip, port, _ := net.SplitHostPort(addr)
	host, programs := ip, []string{}
	if i := slices.IndexFunc(nodes, func(n manage.Node) bool { return n.Host == ip && n.Self != nil && n.Self.Hostname != "" }); i >= 0 {
		host = nodes[i].Self.Hostname
	}
	for _, s := range m.Sessions {
		program, there := strings.CutSuffix(s.Owner, " on "+host)
		if v := m.VDI(s.Vid); there && v != nil && s.Holder.Node == state.NoNode {
			if text := program + " for " + v.Address(); !slices.Contains(programs, text) {
				programs = append(programs, text)
			}
			if len(programs) > programsMax {
				programs = nil
				break
			}
		}
	}
	text := "sheep-nbd or another program on " + host
	if len(programs) > 0 {
		text += ", perhaps " + strings.Join(programs, " or ")
	}
	return fmt.Sprintf("%s; `ss -tp sport = :%s` there shows its process", text, port)
}

// programsMax is how many candidates are worth naming.
const programsMax = 3

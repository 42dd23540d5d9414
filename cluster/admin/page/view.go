package page

import (
	"cmp"
	"net"
	"slices"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// eventsShown is how many events the page lists before it folds the rest away.
const eventsShown = 6

// view is what page.html shows.
type view struct {
	*admin.Overview
	Verdict      finding
	Also         []finding
	Here         string // this node's address
	Cards        []card
	Answering    int    // nodes
	Size, Free   uint64 // of their disks
	Copies       copies
	Load         traffic.Load
	Family       family
	Recent, Past []admin.Event
}

// card is a node.
type card struct {
	admin.Node
	Addr   string
	Word   string // its state
	Tone   tone
	Resync admin.Progress
	Needed string
	Open   int // VDIs that its own clients use
}

func newView(o *admin.Overview, query string) *view {
	all, shown := findings(o), min(len(o.Events), eventsShown)
	v := &view{Overview: o, Verdict: all[0], Also: all[1:], Copies: countCopies(o.Map),
		Family: newFamily(admin.VDIsOf(o.Map, o.Usage), o.Traffic, query), Recent: o.Events[:shown], Past: o.Events[shown:]}
	for _, n := range o.Nodes {
		v.Cards = append(v.Cards, newCard(o, n))
		if n.UUID == o.Self {
			v.Here = address(&n)
		}
		if n.Self != nil {
			size, _, free := n.Self.Space()
			v.Answering, v.Size, v.Free = v.Answering+1, v.Size+size, v.Free+free
		}
	}
	// Shorter addresses first: 10.0.0.9 stands before 10.0.0.10.
	slices.SortStableFunc(v.Cards, func(a, b card) int { return cmp.Or(len(a.Addr)-len(b.Addr), cmp.Compare(a.Addr, b.Addr)) })
	for _, load := range o.Traffic {
		v.Load = v.Load.Plus(load)
	}
	return v
}

// Current says that this node is in touch with the cluster, so that its map tells the truth.
func (v *view) Current() bool {
	for _, n := range v.Nodes {
		if n.UUID == v.Self && n.Self != nil {
			return n.Self.Lease
		}
	}
	return false
}

func newCard(o *admin.Overview, n admin.Node) card {
	c := card{Node: n, Addr: address(&n), Word: n.State, Tone: busy, Resync: o.Resync[n.ID], Needed: o.Needed[n.ID]}
	for _, s := range o.Map.Sessions {
		if s.Holder.Node == n.ID {
			c.Open++
		}
	}
	switch {
	case n.Self == nil:
		c.Word, c.Tone = "down", bad
	case n.State == "unformatted", n.State == "draining":
	case n.State == "out":
		c.Tone = warn
	case !n.Self.Lease || n.State == "down":
		c.Word, c.Tone = "waiting", warn
	case c.Resync.Left > 0:
		c.Word = "resyncing"
	default:
		c.Tone = good
	}
	return c
}

func address(n *admin.Node) string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Port)) }

func diskTone(d admin.Disk) tone {
	switch {
	case d.Full || d.Fault != "":
		return bad
	case d.Near:
		return warn
	}
	return busy
}

// copies says how redundant the data is.
type copies struct {
	Fewest, Wanted int // of the groups that lack the most
	Groups         int // that have Fewest of Wanted
	InSync, Total  int // of all groups together
}

func countCopies(m *state.Map) (c copies) {
	for _, p := range m.Pools {
		for _, g := range m.PoolGroups(p.ID) {
			have := 0
			for _, b := range g.InSync {
				if m.InService(b) && !g.Lost() && have < p.Copies {
					have++
				}
			}
			c.InSync, c.Total = c.InSync+have, c.Total+p.Copies
			switch {
			case c.Groups == 0 || have*c.Wanted < c.Fewest*p.Copies:
				c.Fewest, c.Wanted, c.Groups = have, p.Copies, 1
			case have == c.Fewest && p.Copies == c.Wanted:
				c.Groups++
			}
		}
	}
	return c
}

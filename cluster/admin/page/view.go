package page

import (
	"cmp"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// eventsShown is how many events the page lists before it folds the rest away.
const eventsShown = 6

// cardsShown is how many nodes a cluster may have before only those in trouble are shown unfolded.
const cardsShown = 9

// view is what page.html shows.
type view struct {
	*admin.Overview // nil for a stranger
	Viewer          admin.Viewer
	Forms           *forms            // nil: the viewer cannot change VDIs and nodes
	Pool            *manage.PoolSpace // the default pool; nil: its space is unknown
	Trash           trash
	Exports         exports
	Tenants         []tenant
	Verdict         statement
	Also            []statement
	Here            string // this node
	Cards, Folded   []card
	Answering       int    // nodes
	Size, Free      uint64 // of their disks
	Load            traffic.Load
	Family          family
	Recent, Past    []events.Entry
}

// card is a node.
type card struct {
	*manage.Node
	Addr      string
	Drives    []drive
	Acts      bool   // the viewer may drain it
	Advises   bool   // the map is current, so the advice that follows from it holds
	Word      string // its state
	Tone      tone
	Resync    manage.Progress
	Needed    string
	Drain     string // how far it is, and what its removal costs
	DrainTone tone
	Open      int // VDIs that its own clients use
}

// drive is a drive of a card.
type drive struct {
	manage.Disk
	Slow bool
}

func newView(o *admin.Overview, wanted listing, viewer admin.Viewer) *view {
	var ranks map[string]rank
	if wanted.Order != "" {
		ranks = orders[wanted.Order](o)
	}
	log := o.Log
	if !viewer.Operates && viewer.User != "" {
		log = events.Public(log)
	}
	all, shown := statements(o.Status.Findings, o.Status.State == "running"), min(len(log), eventsShown)
	v := &view{Overview: o, Verdict: all[0], Also: all[1:],
		Family: newFamily(o.VDIs(), o.Traffic, ranks, wanted, viewer), Recent: log[:shown], Past: log[shown:],
		Viewer: viewer, Trash: newTrash(o.Map, wanted.Query), Exports: newExports(o.Map, wanted.Query), Tenants: newTenants(o.Map)}
	addLocks(v.Family.Roots, locksOf(o.Map, o.Status.Names))
	if viewer.Operates && o.Map.Formatted() {
		v.Forms = newForms(o.Map)
		for _, s := range all {
			for i := range s.Findings {
				s.Findings[i].Acts = o.Status.Survives != nil && s.Tone != busy
			}
		}
	}
	if space := o.Status.Space; space != nil {
		if pool, ok := space.For(0, ""); ok {
			v.Pool = &pool
		}
	}
	for _, n := range o.Nodes {
		c := newCard(o, n)
		c.Acts, c.Advises = v.Forms != nil, v.Current()
		v.Cards = append(v.Cards, c)
		if n.UUID == o.Self {
			v.Here = n.Title()
		}
		if n.Self != nil {
			v.Answering++
		}
	}
	v.Size, v.Free = rawSpace(o.Nodes)
	slices.SortStableFunc(v.Cards, func(a, b card) int { return compareNames(a.Title(), b.Title()) })
	v.Cards, v.Folded = fold(v.Cards)
	for _, load := range o.Traffic {
		v.Load = v.Load.Plus(load)
	}
	return v
}

// rawSpace counts a file system once, however many drives and nodes are on it.
func rawSpace(nodes []manage.Node) (size, free uint64) {
	seen := map[string]bool{}
	for _, n := range nodes {
		if n.Self == nil {
			continue
		}
		for _, d := range n.Self.Disks {
			if !seen[d.FileSystem] {
				seen[d.FileSystem], size, free = d.FileSystem != "", size+d.Size, free+d.Avail
			}
		}
	}
	return size, free
}

// fold divides the cards of a large cluster: the worst of the nodes in trouble, and the rest.
func fold(cards []card) (shown, folded []card) {
	if len(cards) <= cardsShown {
		return cards, nil
	}
	slices.SortStableFunc(cards, func(a, b card) int { return cmp.Compare(b.trouble(), a.trouble()) })
	n := 0
	for n < cardsShown && cards[n].trouble() != good {
		n++
	}
	return cards[:n], cards[n:]
}

// trouble is the most urgent tone of a node and its drives.
func (c card) trouble() tone {
	worst := c.Tone
	for _, d := range c.Drives {
		if d.Tone() >= warn {
			worst = max(worst, d.Tone())
		}
	}
	return worst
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

func newCard(o *admin.Overview, n manage.Node) card {
	c := card{Node: &n, Addr: n.Addr(), Word: n.State, Tone: busy, Resync: o.Resync[n.ID], Needed: o.Needed[n.ID]}
	if n.Removal != nil {
		c.Drain, c.DrainTone = drainOf(o.Map, n)
	}
	if n.Self != nil {
		for _, d := range n.Self.Disks {
			c.Drives = append(c.Drives, drive{d, slices.ContainsFunc(n.Self.SlowDrives, func(s manage.SlowDrive) bool { return s.Path == d.Path })})
		}
	}
	for _, s := range o.Map.Sessions {
		if s.Holder.Node == n.ID {
			c.Open++
		}
	}
	switch {
	case n.Cause != nil:
		c.Word, c.Tone = "unusable", bad
	case n.Self == nil && n.Maintenance != nil:
		c.Word = "down"
	case n.Self == nil:
		c.Word, c.Tone = "down", bad
	case n.State == "unformatted", n.State == "draining":
	case n.State == "out":
		c.Tone = warn
	case !n.Self.Lease || n.State == "down":
		c.Word, c.Tone = "waiting", warn
	case c.Resync.Left > 0:
		c.Word = "resyncing"
	case n.Maintenance != nil:
		c.Word = "maintenance"
	default:
		c.Tone = good
	}
	return c
}

// drainOf says what `sheep node list` and `sheep node drain` say of a node that is being drained.
func drainOf(m *state.Map, n manage.Node) (string, tone) {
	d := manage.Drain{Removal: *n.Removal, Blocked: n.Blocked}
	outlook := strings.TrimSuffix(d.Outlook(m.NodeName), ": "+d.Cost()) // the note has the cost
	text := "Draining: " + cmp.Or(outlook, "empty, can be removed") + "." + d.CostNote()
	if d.Cost() != "" || d.Blocked != "" {
		return text, warn
	}
	return text, busy
}

// StopCheck is the command that tells whether the node can stop. Unlike the page, it tests drives.
func (c card) StopCheck() string { return "sheep node ok-to-stop " + state.Quote(c.Ref()) }

// Tone is how urgent the drive's state is.
func (d drive) Tone() tone {
	switch {
	case d.Full || d.Fault != "":
		return bad
	case d.Near || d.Slow:
		return warn
	}
	return busy
}

// InSync counts the groups that have all their copies and shards.
func (v *view) InSync() int { return v.Status.Health.Full + v.Status.Health.Moving }

// Copies counts the copies and shards that are in sync.
func (v *view) Copies() health.Copies {
	facts := manage.FactsOf(v.Map, v.Nodes, v.Time)
	return facts.CountCopies()
}

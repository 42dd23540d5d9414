package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// diagnosis is a condition in words.
type diagnosis struct {
	Condition
	text string // what is the matter
	next string // the one next step; "": there is nothing to do
}

func (d *diagnosis) told() Told { return Told{Is: d.Condition, Text: d.text, Next: d.next} }

// hopeless says that nothing can be agreed on until a person has done something.
func (d *diagnosis) hopeless() bool {
	return d.Condition == NoMajority || d.Condition == NoRoomToVote || d.Condition == Superseded || d.Condition == Forked || d.Condition == Rescuing
}

// facts are what a node knows when it is asked how the cluster is.
type facts struct {
	now     time.Time
	m       *state.Map
	cluster string   // that this node belongs to
	lease   bool     // of this node
	secure  bool     // nodes join with a token
	voters  []string // uuids
	nodes   []Node   // with their own words, of those that answered; nil: nobody was asked
	health  Health
	rescue  rescue.Pending
	split   *rescue.Split
	fork    *rescue.Fork // of this node
	waits   []Wait
	disks   []DiskTrouble
	join    []JoinTarget // that are not reached
	slow    []string     // addresses of nodes that can't keep up
	detours []string     // addresses of nodes that others reach only by way of others

	slowDrives []manage.SlowDrive

	labels manage.Labels
	self   string // this node's uuid

	movedFrom string // see Server.movedFrom

	formatted bool // this node has seen its cluster formatted
	fetching  bool // this node has lost raft's log
	replaces  bool // this node has yet to take over the drives of another
}

// diagnose finds the condition, and words it.
func diagnose(f *facts) diagnosis {
	d := f.withForked(f.withSplit(f.withCauses(f.afterMove(f.worst()))))
	return diagnosis{d.Condition, f.labels.Apply(d.text), f.labels.Apply(d.next)}
}

// worst finds the condition. What is worse comes first.
func (f *facts) worst() diagnosis {
	m, h := f.m, f.health
	of := func(n int) string { return fmt.Sprintf("%d of %d groups", n, h.Groups) }
	switch {
	case f.rescue != rescue.Pending{}:
		return f.duringRescue()
	case f.fork != nil:
		return f.forked()
	case f.replaces:
		return f.replacing()
	case !m.Formatted() && f.cluster != "":
		return f.joining()
	case !m.Formatted() && len(f.join) > 0:
		return diagnosis{Unformatted, state.ErrUnformatted.Error(), joinStep(f.join)}
	case !m.Formatted() && f.secure:
		return diagnosis{Unformatted, state.ErrUnformatted.Error(), "`sheep cluster format` on the first node, `sheep cluster join` on the others"}
	case !m.Formatted():
		return diagnosis{Unformatted, state.ErrUnformatted.Error(), "sheep cluster format"}
	case m.ShutDown:
		return diagnosis{ShuttingDown, "shutting down", ""}
	case !f.lease:
		return f.withoutLease()
	case h.Lost > 0:
		d := diagnosis{DisksLost, fmt.Sprintf("degraded: %s wait, the drives with their only copies have failed%s", of(h.Lost), f.downNodes()),
			cmp.Or(f.bringBack(), "bring back the drives that failed") + orForce}
		if away := f.missingDisks(); len(away) > 0 {
			d.text = fmt.Sprintf("degraded: %s wait, the drives with their only copies are lost; missing: %s%s", of(h.Lost), some(away), f.downNodes())
		}
		return d
	case h.Waiting > 0 && f.returning() == h.Waiting:
		return diagnosis{Returning, fmt.Sprintf("degraded: %s wait for the rest of their nodes%s", of(h.Waiting), f.downNodes()),
			fmt.Sprintf("none: they resume automatically after %v", m.Settings.ResumeWait)}
	case h.Waiting > 0:
		away := f.away()
		d := diagnosis{DataAway, fmt.Sprintf("degraded: %s wait, no node in service has all their writes%s", of(h.Waiting), f.downNodes()), ""}
		d.next = "start " + some(away)
		if len(away) == 0 {
			d.next = "wait until the nodes that were just started are in service"
		}
		if f.afterRescue(true) != "" {
			d.next = f.bringBack() + orForce
		}
		return d
	case h.Undecodable > 0:
		return diagnosis{DataAway, fmt.Sprintf("degraded: reads of encoded data wait in %s, too few of their shards are in service%s", of(h.Undecodable), f.downNodes()),
			cmp.Or(f.bringBack(), "wait until the nodes that were just started are in service")}
	case f.shards().Unreadable > 0:
		return f.undecodable()
	case h.Stalled > 0 && f.secure && len(m.Nodes) == 1:
		return diagnosis{TooFewCopies, "degraded: writes wait until more nodes have joined", "`sheep cluster token create` prints the command that adds them"}
	case h.Stalled > 0:
		return diagnosis{TooFewCopies, fmt.Sprintf("degraded: writes to %s wait, too few copies are in sync%s", of(h.Stalled), f.downNodes()), f.startDown()}
	case len(f.waits) > 0:
		d := diagnosis{Slow, "degraded: " + f.waits[0].Text(), "check the node that the requests wait for, its drives and its network"}
		if n := len(f.waits) - 1; n > 0 {
			d.text += fmt.Sprintf("; %d more", n)
		}
		return d
	case len(f.missingDisks()) > 0 && f.startDown() == "":
		away := f.missingDisks()
		d := diagnosis{DiskMissing, "degraded: missing: " + some(away), "mount it; if it is permanently lost, `sheep node disk remove` gives up the data on it"}
		if h.Degraded > 0 {
			d.text += "; " + degradation(h)
		}
		return d
	case len(f.slow) > 0:
		return diagnosis{SlowNode, fmt.Sprintf("degraded: %s cannot keep up; writes wait for it only where too few copies would remain%s", some(f.slow), f.downNodes()),
			"repair the network to " + some(f.slow) + ", or check that machine's load; it rejoins automatically"}
	case h.Degraded > 0:
		return diagnosis{Degraded, "degraded: " + degradation(h) + f.downNodes(), f.startDown()}
	case f.shards().Missing > 0:
		return diagnosis{Degraded, "degraded: " + f.shards().Text(), ""}
	case len(f.slowDrives) > 0:
		return f.slowDrive()
	case len(f.detours) > 0:
		return diagnosis{Detour, fmt.Sprintf("running, but some nodes reach %s only through other nodes", some(f.detours)), "repair the network between " + some(f.detours)}
	case f.shards().Lost > 0:
		return f.lostStripes()
	case h.Moving > 0:
		return diagnosis{Moving, fmt.Sprintf("running, %s are being moved", of(h.Moving)), ""}
	}
	return diagnosis{Running, "running", ""}
}

// degradation says what the degraded groups lack.
func degradation(h Health) string {
	copies := fmt.Sprintf("%d of %d groups have fewer than %d copies in sync", h.Degraded-h.FewerShards, h.Groups, h.Copies)
	switch h.FewerShards {
	case 0:
		return copies
	case h.Degraded:
		return fmt.Sprintf("%d of %d groups lack a holder of their shards", h.Degraded, h.Groups)
	}
	return fmt.Sprintf("%s, and %d more lack a holder of their shards", copies, h.FewerShards)
}

// withoutLease says why this node serves nothing.
func (f *facts) withoutLease() diagnosis {
	var silent, full, fetching []string
	answer, unusable, leader := 0, 0, ""
	for i := range f.nodes {
		n := &f.nodes[i]
		if n.Self != nil && n.Self.Leader {
			leader = n.Addr()
		}
		if !slices.Contains(f.voters, n.UUID) {
			continue
		}
		switch {
		case n.Self == nil && n.Cause != nil:
			unusable++
		case n.Self == nil:
			silent = append(silent, n.Addr())
		case fetchesLog(n.Self):
			fetching = append(fetching, n.Addr())
		case n.Self.NoRoom != nil && n.Self.NoRoom.Seconds > 0:
			r := *n.Self.NoRoom
			r.Node = n.Addr()
			full = append(full, r.Text())
		default:
			answer++
		}
	}
	need := len(f.voters)/2 + 1
	switch {
	case answer < need && len(full) > 0:
		return diagnosis{NoRoomToVote, "waiting: " + strings.Join(full, "; "), "free space there"}
	case answer < need && len(fetching) > 0:
		return withoutLogs(fetching, silent)
	case answer < need && unusable > 0 && len(silent) == 0:
		return diagnosis{NoMajority, fmt.Sprintf("waiting: this node has no quorum, since it can use only %d of the %d voters and %d are needed; flushed data is safe meanwhile",
			answer, len(f.voters), need), ""} // withCauses adds the rest
	case answer < need && len(silent) > 0:
		d := diagnosis{NoMajority, fmt.Sprintf("waiting: this node has no quorum, since only %d of the %d voters respond and %d are needed; flushed data is safe meanwhile",
			answer, len(f.voters), need), "start " + some(silent) + ", or repair the network to them" + ifLost}
		if len(f.voters) == 2 {
			d.next += ". (Two nodes cannot tell a failed peer from a failed link; a third node with --vnodes 0 breaks the tie and stores no data)"
		}
		return d
	case leader != "":
		return diagnosis{CutOff, fmt.Sprintf("waiting: this node is not serving, since the leader %s grants it no lease", leader),
			"a node that was just started gets one within seconds; otherwise repair the network between the two"}
	case f.othersServe() && len(silent) > 0:
		return diagnosis{CutOff, "waiting: this node is not serving, since it cannot reach the leader; other nodes can", "repair the network to " + some(silent)}
	}
	return diagnosis{Electing, "waiting for a lease: this node was just started, or its cluster is electing a leader", "none: this takes a few seconds"}
}

func (f *facts) othersServe() bool {
	return slices.ContainsFunc(f.nodes, func(n Node) bool { return n.Self != nil && n.Self.Lease })
}

// returning counts the groups without a primary that go on by themselves with the nodes that are in
// service.
func (f *facts) returning() int {
	return len(f.m.ResumeDue(f.inService(), func(*state.Group) bool { return true }))
}

func (f *facts) inService() (list []state.Member) {
	for _, n := range f.m.Nodes {
		if b := f.m.Current(n.ID); f.m.InService(b) {
			list = append(list, b)
		}
	}
	return list
}

// away are the nodes out of service that groups without a primary wait for.
func (f *facts) away() (list []string) {
	for _, g := range f.m.Groups {
		if g.Primary.Node != state.NoNode {
			continue
		}
		for _, b := range g.InSync {
			if n := f.m.Node(b.Node); n != nil && !n.Up && !n.Removed && f.answers(n) == nil && !slices.Contains(list, n.Addr) {
				list = append(list, n.Addr)
			}
		}
	}
	slices.Sort(list)
	return list
}

// missingDisks names the disks that were not there when their nodes started.
func (f *facts) missingDisks() (list []string) {
	for _, d := range f.disks {
		if d.State == "missing" {
			list = append(list, fmt.Sprintf("drive %s of %s", d.Path, d.Node))
		}
	}
	return list
}

// union adds to a what only b has.
func union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// some names the first of many.
func some(addrs []string) string {
	if len(addrs) > 3 {
		return fmt.Sprintf("%s and %d more", strings.Join(addrs[:3], ", "), len(addrs)-3)
	}
	return strings.Join(addrs, ", ")
}

// orForce follows the steps without loss when data cannot be read.
const orForce = "; if that is impossible, `sheep cluster recover force` lists what is lost, and continues without it"

// bringBack names every step that may make data readable again without loss; "": none is known.
func (f *facts) bringBack() string {
	mount := ""
	if away := f.missingDisks(); len(away) > 0 {
		mount = "mount " + some(away)
	}
	return steps(mount, cmp.Or(f.afterRescue(true), f.startSilent()))
}

// startDown is the next step when copies are missing since nodes are.
func (f *facts) startDown() string { return cmp.Or(f.afterRescue(false), f.startSilent()) }

func (f *facts) startSilent() string {
	var down []string
	for _, n := range f.missing() {
		if f.answers(n) == nil {
			down = append(down, n.Addr)
		}
	}
	if len(down) == 0 {
		return ""
	}
	return "start " + some(down)
}

// missing are the nodes with data that are out of service.
func (f *facts) missing() (list []*state.Node) {
	for _, n := range f.m.Nodes {
		if !n.Removed && n.VNodes > 0 && !n.Up {
			list = append(list, n)
		}
	}
	return list
}

// answers is what a node says that is out of service by the map; nil: nothing.
func (f *facts) answers(n *state.Node) *Node {
	i := slices.IndexFunc(f.nodes, func(x Node) bool { return x.ID == n.ID })
	if i < 0 || f.nodes[i].Self == nil && f.nodes[i].Taken == nil && f.nodes[i].Cause == nil {
		return nil
	}
	return &f.nodes[i]
}

// downNodes names who is missing, as far as a line has room.
func (f *facts) downNodes() string {
	down, up := f.missing(), 0
	for _, n := range f.m.Nodes {
		if !n.Removed && n.VNodes > 0 && n.Up {
			up++
		}
	}
	switch {
	case len(down) > 3:
		word := "down"
		if slices.ContainsFunc(down, func(n *state.Node) bool { return f.answers(n) != nil }) {
			word = "out of service"
		}
		return fmt.Sprintf("; %d of %d nodes are %s", len(down), up+len(down), word)
	case len(down) == 0 && (up < maxCopies(f.m) || up < maxHolders(f.m)):
		return fmt.Sprintf("; there are only %d nodes", up)
	}
	var silent, starting []string
	s := ""
	for _, n := range down {
		switch x := f.answers(n); {
		case x == nil:
			silent = append(silent, n.Addr)
		case x.Cause != nil: // withCauses names it
		case x.Taken != nil:
			s += fmt.Sprintf("; node %[1]s is out of service, and node %[2]s uses its address %[3]s: give each its own, or mount the first directory of node %[1]s if both are one machine",
				f.m.NodeName(n.ID), f.m.NodeName(*x.Taken), n.Addr)
		default:
			starting = append(starting, n.Addr)
		}
	}
	if len(starting) > 0 {
		s = "; started, but not in service yet: " + strings.Join(starting, ", ") + s
	}
	switch len(silent) {
	case 0:
	case 1:
		when := ""
		if len(down) == 1 {
			when = givenUp(f.now, f.m, down[0], up)
		}
		s = fmt.Sprintf("; %s is down%s%s", silent[0], when, s)
	default:
		s = fmt.Sprintf("; %s are down%s", strings.Join(silent, ", "), s)
	}
	return s
}

// givenUp says when a node's groups will be given to others, if there are others that could take
// them.
func givenUp(now time.Time, m *state.Map, n *state.Node, up int) string {
	wait, why := m.Settings.RebuildAfter-now.Sub(n.Since), ""
	if n.Maintenance != nil {
		wait, why = max(wait, n.Maintenance.Until.Sub(now)), " for maintenance"
	}
	if up < max(maxCopies(m), maxHolders(m)) || n.Out || wait <= 0 {
		return why
	}
	return fmt.Sprintf("%s, its data will be rebuilt on other nodes in %v", why, wait.Round(time.Second))
}

func maxCopies(m *state.Map) int {
	n := 0
	for _, p := range m.Pools {
		n = max(n, p.Copies)
	}
	return n
}

func maxHolders(m *state.Map) (n int) {
	for _, g := range m.Groups {
		n = max(n, len(g.Holders))
	}
	return n
}

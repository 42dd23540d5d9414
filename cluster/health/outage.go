package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// This file finds out why the node that assesses does not serve. Its map is old or empty then, so
// Try cannot judge the steps. Each command that loses something previews its own loss.

// outage is the reason, before it becomes a finding.
type outage struct {
	code Code
	text string
	next string // the step without a loss
	kind OpKind // of that step; "": Manual
	// rescue is the step for when the silent nodes are lost; "": a rescue is no way out.
	rescue string
}

const (
	rescueWithout = "if they are permanently lost, " + rescueWords
	rescueWithLog = "run `sheep cluster rescue` on a node that has its log, which gives up what only the other nodes know"
	needsMajority = "waiting for the other nodes of the cluster: a majority must be up"
)

// ForOldLevel names both ways out of LevelTooOld.
const ForOldLevel = "install this release on all nodes and run `sheep cluster upgrade`, which cannot be undone; " +
	"or go back: install the former release here, and restart the node"

// findOutage makes the finding of a node that does not serve, and sets v.Stale.
func (v *View) findOutage() {
	o := v.withOpening(v.whyApart())
	if v.outage, v.Stale = o.code, o.code != ""; !v.Stale {
		return
	}
	// The nodes of a secure cluster look for each other only at their old addresses.
	if from := v.Own.MovedFrom; from != "" && (o.code == Joining || o.code == NoQuorum && !v.logsFull) {
		o.text += "; this node has moved from " + from
		o.next, o.kind = "if the other nodes have moved too, restart each with --join and the new hosts of the others"+prefixed("; otherwise ", o.next), ""
	}
	if text, next := v.unusable(nil); text != "" && o.code.missesNodes() {
		if o.kind == Wait {
			o.next, o.kind = "", ""
		}
		o.text, o.next = o.text+text, clauses(next, o.next)
	}
	if (o.code == NoQuorum || o.code == CutOff || o.code == Electing) && v.shortOfProcessors() && !v.missingNodesRefuse() {
		o.text += "; this machine is short of processors, so the answers may only be late"
	}
	v.observe(Finding{Key: Key{Code: o.code}, Text: o.text, Remedies: v.waysOut(o)})
}

// withOpening adds the progress of the node's own start. If the cluster has its quorum, that is the
// whole reason.
func (v *View) withOpening(o outage) outage {
	i := slices.IndexFunc(v.Peers, func(p Peer) bool { return p.UUID == v.Own.UUID && p.Report != nil && p.Report.Opening != "" })
	if i < 0 || !o.code.missesNodes() {
		return o
	}
	text := "this node is starting, and is opening " + v.Peers[i].Report.Opening
	if o.kind == Wait || o.code == CutOff {
		return outage{code: Joining, text: text, next: "none: it continues when its drives are open", kind: Wait}
	}
	o.text += "; " + text
	return o
}

// missingNodesRefuse reports whether the nodes without an answer are known not to run.
func (v *View) missingNodesRefuse() bool {
	return slices.ContainsFunc(v.Peers, func(p Peer) bool { return p.Refuses }) &&
		!slices.ContainsFunc(v.Peers, func(p Peer) bool { return p.Report == nil && !p.Refuses })
}

// shortOfProcessors is about the node that assesses.
func (v *View) shortOfProcessors() bool {
	return slices.ContainsFunc(v.Peers, func(p Peer) bool {
		return p.UUID == v.Own.UUID && p.Report != nil && p.Report.Strain != nil && p.Report.Strain.Processors
	})
}

// waysOut returns the remedies of an outage.
func (v *View) waysOut(o outage) (list []Remedy) {
	var starts []Op
	var lost, strange []Subject
	for _, p := range v.Peers {
		switch {
		case o.rescue == "" || !v.Map.Formatted() || p.Report != nil: // without a map, nodes have no numbers
		case p.Cause == nil:
			starts, lost = append(starts, Op{Kind: Start, Subject: OfNode(p.ID)}), append(lost, OfNode(p.ID))
		case p.Cause.mayBeLost():
			strange = append(strange, OfNode(p.ID))
		}
	}
	switch {
	case o.next == "":
	case len(starts) > 0 && o.code != Rescuing:
		list = append(list, newRemedy(o.next, nil, starts...))
	case o.kind != "":
		list = append(list, newRemedy(o.next, nil, Op{Kind: o.kind}))
	default:
		list = Advice(o.next)
	}
	if len(lost) == 0 {
		lost = strange
	}
	if o.rescue != "" {
		list = append(list, newRemedy(o.rescue, lost, Op{Kind: Rescue}))
	}
	return list
}

// whyApart returns no code if the node serves.
func (v *View) whyApart() outage {
	own, unformatted := v.Own, func(next string) outage {
		return outage{code: Unformatted, text: state.ErrUnformatted.Error(), next: next}
	}
	switch by := own.Rescue.Successor; {
	case by != nil:
		o := outage{code: Superseded, next: by.Advice(), kind: JoinRescue, text: fmt.Sprintf("superseded: this node keeps its data but is not serving, "+
			"since the cluster was rescued without it at %s; %s is a rescued node", by.Time.Local().Format(time.DateTime), by.Addr)}
		if by.Diverged {
			o.kind = KeepSide
		}
		return o
	case own.Rescue.Plan != nil:
		return outage{code: Rescuing, text: "a rescue has begun with " + own.Rescue.Plan.Addrs(),
			next:   "if the lost nodes are back, `sheep cluster rescue --cancel` returns to them without loss",
			rescue: "if this lasts otherwise, start these nodes and run `sheep cluster rescue` again"}
	case own.Fork != nil:
		return outage{code: Forked, next: endFork(own.Fork), kind: KeepSide, text: "forked: this node keeps its data but is not serving, " +
			"since it has changes that " + own.Fork.Other + " lacks, as after a restore from old images" + forkTimes(own.Fork)}
	case own.Outdated:
		return outage{code: LevelTooOld, next: ForOldLevel, text: fmt.Sprintf("this node is not serving, since the cluster is at level %d, "+
			"and its program needs at least level %d; the data is unchanged", v.Map.Level(), state.OldestLevel)}
	case own.Replacing:
		return outage{code: Joining, text: "waiting to take over the drives of the node that this one replaces", next: own.toReplace()}
	case v.Map.Formatted() && v.Map.ShutDown:
		return outage{code: ShuttingDown, text: "shutting down", next: "if this lasts, repeat `sheep cluster shutdown`"}
	case v.Map.Formatted() && own.Lease:
		return outage{}
	case v.Map.Formatted():
		return v.withoutLease()
	case own.Cluster != "":
		return v.withoutMap()
	case len(own.Clones) > 0:
		return unformatted("first give each node its own identity: " + ForClonedNode)
	case len(own.Join) > 0:
		return unformatted(own.toJoin())
	case own.Secure:
		return unformatted("`sheep cluster format` on the first node, `sheep cluster join` on the others")
	}
	return unformatted("sheep cluster format")
}

func (o *Own) toJoin() string {
	return "correct --join, or start the node at " + Some(o.Join) + "; `sheep cluster format` would make a new cluster without it"
}

func (o *Own) toReplace() string {
	switch {
	case o.Cluster != "":
		return "start the other nodes: a majority must be up"
	case o.Secure:
		return "run `sheep cluster token create` on another node, and the command that it prints on this one"
	case len(o.Join) > 0:
		return o.toJoin()
	}
	return "name a running node of the cluster with --join"
}

// ballot sorts the voters among the peers by what keeps them from voting.
type ballot struct {
	able                             int
	silent, unusable, fetching, full []Peer
}

func (v *View) ballot() (b ballot) {
	for _, p := range v.Peers {
		switch r := p.Report; {
		case !slices.Contains(v.Own.Voters, p.UUID):
		case r == nil && p.Cause != nil:
			b.unusable = append(b.unusable, p)
		case r == nil:
			b.silent = append(b.silent, p)
		case r.Metadata.Fetching != "":
			b.fetching = append(b.fetching, p)
		case r.NoRoom != nil && r.NoRoom.Seconds > 0:
			b.full = append(b.full, p)
		default:
			b.able++
		}
	}
	return b
}

// withoutLease is the outage of a node that has a map.
func (v *View) withoutLease() outage {
	b, voters := v.ballot(), len(v.Own.Voters)
	need, silent := voters/2+1, addrsOf(b.silent)
	leaders := v.peers(func(r *Report) bool { return r.Leader })
	hung := v.peers(func(r *Report) bool { return r.DriveHangs })
	full := slices.IndexFunc(b.full, func(p Peer) bool { return p.UUID == v.Own.UUID })
	count := fmt.Sprintf("%d are needed; flushed data is safe meanwhile", need)
	switch {
	case b.able < need && len(b.full) > 0:
		o := outage{code: NoQuorum, next: "free space there"}
		for _, p := range b.full {
			o.text = clauses(o.text, p.Report.NoRoom.Text())
		}
		v.logsFull = true
		return o
	case b.able < need && len(b.fetching) > 0:
		o := outage{code: NoQuorum, rescue: rescueWithLog, text: "the cluster has no quorum, since " + addrsOf(b.fetching) +
			" lost raft's log and cannot vote until a quorum of the other nodes has sent it"}
		if silent != "" {
			o.next, o.rescue = "start "+silent, "if that is impossible, "+o.rescue
		}
		return o
	case b.able < need && silent != "":
		o := outage{code: NoQuorum, next: "start " + silent + ", or repair the network to them", rescue: rescueWithout,
			text: fmt.Sprintf("this node has no quorum, since only %d of the %d voters respond and %s", b.able, voters, count)}
		if voters == 2 {
			o.rescue += ". (Two nodes cannot tell a failed peer from a failed link; a third node with --witness breaks the tie and stores no data)"
		}
		return o
	case b.able < need && len(b.unusable) > 0:
		o := outage{code: NoQuorum, text: fmt.Sprintf("this node has no quorum, since it can use only %d of the %d voters and %s", b.able, voters, count)}
		if slices.ContainsFunc(v.Peers, func(p Peer) bool { return p.Cause != nil && p.Cause.mayBeLost() }) {
			o.rescue = rescueWithout
		}
		return o
	case len(hung) > 0 && (b.able-len(hung) < need || slices.ContainsFunc(hung, func(p Peer) bool { return p.UUID == v.Own.UUID })):
		return outage{code: CutOff, text: "this node is not serving, since a drive does not answer on " + addrsOf(hung),
			next: "check the drives there with `dmesg`; the nodes continue by themselves when the drives answer"}
	case full >= 0:
		return outage{code: CutOff, text: "this node is not serving, since it has no space in " + b.full[full].Report.NoRoom.Path, next: "free space there"}
	case len(leaders) > 0:
		return outage{code: CutOff, text: "this node is not serving, since the leader " + leaders[len(leaders)-1].Addr + " grants it no lease",
			next: "a node that was just started gets one within seconds; otherwise repair the network between the two"}
	case silent != "" && len(v.peers(func(r *Report) bool { return r.Lease })) > 0:
		return outage{code: CutOff, text: "this node is not serving, since it cannot reach the leader; other nodes can", next: "repair the network to " + silent}
	}
	return outage{code: Electing, text: "waiting for a lease: this node was just started, or its cluster is electing a leader", next: "none: this takes a few seconds", kind: Wait}
}

// withoutMap is the outage of a member of a cluster that has no formatted map yet.
func (v *View) withoutMap() outage {
	own, b := v.Own, v.ballot()
	var others, unusable int
	formatted, elected := own.Formatted, false
	for _, p := range v.Peers {
		switch r := p.Report; {
		case p.Cause != nil:
			unusable++
		case r == nil:
			continue
		case r.Formatting:
			return outage{code: Joining, text: "the cluster is being formatted by " + p.Addr, next: "none: this takes seconds, or up to three minutes on busy drives", kind: Wait}
		default:
			formatted, elected = formatted || r.Formatted, elected || r.Leader
		}
		if p.UUID != own.UUID {
			others++
		}
	}
	o, voters := outage{code: Joining, text: needsMajority, next: "start the other nodes"}, len(own.Voters)
	switch quorum := elected || b.able+len(b.unusable) > voters/2; {
	case unusable > 0 && (quorum || voters == 0):
		o.text, o.next = "waiting to join the cluster", "" // the causes say the rest
	case quorum && !formatted:
		o.text, o.next = "the nodes run, but the cluster's format was not completed", "run `sheep cluster format` again"
	case quorum:
		o.text, o.kind = "waiting to join the cluster: enough of its nodes run", Wait
		o.next = "none: this takes a few seconds; if it lasts, see the nodes' logs, and check that all can reach this node's address"
	case len(b.full) > 0:
		o.text += ", with space for raft's log"
		o.next = "free space in the first directory of " + addrsOf(b.full) + ", and start the nodes that are down"
	case own.Fetching && others > 0 && others+1 >= voters && voters > 0:
		o.text, o.next, o.rescue = "waiting for raft's log: the other nodes run, but too few of them have it", "", rescueWithLog
	case own.Fetching:
		o.rescue = "if a majority has lost raft's log or is permanently lost, " + rescueWithLog
	case !formatted && others > 0 && voters == 0:
		o.text = "waiting to join the cluster: none of the nodes that run has seen it formatted"
		o.next = "if `sheep cluster format` failed or was interrupted, run it again; otherwise start the nodes that it formatted"
	case voters > 1: // otherwise the cluster or this node is new
		o.rescue = rescueWithout
	}
	return o
}

// missesNodes reports whether an outage may be due to other nodes.
func (c Code) missesNodes() bool {
	return c == NoQuorum || c == CutOff || c == Electing || c == Joining
}

// peers returns those that answered, if keep is true for their reports.
func (f *Facts) peers(keep func(*Report) bool) []Peer {
	return slices.DeleteFunc(slices.Clone(f.Peers), func(p Peer) bool { return p.Report == nil || !keep(p.Report) })
}

func addrsOf(peers []Peer) string {
	var addrs []string
	for _, p := range peers {
		addrs = append(addrs, p.Addr)
	}
	return Some(addrs)
}

// clauses joins the texts that are not empty.
func clauses(texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(t string) bool { return t == "" }), "; ")
}

// prefixed returns "" for an empty text.
func prefixed(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}

package health

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// candidates has, for each code, the function that offers its remedies, the best first. A finding
// that is observed has its own.
var candidates map[Code]func(*planner)

func init() { // the functions refer to the table
	candidates = map[Code]func(*planner){
		DataLost:        (*planner).regainData,
		DataInDoubt:     (*planner).awaitHealthyCopy,
		DataDisputed:    (*planner).decideDispute,
		DataAway:        (*planner).regainData,
		TrashAway:       (*planner).regainData,
		Returning:       func(p *planner) { p.advise(Op{Kind: Wait}) },
		TooFewCopies:    (*planner).restoreCopies,
		CopiesMissing:   (*planner).restoreCopies,
		Moving:          (*planner).restoreCopies,
		DataDamaged:     (*planner).repairDamage,
		LossNotSurvived: (*planner).survive,
		QuorumAtRisk:    (*planner).survive,
		CodeLacksNodes:  (*planner).widenCode,
		CodeNoSpare:     (*planner).widenCode,
		CodeOneParity: func(p *planner) {
			p.manual("prefer `-c 3 --compress`, or a code with two parity shards, " + changeCode)
		},
		MinCopiesLow:  (*planner).raiseMinCopies,
		NodeDown:      (*planner).returnNode,
		NodeUnknown:   func(p *planner) { p.manual("check that machine, and the network to it") },
		Drained:       func(p *planner) { p.offer(nil, Op{Kind: RemoveNode, Subject: p.key.Subject}) },
		DrainBlocked:  (*planner).finishDrain,
		DriveMissing:  (*planner).returnDrive,
		DriveFailed:   (*planner).returnDrive,
		DriveReturned: (*planner).watchDrive,

		DriveFull:     (*planner).makeRoom,
		DriveNearFull: (*planner).makeRoom,
		NoSpaceToCopy: (*planner).makeRoom,
		SpaceLow:      (*planner).makeRoom,
	}
}

// raiseMinCopies has the step wait while it would pause writes.
func (p *planner) raiseMinCopies() {
	if raise := (Op{Kind: SetMinCopies, Arg: "default"}); !p.offer(nil, raise) && len(p.list) == 0 {
		p.advise(Op{Kind: Wait, Arg: "when all copies are in sync again, " + p.Words(raise)})
	}
}

// Remedies returns the ways to end a finding (H4). Those without a loss come first.
func (v *View) Remedies(k Key) []Remedy { return v.remedies(k, false) }

// bestRemedy returns the first of Remedies, and tries no others.
func (v *View) bestRemedy(k Key) (r Remedy, found bool) {
	if list := v.remedies(k, true); len(list) > 0 {
		return list[0], true
	}
	return r, false
}

func (v *View) remedies(k Key, onlyBest bool) []Remedy {
	if f := v.Find(k); f != nil && f.observed {
		return f.Remedies
	}
	if other := v.history(); other != nil && k.Code.Kind().Severity != Info {
		return other.Remedies
	}
	p := &planner{View: v, key: k, onlyBest: onlyBest}
	if offer := candidates[k.Code]; offer != nil {
		offer(p)
	}
	return p.list
}

// planner collects the remedies of one finding.
type planner struct {
	*View
	key      Key
	onlyBest bool
	list     []Remedy
}

// offer adds a remedy if Try permits its steps and the finding then ends. lost are the nodes and
// drives that it gives up.
func (p *planner) offer(lost []Subject, steps ...Op) bool {
	if len(steps) == 0 || p.onlyBest && len(p.list) > 0 {
		return false
	}
	if settled := p.settled(lost, steps); settled == nil || !p.endsIn(settled) {
		return false
	}
	p.list = append(p.list, p.remedy(p.key.Subject, lost, steps))
	return true
}

// settled returns the view after some steps, or nil if Try does not permit them. Several findings
// have the same remedies, and a trial visits all groups, so each is made once.
func (v *View) settled(lost []Subject, steps []Op) *View {
	key := fmt.Sprintf("%#v %#v", lost, steps)
	after, known := v.trials.Load(key)
	if !known {
		after = (*View)(nil)
		if verdict := tryWithout(v.Facts, lost, steps); verdict.Answer == Yes {
			after = verdict.Settled()
		}
		v.trials.Store(key, after)
	}
	return after.(*View)
}

// endsIn reports whether the finding is gone from a view, and nothing worse has taken its place.
func (p *planner) endsIn(settled *View) bool {
	own := p.Find(p.key)
	return !slices.ContainsFunc(settled.Findings, func(f Finding) bool {
		worse := own == nil || own.Severity != Critical || order[f.Code] < order[p.key.Code]
		if d := p.drive(f.Subject); f.Code == DriveFull && f.Key != p.key && d != nil && d.Full {
			return false // it is full already, and a trial cannot tell which groups it gets
		}
		return f.Key == p.key || f.Severity == Critical && f.Code != DataDamaged && worse && p.Find(f.Key) == nil
	})
}

// advise adds a remedy whose outcome the facts cannot tell. It must not lose anything.
func (p *planner) advise(steps ...Op) { p.list = append(p.list, p.remedy(p.key.Subject, nil, steps)) }

func (p *planner) manual(text string) { p.advise(Op{Kind: Manual, Arg: text}) }

// offerWithNodes is offer with as few new nodes before the steps as it takes; at least one.
func (p *planner) offerWithNodes(lost []Subject, steps ...Op) bool {
	added, class := p.nodesLacking()
	for range 3 { // one more may have to take over data, and two to vote
		if p.offer(lost, slices.Concat(added, steps)...) {
			return true
		}
		added = append(added, Op{Kind: AddNode, Arg: class})
	}
	return false
}

// nodesLacking adds the nodes without which the pools cannot place all copies and shards, or one.
func (p *planner) nodesLacking() (added []Op, class string) {
	pools := p.Map.LivePools()
	slices.SortStableFunc(pools, func(a, b *state.Pool) int { return len(b.Class) - len(a.Class) }) // any class comes last
	for _, pool := range pools {
		lack := max(pool.Copies, pool.Code.Shards())
		for _, n := range p.Map.Nodes {
			if n.Up && n.VNodes > 0 && !n.Draining && n.HasClass(pool.Class) {
				lack--
			}
		}
		for _, op := range added {
			if pool.Class == "" || op.Arg == pool.Class {
				lack--
			}
		}
		for range lack {
			added = append(added, Op{Kind: AddNode, Arg: pool.Class})
		}
	}
	if class = pools[0].Class; len(added) == 0 {
		added = []Op{{Kind: AddNode, Arg: class}}
	}
	return added, class
}

// bringBack returns the steps that make nodes and drives serve again.
func (p *planner) bringBack(subjects []Subject) (steps []Op) {
	for _, s := range subjects {
		op := Op{Kind: Start, Subject: s}
		switch r, n := p.Reports[s.Node], p.Find(Key{NodeUnusable, s}); {
		case s.Kind == KindDrive:
			op.Kind = Mount
		case n != nil:
			op.Kind, op.Arg = Manual, n.Remedies[0].Text
		case r == nil:
		case p.Find(Key{LogFull, s}) != nil:
			op.Kind, op.Arg = Manual, p.Find(Key{LogFull, s}).Remedies[0].Text+" of "+p.name(s)
		case r.Successor == nil:
			op.Kind = Wait
		case r.Successor.Diverged:
			op.Kind, op.Arg = Manual, keepDivergedWrites(p.name(s))
		default:
			op.Kind = JoinRescue
		}
		steps = append(steps, op)
		if d := p.drive(s); op.Kind == Mount && d != nil && d.Quarantine == QuarantineHeld {
			steps = append(steps, Op{Kind: ReturnDrive, Subject: s})
		}
	}
	return steps
}

func storesData(n *state.Node) bool { return n.VNodes > 0 }

// regainData is for groups that cannot be read. The model cannot know what an absent drive holds,
// so it offers every way without a loss before force.
func (p *planner) regainData() {
	groups, awaited := setOf(p.Find(p.key).groups), map[state.NodeID]bool{}
	for i := range p.groups {
		g := &p.groups[i]
		if !groups[g.ID] {
			continue
		}
		for _, b := range g.InSync {
			awaited[b.Node] = true
		}
		for _, id := range g.Holders {
			awaited[id] = true
		}
	}
	drives := slices.DeleteFunc(p.drives(Missing, Failed), func(s Subject) bool { return !awaited[s.Node] })
	absent := slices.Concat(drives, p.down(func(n *state.Node) bool { return awaited[n.ID] || p.key.Code == DataLost && storesData(n) }))
	switch {
	case len(absent) > 0:
		if steps := p.bringBack(absent); !p.offer(nil, steps...) {
			p.advise(steps...)
		}
	case p.offer(nil, Op{Kind: Wait}), p.adviseOnLaggards(awaited):
		return
	default:
		p.manual("bring back the drives that failed")
	}
	if p.key.Code == TrashAway {
		p.advise(Op{Kind: EmptyTrash})
	}
	if p.giveUpQuarantined(absent) {
		return
	}
	force := append(p.reassign(), Op{Kind: Force})
	twice := append(slices.Clip(force), Op{Kind: Force})
	_ = p.offer(absent, force...) || p.offer(absent, twice...) || p.offerWithNodes(absent, force...) ||
		p.offer(absent, slices.Concat(p.firstDrives(drives), force)...) || p.offer(absent, slices.Concat(p.firstDrives(drives), twice)...)
}

// firstDrives gives a new drive to the nodes that have none left beside these absent ones.
func (p *planner) firstDrives(absent []Subject) (steps []Op) {
	for _, s := range absent {
		add := Op{AddDrive, OfNode(s.Node), p.drive(s).Class}
		if !slices.Contains(steps, add) && !slices.ContainsFunc(p.Reports[s.Node].Drives, func(d Drive) bool { return d.State == Working }) {
			steps = append(steps, add)
		}
	}
	return steps
}

// adviseOnLaggards is for data that may be on nodes in service which are silent or slow. Nothing of
// it is lost, so force is no remedy. It reports whether there are such nodes.
func (p *planner) adviseOnLaggards(awaited map[state.NodeID]bool) bool {
	lagging := map[state.NodeID]bool{}
	for _, r := range p.Reports {
		for _, s := range r.Stalls {
			lagging[s.On.Node] = lagging[s.On.Node] || s.For == ForNode
		}
	}
	for _, n := range p.Map.Nodes {
		if awaited[n.ID] && n.Up && (lagging[n.ID] || p.Find(Key{NodeUnknown, OfNode(n.ID)}) != nil) {
			p.advise(Op{Manual, OfNode(n.ID), "check the network and the load of " + p.name(OfNode(n.ID))})
			return true
		}
	}
	slow := p.Find(Key{Code: NodeSlow})
	if slow != nil {
		p.list = append(p.list, slow.Remedies...)
	}
	return slow != nil
}

// reassign drains the nodes that are down and still the only targets of some groups. Force cannot
// continue such a group until other nodes are to hold it.
func (p *planner) reassign() (steps []Op) {
	var nodes []state.NodeID
	leased := inService(p.Map)
	for _, id := range p.Find(p.key).groups {
		if g := p.Map.Group(id); g != nil {
			if fate, _, _ := p.Map.Fate(g, leased); fate == state.Untouched {
				nodes = append(nodes, g.Target...)
			}
		}
	}
	for _, s := range p.down(func(n *state.Node) bool { return !n.Out && slices.Contains(nodes, n.ID) }) {
		steps = append(steps, Op{Kind: Drain, Subject: s})
	}
	return steps
}

// restoreCopies is for groups that have a copy to continue from.
func (p *planner) restoreCopies() {
	down, drives := p.down(storesData), p.drives(Missing, Failed)
	absent := slices.Concat(drives, down)
	if p.key.Code == Moving && p.offer(nil, Op{Kind: Wait}) {
		return
	}
	started := p.offer(nil, p.bringBack(down)...)
	if p.offer(nil, Op{Kind: Wait}) {
		return
	}
	if p.offerToEndStall() {
		return
	}
	if !started && len(drives) > 0 {
		started = p.offer(nil, p.bringBack(absent)...)
	}
	if !started {
		p.offerClass()
		_ = p.offerWithRoom(nil, p.bringBack(down)...) || len(down) > 0 && p.offerWithNodes(nil, p.bringBack(down)...)
	}
	_ = len(down) > 0 && (p.offer(absent, Op{Kind: Wait}) || p.offerWithRoom(absent)) || !p.awaitsOwnTarget() && p.offerWithNodes(absent)
	if p.key.Code == CopiesMissing {
		p.offerFillLimit(absent)
	}
	if p.key.Code == CopiesMissing && len(absent) == 0 {
		p.keepTwoCopies()
	}
	if p.key.Code == TooFewCopies {
		p.offer(absent, Op{Kind: SetMinCopies, Arg: "1"})
	}
	// Several obstacles can make every trial fail. It still helps to remove one of them.
	switch stalled := p.All(JobStalled); {
	case len(p.list) > 0:
	case len(down) > 0:
		p.advise(p.bringBack(down)...)
	case len(stalled) > 0:
		p.list = p.Remedies(stalled[0].Key)
	default:
		p.adviseOnLaggards(nil)
	}
}

// awaitsOwnTarget reports whether a group of the finding is held up by a target that has lost its
// copy, and may not leave the set to get a new one (R10). A new node helps only if placement
// happens to choose it, which a trial cannot foresee.
func (p *planner) awaitsOwnTarget() bool {
	groups, t := setOf(p.Find(p.key).groups), trial{p.Facts}
	return slices.ContainsFunc(p.groups, func(g group) bool {
		return groups[g.ID] && len(g.copies) < g.pool.MinCopies &&
			slices.ContainsFunc(g.lacking, func(id state.NodeID) bool { return slices.Contains(g.Target, id) && t.stores(id) })
	})
}

// repairDamage also offers force where lost blocks keep a holder from being replaced. The damage
// stays then, but the move proceeds.
func (p *planner) repairDamage() {
	p.advise(append(p.fromOtherSite(), Op{Kind: Check})...)
	if _, stuck := p.ledBy(func(l Led) int { return l.Unmovable }); stuck > 0 && Try(p.Facts, Op{Kind: Force}).Answer == Yes {
		p.list = append(p.list, p.remedy(p.key.Subject, nil, []Op{{Kind: Force}}))
	}
}

func (p *planner) returnNode() {
	node := []Subject{p.key.Subject}
	if p.Find(Key{Drained, node[0]}) != nil && p.offer(nil, Op{Kind: RemoveNode, Subject: node[0]}) {
		return
	}
	p.offer(nil, p.bringBack(node)...)
	if p.Reports[node[0].Node] != nil {
		return // it runs, so it is not lost
	}
	// If data waits for the node, that finding has the remedy.
	p.offer(node, Op{Kind: RemoveNode, Subject: node[0]})
}

func (p *planner) returnDrive() {
	drive := []Subject{p.key.Subject}
	if p.drive(drive[0]).Quarantine != QuarantineUnusable {
		p.offer(nil, p.bringBack(drive)...)
	}
	p.offer(drive, append(p.firstDrives(drive), Op{Kind: RemoveDrive, Subject: drive[0]})...)
}

func (p *planner) finishDrain() {
	_ = p.offer(nil, Op{Kind: Wait}) || p.offer(nil, p.bringBack(p.down(storesData))...) || p.offerToEndStall() || p.offerWithRoom(nil) || p.offerWithNodes(nil)
	p.offer(nil, Op{Kind: Undrain, Subject: p.key.Subject})
}

func (p *planner) survive() {
	if p.key.Code == QuorumAtRisk && p.offer(nil, p.bringBack(p.down(func(n *state.Node) bool { return slices.Contains(p.Voters, n.ID) }))...) {
		p.offer(nil, Op{Kind: Wait, Arg: "the leader gives the vote of a node that stays down to another"})
		return
	}
	if p.offer(nil, Op{Kind: Wait}) || p.offer(nil, p.bringBack(p.down(func(*state.Node) bool { return true }))...) || p.offerToEndStall() {
		return
	}
	if !p.offer(nil, Op{Kind: SetMinCopies, Arg: "default"}) && (p.key.Subject.Kind == KindZone || !p.offerWithNodes(nil)) {
		p.manual(p.Survives.exception(p.key.Subject).Next)
	}
}

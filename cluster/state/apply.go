package state

import (
	"slices"
	"time"
)

// epochsMax bounds the history that `cluster info` shows.
const epochsMax = 200

// Apply makes the next Map out of a command. The receiver stays as it is. index is the command's
// place in raft's log, and must rise. A refused command changes Index and Recent alone, and the
// Result says why. If it would have raised the level, it changes nothing at all.
func (m *Map) Apply(index uint64, cmd *Command) (*Map, Result) {
	if index <= m.Index {
		return m, Result{Index: index, Code: Stale, Error: "this place in the log was applied before"}
	}
	if cmd == nil {
		cmd = &Command{}
	}
	if done, ok := m.Recent.find(cmd.ID); ok {
		next := *m
		next.Index, next.Lineage = index, m.lineageWith(index, cmd)
		return &next, done
	}
	e := &edit{old: m, index: index, now: normal(cmd.Time), res: Result{Index: index}}
	e.m = new(Map)
	*e.m = *m
	if err := e.run(cmd); err != nil {
		if cmd.raises() > m.Level() {
			// Nodes that cannot do that level skip the command. So do all others.
			return m, Result{Index: m.Index, Code: err.Code, Error: err.Text}
		}
		*e.m = *m
		e.res = m.refusal(index, err)
	} else {
		e.seal()
	}
	e.m.Index, e.m.Lineage = index, m.lineageWith(index, cmd)
	e.remember(cmd.ID)
	return e.m, e.res
}

// edit is a Map that is being made. Groups, nodes and VDIs of the Map before are never changed:
// changed copies take their places.
type edit struct {
	old, m *Map
	index  uint64
	now    time.Time
	res    Result
	tenant *Tenant // whose user proposed the command; nil: none

	protected *Error // the command has deleted a protected snapshot, and must be refused

	ownGroups, ownNodes bool  // the slices are e.m's own already
	vdisOwned           bool  // and VDIs
	nodesMoved          bool  // who is in service changed: a new epoch
	raised              []int // groups whose term rises even if nothing else changed (R9)
	load                []int // primaries per node, made when first needed
}

func (e *edit) run(c *Command) *Error {
	r, args, count := c.lookup()
	if count != 1 {
		return refuse(Invalid, "a command holds exactly one order, this one %d", count)
	}
	if !r.beforeFormat && !e.m.Formatted() {
		return refuse(Unformatted, textUnformatted)
	}
	if err := e.admitTenant(r, c); err != nil {
		return err
	}
	for _, p := range c.If.List() {
		if err := p.Check(e.m); err != nil {
			return asError(err)
		}
	}
	if err := e.m.CheckMirrors(c); err != nil {
		return asError(err)
	}
	if err := e.m.CheckExports(c); err != nil {
		return asError(err)
	}
	if err := r.apply(e, args); err != nil {
		return e.old.blameRound(err)
	}
	if e.protected != nil {
		return e.protected
	}
	if !r.Routine { // such a command only prepares the change
		e.spendETags(c)
	}
	if err := e.keepExports(); err != nil {
		return err
	}
	if err := e.keepHostsApart(c); err != nil {
		return err
	}
	return e.holdToQuota(r, c)
}

// seal does what follows from every change alike: terms (R2), the epoch, a new level's defaults.
func (e *edit) seal() {
	if e.m.AtLevel(3) && !e.old.AtLevel(3) {
		e.m.Settings.TrashTime = DefaultTrashTime
	}
	if e.m.AtLevel(4) && !e.old.AtLevel(4) && len(e.m.Mirrors) > 0 {
		e.dropInheritedExemptions()
	}
	if e.m.AtLevel(5) && !e.old.AtLevel(5) {
		e.adoptGrants()
	}
	if e.m.AtLevel(12) && !e.old.AtLevel(12) {
		e.identifyAll()
	}
	if e.vdisOwned && e.m.HasFills() {
		e.dropUnreadFills()
	}
	if e.ownNodes {
		e.followNodes()
	}
	if e.ownNodes || e.m.Trust != e.old.Trust {
		e.ensureHostKey()
	}
	if e.ownGroups && len(e.old.Groups) <= len(e.m.Groups) && e.old.Cluster == e.m.Cluster {
		for i, was := range e.old.Groups {
			g := e.m.Groups[i]
			if g != was && (slices.Contains(e.raised, i) || g.Primary != was.Primary || !slices.Equal(g.InSync, was.InSync)) {
				g.Term = was.Term + 1
			}
			if g.Primary != was.Primary {
				g.Granted = g.Term
			}
			if g != was && e.m.AtLevel(2) {
				e.keepOld(was, g)
			}
		}
	}
	if e.m.AtLevel(6) && (e.ownNodes || len(e.m.Merged) > 0) {
		e.followOldCopies()
	}
	if e.nodesMoved && e.m.Formatted() {
		e.newEpoch()
	}
}

func (e *edit) newEpoch() {
	up := []NodeID{}
	for _, n := range e.m.Nodes {
		if n.Up {
			up = append(up, n.ID)
		}
	}
	e.m.Epoch++
	epochs := e.m.Epochs
	if len(epochs) >= epochsMax {
		epochs = epochs[len(epochs)-epochsMax+1:]
	}
	e.m.Epochs = append(slices.Clip(slices.Clone(epochs)), Epoch{Epoch: e.m.Epoch, Time: e.now, Nodes: up})
}

func (e *edit) remember(id string) {
	if id != "" {
		e.m.Recent = e.m.Recent.with(CommandResult{ID: id, At: e.now.UnixMilli(), Result: e.res})
	}
}

// group returns a copy of Groups[i] that may be changed (its slices may only be replaced).
func (e *edit) group(i int) *Group {
	if !e.ownGroups {
		e.m.Groups, e.ownGroups = slices.Clone(e.m.Groups), true
	}
	if g := e.m.Groups[i]; i >= len(e.old.Groups) || g != e.old.Groups[i] {
		return g
	}
	g := *e.m.Groups[i]
	e.m.Groups[i] = &g
	return &g
}

// node returns a copy of a node that may be changed.
func (e *edit) node(id NodeID) *Node {
	if !e.ownNodes {
		e.m.Nodes, e.ownNodes = slices.Clone(e.m.Nodes), true
	}
	if n := e.m.Nodes[id]; int(id) >= len(e.old.Nodes) || n != e.old.Nodes[id] {
		return n
	}
	n := *e.m.Nodes[id]
	e.m.Nodes[id] = &n
	return &n
}

// normal makes a time that looks the same before and after it was written down.
func normal(t time.Time) time.Time {
	t = t.UTC().Round(0)
	if y := t.Year(); y < 1 || y > 9998 { // outside of what JSON takes
		return time.Time{}
	}
	return t
}

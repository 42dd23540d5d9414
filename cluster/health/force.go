package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// ForcePlan says what a forced recovery does. manage.ForcePlan describes its fields.
type ForcePlan struct {
	Groups []state.GroupTerm
	Shards []state.GroupTerm

	Fewer     int
	Unflushed int
	Older     int
	Empty     int
	Untouched int

	Missing []state.NodeID
	Failed  []state.NodeID
	Newer   []state.NodeID
	Drives  []string
	Losses  []Loss

	// Incomplete are those of Empty that continue with a copy which may lack flushed writes.
	// Overruled are the nodes that have disputed a group, and whose copy it gives up.
	Incomplete int
	Overruled  []state.NodeID

	// Decided are the disputed groups that keep their members. No other count includes them.
	Decided int
	layers  layerLosses

	// Unrecorded says that an older copy is from below level 6, or disputes without being in
	// Group.Old. The map then does not know what the collector has merged since.
	Unrecorded bool

	// Lacks are for the command.
	Lacks []state.Lack
}

// lacks are the copies that nodes in service report to have lost.
func (f *Facts) lacks() (list []state.Lack) {
	for _, n := range f.Map.Nodes {
		r := f.report(n.ID)
		if r == nil {
			continue
		}
		l := state.Lack{Node: n.ID, Doubts: r.Doubts, Groups: slices.Concat(r.Lacks, r.LacksOld),
			NoDrive: len(r.Drives) > 0 && !slices.ContainsFunc(r.Drives, func(d Drive) bool { return !d.Absent() })}
		if len(l.Groups) > 0 || l.NoDrive {
			list = append(list, l)
		}
	}
	return list
}

// Loss is what a forced recovery takes from a VDI or a snapshot: bytes of its size, written or not.
type Loss struct {
	VDI       string    `json:"vdi"`
	Size      uint64    `json:"size"`
	Unflushed uint64    `json:"unflushed" description:"may lack unflushed writes"`
	Older     uint64    `json:"older" description:"returns to its content between olderFrom and olderTo"`
	OlderFrom time.Time `json:"olderFrom,omitzero"`
	OlderTo   time.Time `json:"olderTo,omitzero"`
	Gone      uint64    `json:"gone" description:"reads as zeros"`

	Undecodable uint64 `json:"undecodable,omitempty" description:"reads of its encoded blocks may fail"`

	Restored uint64 `json:"restored,omitempty" description:"lost writes that come back from a disputing copy"`
	Replaced uint64 `json:"replaced,omitempty" description:"later writes that these replace, at most"`
	GivenUp  uint64 `json:"givenUp,omitempty" description:"lost writes that only a disputing copy has, and that are given up"`

	Mixed    bool      `json:"mixed,omitempty" description:"its objects may be of different times"`
	Snapshot string    `json:"snapshot,omitempty" description:"of a working VDI: its newest snapshot that stays as it was taken"`
	Taken    time.Time `json:"taken,omitzero" description:"the time of that snapshot"`
	Backup   time.Time `json:"backup,omitzero" description:"of a working VDI: the time of its newest backup"`
}

// fate is what force makes of a group.
type fate struct {
	state.Fate
	left  time.Time // when an older copy left the in-sync set
	index uint64    // and at which map index: see state.Setbacks

	undecodable bool
	disputed    bool
}

// noteNode adds a node to a sorted list.
func noteNode(list *[]state.NodeID, id state.NodeID) {
	if i, found := slices.BinarySearch(*list, id); !found {
		*list = slices.Insert(*list, i, id)
	}
}

// planShards adds the groups with stripes that cannot be decoded.
func (p *ForcePlan) planShards(m *state.Map, unreadable map[state.GroupID]bool, fates map[state.GroupID]fate) {
	for _, g := range m.Groups {
		f, forced := fates[g.ID]
		if f.Fate == state.Older && len(g.Holders) > 0 { // its stripes may have been deleted since
			f.undecodable = true
			fates[g.ID] = f
		}
		if forced && f.Fate == state.Untouched || !m.Undecodable(g) && !unreadable[g.ID] {
			continue
		}
		f.undecodable = true
		fates[g.ID], p.Shards = f, append(p.Shards, state.GroupTerm{Group: g.ID, Term: g.Term})
		for _, id := range g.Holders {
			if id != state.NoNode && !m.Node(id).Up {
				noteNode(&p.Missing, id)
			}
		}
	}
}

// PlanForce says what a forced recovery would do now. Where a report is missing, the loss is an
// upper bound (H2).
func PlanForce(f Facts) ForcePlan {
	p, fates := planGroups(f)
	if p.Unflushed+p.Older+p.Empty+p.Decided+len(p.Shards) == 0 {
		return p
	}
	m, back, disputed := f.Map, state.Setbacks{}, false
	for id, f := range fates {
		disputed = disputed || f.disputed
		if f.Fate == state.Older || f.Fate == state.Empty {
			back[id] = f.index
		}
	}
	alters, arrived := m.Alters(back), m.Arrivals()
	for _, v := range m.VDIs {
		if v.State == state.Deleted {
			continue
		}
		l := lossOf(m, v, fates, arrived(v))
		if v.SnapID != 0 && !alters(v) {
			l = Loss{VDI: l.VDI, Size: l.Size, Undecodable: l.Undecodable}
		}
		if v.SnapID == 0 && (l.Older+l.Gone > 0 || p.layers.of(m, v) != layerLoss{}) {
			l.noteConsistent(m, v, func(snap *state.VDI) bool { return alters(snap) || p.layers.of(m, snap) != layerLoss{} })
		}
		lost := p.layers.of(m, v)
		l.Restored, l.Replaced, l.GivenUp = lost.restored, lost.replaced, lost.givenUp
		if (disputed || p.Decided > 0) && l.Backup.After(l.OlderFrom) { // it may have read the faulty copy
			l.Backup = time.Time{}
		}
		if l.Unflushed+l.Older+l.Gone+l.Undecodable+l.Restored+l.GivenUp > 0 {
			p.Losses = append(p.Losses, l)
		}
	}
	return p
}

// noteConsistent finds what an operator can return to instead of what is left of a working VDI.
func (l *Loss) noteConsistent(m *state.Map, v *state.VDI, alters func(*state.VDI) bool) {
	l.Backup = v.LastBackup
	for _, snap := range slices.Backward(m.Snapshots(v.Name)) {
		if !alters(snap) && !state.IsAltered(m.OriginOf(snap)) {
			l.Snapshot, l.Taken = snap.Address(), snap.Frozen
			return
		}
	}
}

// planGroups is PlanForce without the losses of each VDI, which take a visit to every object.
func planGroups(f Facts) (ForcePlan, map[state.GroupID]fate) {
	p, fates := ForcePlan{Groups: []state.GroupTerm{}}, map[state.GroupID]fate{}
	m, lacks, unreadable := f.Map, f.lacks(), map[state.GroupID]bool{}
	fateOf, back, inDoubt := m.Fates(inService(m), lacks), state.Setbacks{}, f.inDoubt()
	p.Lacks = lacks
	for _, s := range f.drives(Missing) {
		p.Drives = append(p.Drives, f.name(s))
	}
	counts := [...]*int{state.Untouched: &p.Untouched, state.Fewer: &p.Fewer, state.Unflushed: &p.Unflushed, state.Older: &p.Older, state.Empty: &p.Empty}
	for _, g := range f.count() {
		unreadable[g.ID] = g.led.Unreadable+g.led.Unmovable > 0
		complete := true
		for _, b := range g.InSync {
			if !m.InService(b) {
				noteNode(&p.Missing, b.Node)
				complete = false
			}
		}
		isLost := g.Lost() || g.standing() == lost // its primary has not said so, or cannot
		if complete && !isLost && !g.Narrowed() {
			continue
		}
		what, set, left := fateOf(g.Group)
		switch {
		case (what == state.Older || what == state.Empty) && p.noteDoubts(g.Group, set, inDoubt[g.ID]):
		case g.Lost():
			noteNode(&p.Failed, g.Primary.Node)
		case isLost:
			noteNode(&p.Failed, g.lacking[0])
		}
		back.Add(g.Group, what, set)
		p.Unrecorded = p.Unrecorded || what == state.Older && back[g.ID] == 0
		fates[g.ID], p.Groups = fate{Fate: what, left: left, index: back[g.ID], disputed: len(g.Disputed) > 0}, append(p.Groups, state.GroupTerm{Group: g.ID, Term: g.Term})
		if g.Narrowed() && (what == state.Fewer || what == state.Unflushed) {
			p.planDecision(m, g.Group)
			continue
		}
		if *counts[what]++; what != state.Older && what != state.Empty {
			continue
		}
		term := uint64(0) // of the copy that the group continues with
		for _, c := range g.Old {
			if slices.Contains(set, m.Current(c.Node)) {
				term = max(term, c.Term)
			}
		}
		for _, c := range g.Old {
			if !m.Node(c.Node).Up && c.Term > term {
				noteNode(&p.Newer, c.Node)
			}
		}
	}
	p.planShards(m, unreadable, fates)
	return p, fates
}

// lossOf adds up a VDI's objects. arrived is its result of state.Map.Arrivals.
func lossOf(m *state.Map, v *state.VDI, fates map[state.GroupID]fate, arrived uint64) Loss {
	const objectsMax = 1 << 20 // only the first 4 TiB are counted
	l := Loss{VDI: v.Address(), Size: v.Size}
	var index uint64 // of the last older object
	for i := range min((v.Size+objectBytes-1)/objectBytes, objectsMax) {
		id, bytes := m.GroupFor(v, uint32(i)), min(objectBytes, v.Size-i*objectBytes)
		f := fates[id]
		if f.Fate == state.Older && (arrived > f.index || id.Pool() != v.Pool) {
			f.Fate = state.Empty // the copy may be from before a fill or a transfer brought the object
		}
		if f.undecodable && f.Fate != state.Empty {
			l.Undecodable += bytes
		}
		switch f.Fate {
		case state.Unflushed:
			l.Unflushed += bytes
		case state.Empty:
			l.Gone += bytes
		case state.Older:
			l.Mixed, index = l.Mixed || l.Older > 0 && f.index != index, f.index
			if l.Older += bytes; l.OlderFrom.IsZero() || f.left.Before(l.OlderFrom) {
				l.OlderFrom = f.left
			}
			if f.left.After(l.OlderTo) {
				l.OlderTo = f.left
			}
		}
	}
	l.Mixed = l.Mixed || !l.OlderFrom.Equal(l.OlderTo) || l.Older+l.Gone > 0 && max(l.Older, l.Gone) < min(v.Size, objectsMax*objectBytes)
	return l
}

// Warning describes the plan for the operator who has to confirm it.
func (p *ForcePlan) Warning(m *state.Map) string {
	var text []string
	nodes := func(ids []state.NodeID, format string) {
		var addrs []string
		for _, id := range ids {
			if n := m.Node(id); n != nil {
				addrs = append(addrs, n.Addr)
			}
		}
		if len(ids) > 0 {
			text = append(text, fmt.Sprintf(format, strings.Join(addrs, ", ")))
		}
	}
	groups := func(n int, format string) {
		if n > 0 {
			text = append(text, fmt.Sprintf(format, n))
		}
	}
	waiting := map[state.GroupTerm]bool{}
	for _, g := range slices.Concat(p.Groups, p.Shards) {
		waiting[g] = true
	}
	if len(p.Drives) > 0 {
		text = append(text, "First try to mount "+strings.Join(p.Drives, ", ")+": that may bring the data back without loss.")
	}
	nodes(p.Missing, fmt.Sprint(len(waiting))+" groups wait for %s. If these nodes can still be started, start them instead.")
	nodes(p.Failed, "The only copies of some groups were on failed drives of %s.")
	nodes(p.Newer, "Start %s first: newer copies than those in service are there.")
	groups(p.Fewer, "%d groups will continue with fewer copies; they lose nothing unless more nodes fail.")
	groups(p.Unflushed, "%d groups will continue with the nodes that returned; unflushed writes may be lost.")
	groups(p.Decided, "%d groups will end their dispute. In them, only the blocks listed below are concerned; all other writes stay.")
	groups(p.Older, "%d groups will continue with older copies: later writes ARE LOST PERMANENTLY.")
	if p.Unrecorded {
		text = append(text, "These copies are from before level 6 or of an unknown age, so data that a VDI inherited there from a snapshot deleted since is lost too.")
	}
	if p.Older > 0 && slices.ContainsFunc(m.Pools, func(p *state.Pool) bool { return p.Code.Encodes() }) {
		text = append(text, "With compression or an erasure code, an older copy may also lose blocks that were not written since.")
	}
	nodes(p.Overruled, "The flushed writes that only %s kept ARE LOST PERMANENTLY; to continue with them, it must run with all its drives.")
	groups(p.Incomplete, "%d groups will continue with incomplete copies: the flushed writes that these lack ARE LOST PERMANENTLY. Nothing tells which, so all their data is listed.")
	groups(p.Empty-p.Incomplete, "No node in service is known to have a copy of %d groups. They will continue EMPTY, or with whatever is found: writes to them ARE LOST PERMANENTLY.")
	groups(len(p.Shards), "%d groups have too few shards left: encoded blocks that cannot be decoded ARE LOST PERMANENTLY, and reads of them fail until they are overwritten.")
	groups(p.Untouched, "%d groups will keep waiting: none of their nodes is in service with a drive that works. Drain these nodes to assign the groups to others.")
	if len(p.Losses) > 0 {
		text = append(text, "\n"+p.Affected()+"\n")
	}
	return strings.Join(text, " ")
}

// Affected lists the first losses, a line each.
func (p *ForcePlan) Affected() string {
	const linesMax = 20
	text := "Affected VDIs (the sizes include unwritten space):"
	if !slices.ContainsFunc(p.Losses, func(l Loss) bool { return l.Unflushed+l.Older+l.Gone+l.Undecodable > 0 }) {
		text = "Affected VDIs:"
	}
	gone := " gone, which read as zeros"
	if p.Incomplete > 0 {
		gone = " of which any part may be outdated, unreadable or gone"
	}
	for _, l := range p.Losses[:min(len(p.Losses), linesMax)] {
		parts := l.decided()
		add := func(bytes uint64, what string) {
			if bytes > 0 {
				parts = append(parts, units.Human(bytes)+what)
			}
		}
		when := slices.Compact([]string{l.OlderFrom.Local().Format(time.DateTime), l.OlderTo.Local().Format(time.DateTime)})
		if l.OlderFrom.IsZero() {
			when = []string{"an unknown time"}
		}
		add(l.Unflushed, " without unflushed writes")
		add(l.Older, " as of "+strings.Join(when, " to "))
		add(l.Gone, gone)
		add(l.Undecodable, " where encoded blocks may be unreadable")
		text += fmt.Sprintf("\n  %s (%s): %s", l.VDI, units.Human(l.Size), strings.Join(parts, ", "))
		if l.Mixed && l.Older == l.Size { // not if the node missed all writes from one moment on
			text += "; it may be a mix of times"
		} else if l.Mixed {
			text += "; it will be a mix of times"
		}
		text += l.consistent()
	}
	if more := len(p.Losses) - linesMax; more > 0 {
		text += fmt.Sprintf("\n  and %d more", more)
	}
	return text
}

// consistent names what is left of one moment of a working VDI, on a line of its own.
func (l Loss) consistent() string {
	var list []string
	if l.Snapshot != "" {
		list = append(list, fmt.Sprintf("its snapshot %s of %s", l.Snapshot, l.Taken.Local().Format(time.DateTime)))
	}
	if !l.Backup.IsZero() {
		list = append(list, "its backup of "+l.Backup.Local().Format(time.DateTime))
	}
	if len(list) == 0 {
		return ""
	}
	return "\n    still consistent: " + strings.Join(list, ", and ")
}

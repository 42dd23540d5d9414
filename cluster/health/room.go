package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// This file has the findings about space, and their remedies.

// want is a node that needs more room on drives of a class; "": of any.
type want struct {
	node  state.NodeID
	class string
}

// findFullDrives needs no current map.
func (v *View) findFullDrives() {
	for _, s := range v.drives(Working, Removing) {
		d := v.drive(s)
		if !d.Near && !d.Full {
			continue
		}
		code, groups := DriveNearFull, v.writtenTo(s.Node, d)
		if d.Full && (len(groups) > 0 || v.Stale) {
			code = DriveFull
		} else {
			groups = nil
		}
		text := fmt.Sprintf("%s has %s of %s left", v.name(s), units.Human(d.Free), units.Human(d.Size))
		if d.Full && d.Free > 0 && state.Full(state.Writable(int64(d.Free))) {
			text += ", and writes stop at " + units.Human(state.WriteMargin)
		} else if d.lacksInodes() {
			text += ", but no inodes"
		}
		if f := v.add(Key{code, s}, text, groups...); code == DriveNearFull {
			f.Extent = percentOf(d.Size-min(d.Free, d.Size), d.Free)
		}
	}
}

// writtenTo lists the groups whose writes may go to a drive. Reports name only its pools.
func (v *View) writtenTo(id state.NodeID, d *Drive) (list []state.GroupID) {
	shares := v.Reports[id].Shares
	for i := range v.groups {
		g := &v.groups[i]
		if slices.Contains(g.copies, id) && (len(shares) == 0 || slices.ContainsFunc(shares, func(s Share) bool {
			return s.Pool == g.pool.ID && (s.Drive == d.ID || s.Drive == "") && s.Groups+s.Leaving > s.Coming
		})) {
			list = append(list, g.ID)
		}
	}
	return list
}

func (v *View) findSpace() {
	if v.Shortages = shortagesOf(v.Facts); len(v.Shortages) > 0 {
		v.add(Key{Code: NoSpaceToCopy}, SpaceMissing(v.Shortages)+v.fillLimit())
	}
	v.Space = SpaceOf(v.Facts)
	if list := v.Space.Warnings(); len(list) > 0 {
		f := v.add(Key{Code: SpaceLow}, strings.Join(list, "; "))
		for _, p := range v.Space.Pools {
			f.Extent = max(f.Extent, percentOf(p.Used, p.Available+p.FromTrash))
		}
	}
}

// fillLimit explains why space can be missing on drives that are not full.
func (v *View) fillLimit() string {
	if len(v.Shortages[0].Drives) == 0 {
		return ""
	}
	return "; copies stop at the fill limit, which keeps room for guests"
}

// wants lists where more room would help against a finding.
func (v *View) wants(k Key) (list []want) {
	add := func(w want) {
		if n := v.Map.Node(w.node); n != nil && n.Up && !slices.Contains(list, w) {
			list = append(list, w)
		}
	}
	switch k.Code {
	case DriveFull, DriveNearFull:
		if d := v.drive(k.Subject); d != nil && v.Find(k) != nil {
			add(want{k.Subject.Node, v.classInUse(d.Class)})
		}
	case SpaceLow:
		for _, p := range v.Space.Pools {
			for _, d := range p.low {
				add(want{d.node.ID, v.classInUse(d.Class)})
			}
			if p.endsSoon() {
				add(want{p.first.node.ID, v.classInUse(p.first.Class)})
			}
		}
		if len(list) == 0 && len(v.Space.short) > 0 {
			add(v.Space.short[0])
		}
	default:
		for _, s := range v.Shortages {
			add(want{s.Node, s.Class})
		}
	}
	return list
}

// classInUse returns a class if a pool asks for it, and "" otherwise.
func (f *Facts) classInUse(class string) string {
	if slices.ContainsFunc(f.Map.LivePools(), func(p *state.Pool) bool { return p.Class == class }) {
		return class
	}
	return ""
}

// roomRounds is how often a remedy may grow: room in one place can show its lack in another.
const roomRounds = 4

// offerWithRoom is offer with new drives before the steps, wherever space would be missing.
func (p *planner) offerWithRoom(lost []Subject, steps ...Op) bool {
	var added []Op
	for range roomRounds {
		settled := p.settled(lost, slices.Concat(added, steps, []Op{{Kind: Wait}}))
		if settled == nil {
			return false
		}
		if len(added) > 0 && p.endsIn(settled) {
			return p.offer(lost, slices.Concat(added, steps)...)
		}
		wants := settled.wants(p.key)
		if len(added) == 0 && len(wants) == 0 && p.key.Code.Topic() != OnStatus {
			wants = p.wants(p.key)
		}
		if len(wants) == 0 {
			return false
		}
		for _, w := range wants {
			added = append(added, Op{AddDrive, OfNode(w.node), w.class})
		}
	}
	return false
}

// higherFillLimits are the values that a remedy may set. Each costs a trial.
var higherFillLimits = []int{state.DefaultFillLimit, 95, 97, 99}

// offerFillLimit offers the lowest limit with which a rebuild that waits for space restores all
// copies. Moves that only balance the cluster are no reason to take the guests' room.
func (p *planner) offerFillLimit(lost []Subject) {
	missing := Key{Code: CopiesMissing}
	if p.Find(missing) == nil || p.onlyBest && len(p.list) > 0 {
		return
	}
	if waited := p.settled(lost, []Op{{Kind: Wait}}); waited == nil || len(waited.Shortages) == 0 || waited.Find(missing) == nil {
		return
	}
	for _, limit := range higherFillLimits {
		if limit <= p.Map.Settings.FillLimitPercent() {
			continue
		}
		raise := Op{Kind: SetFillLimit, Arg: fmt.Sprint(limit)}
		if settled := p.settled(lost, []Op{raise}); settled != nil && settled.Find(missing) == nil && p.offer(lost, raise) {
			return
		}
	}
}

// offerClass is for a node that has lost its last drive of a class. Its replacement may be there
// already, with the class that was detected.
func (p *planner) offerClass() {
	var steps []Op
	for _, s := range p.Shortages {
		r := p.Reports[s.Node]
		if r == nil || s.Class == "" || len(s.Drives) > 0 {
			continue
		}
		var emptiest *Drive
		for i := range r.Drives {
			if d := &r.Drives[i]; d.State == Working && len(r.Drives) > 1 && (emptiest == nil || d.Data <= emptiest.Data) {
				emptiest = d
			}
		}
		if emptiest != nil {
			steps = append(steps, Op{SetClass, OfDrive(s.Node, emptiest.Path), s.Class})
		}
	}
	p.offer(nil, steps...)
}

// holdsLittle reports whether VDIs take less than a tenth of the used space of a drive's file
// system. Moving them elsewhere would then gain little.
func (f *Facts) holdsLittle(d *Drive) bool {
	data := d.Data
	for _, r := range f.Reports {
		for i := range r.Drives {
			if o := &r.Drives[i]; o != d && o.FileSystem != "" && o.FileSystem == d.FileSystem {
				data += o.Data
			}
		}
	}
	return data < (d.Size-min(d.Size, d.Free))/10
}

// makeRoom is for the findings about space.
func (p *planner) makeRoom() {
	if d := p.drive(p.key.Subject); d != nil && p.holdsLittle(d) {
		p.manual("remove the files of other programs from " + p.name(p.key.Subject) + ", where VDIs take only " + units.Human(d.Data))
		if d.Data == 0 && len(p.writtenTo(p.key.Subject.Node, d)) == 0 {
			return // nothing else gains any room there
		}
	}
	p.offerClass()
	if !p.offerWithRoom(nil) {
		for _, w := range p.wants(p.key) { // it helps, even if it is not enough
			p.advise(Op{AddDrive, OfNode(w.node), w.class})
			break
		}
	}
	if p.key.Code == NoSpaceToCopy {
		p.offerFillLimit(nil)
	}
	if !slices.ContainsFunc(p.Shortages, func(s Shortage) bool { return len(s.Drives) == 0 }) || len(p.list) == 0 {
		p.advise(Op{Kind: DeleteVDIs})
	}
}

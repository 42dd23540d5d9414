package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Verdict is the outcome of Try.
type Verdict struct {
	Answer Answer
	// Refusal says why the answer is not Yes. It is a *Refusal, or the cluster map's own error.
	Refusal error

	settled Facts
}

// Settled is the view when the operations are done and all data has moved. The answer must be Yes.
func (v Verdict) Settled() *View { return (&View{Facts: v.settled}).counted() }

// Try applies operations to a copy of the facts (H3). After each, the cluster moves what it can.
// Commands go through state.Map.Apply. A node or a drive that returns is assumed to have its data.
func Try(f Facts, ops ...Op) Verdict { return tryWithout(f, nil, ops) }

// tryWithout is Try after the leader has given up those of the lost nodes that are down.
func tryWithout(f Facts, lost []Subject, ops []Op) Verdict {
	t := &trial{Facts: f}
	t.Own, t.Peers = nil, nil // a trial cannot foresee what nodes observe
	t.Reports = maps.Clone(f.Reports)
	if t.Reports == nil {
		t.Reports = map[state.NodeID]*Report{}
	}
	if t.sizes == nil {
		t.sizes = f.inventory().sizes
	}
	for _, s := range lost {
		if n := t.Map.Node(s.Node); s.Kind == KindNode && !n.Out && n.VNodes > 0 {
			t.command(state.Command{NodeOut: &state.NodeOut{Node: n.ID, Out: true, IfDown: true}}) // the last node stays
			t.endStalls()                                                                          // jobs may wait for that node
		}
	}
	for _, op := range ops {
		if err := t.do(op); err != nil {
			return Verdict{Answer: answerOf(err), Refusal: err}
		}
		if op.Kind != Wait {
			t.endStalls()
		}
		t.settle()
	}
	return Verdict{settled: t.Facts}
}

// trial is a copy of the facts that operations change. It shares all that stays the same.
type trial struct{ Facts }

func (t *trial) do(op Op) error {
	id := op.Subject.Node
	if n := t.Map.Node(id); (op.Subject.Kind == KindNode || op.Subject.Kind == KindDrive) && (n == nil || n.Removed) {
		return fmt.Errorf("no node %d", id)
	}
	switch op.Kind {
	case Start, JoinRescue, Wait, Manual:
		if op.Subject.Kind == KindNode && !t.Map.Node(id).Up {
			t.start(id)
		}
	case Stop:
		return t.stop(id)
	case Mount, ReturnDrive:
		return t.mount(op.Subject)
	case AddNode:
		return t.addNode(op.Arg)
	case AddDrive:
		return t.addDrive(id, op.Arg)
	case SetClass:
		return t.setClass(op.Subject, op.Arg)
	case Drain, Undrain:
		return t.command(state.Command{NodeOut: &state.NodeOut{Node: id, Out: op.Kind == Drain, Drain: op.Kind == Drain}})
	case RemoveNode:
		if err := t.mayRemove(id, t.count()); err != nil {
			return err
		}
		delete(t.Reports, id)
		return t.command(removal(id))
	case RemoveDrive:
		return t.removeDrive(op.Subject)
	case Force:
		return t.force()
	case SetMinCopies:
		return t.command(state.Command{Set: &state.Set{Key: "min-copies", Value: op.Arg}})
	case SetFillLimit:
		return t.setFillLimit(op.Arg)
	default:
		return fmt.Errorf("the outcome of %q cannot be foreseen", op.Kind)
	}
	return nil
}

func (t *trial) command(c state.Command) error {
	c.Time = t.Now
	next, err := apply(t.Map, c)
	if err == nil {
		t.Map = next
	}
	return err
}

// editMap returns the trial's map, whose lists of nodes and groups may be changed.
func (t *trial) editMap() *state.Map {
	m := *t.Map
	m.Nodes, m.Groups = slices.Clone(m.Nodes), slices.Clone(m.Groups)
	t.Map = &m
	return t.Map
}

func (t *trial) editNode(id state.NodeID) *state.Node {
	m := t.editMap()
	m.Nodes[id] = new(*m.Nodes[id])
	return m.Nodes[id]
}

func (t *trial) editReport(id state.NodeID) *Report {
	r := *cmp.Or(t.Reports[id], new(Report))
	r.Drives, r.Led = slices.Clone(r.Drives), slices.Clone(r.Led)
	t.Reports[id] = &r
	return &r
}

// editLed changes every primary's report.
func (t *trial) editLed(edit func(*Led)) {
	for id, r := range t.Reports {
		if len(r.Led) > 0 {
			r = t.editReport(id)
			for i := range r.Led {
				edit(&r.Led[i])
			}
		}
	}
}

// endStalls assumes that an operation has removed the jobs' obstacles.
func (t *trial) endStalls() {
	for id, r := range t.Reports {
		if len(r.Stalls) > 0 {
			t.editReport(id).Stalls = nil
		}
	}
	t.editLed(func(l *Led) { l.Problem = "" })
}

func (t *trial) start(id state.NodeID) {
	n := t.editNode(id)
	n.Up, n.Ended = true, false
	t.editReport(id).Lease = true
	t.regain(id)
}

// readmit gives data to a node again that was given up, because it was down or had no drive.
func (t *trial) readmit(id state.NodeID) {
	if n := t.Map.Node(id); n.Up && n.Out && !n.Draining {
		t.command(state.Command{NodeOut: &state.NodeOut{Node: id}})
	}
}

// regain has the data count again that waits for a node or its drives.
func (t *trial) regain(id state.NodeID) {
	t.readmit(id)
	m := t.editMap()
	for i, g := range m.Groups {
		if g.Lost() && slices.ContainsFunc(g.InSync, func(b state.Member) bool { return b.Node == id }) {
			m.Groups[i] = new(*g)
			m.Groups[i].NoCopy = 0
		}
	}
	t.editLed(func(l *Led) {
		if g := m.Group(l.Group); g != nil && slices.Contains(g.Holders, id) {
			l.Unreadable, l.Unmovable = 0, 0
		}
	})
}

func (t *trial) stop(id state.NodeID) error {
	if o := (&View{Facts: t.Facts}).counted().StopObstacles(id); len(o.Reasons) > 0 {
		return &Refusal{Text: strings.Join(o.Reasons, "; ")}
	}
	delete(t.Reports, id)
	ended := t.Map.Current(id)
	others := slices.DeleteFunc(inService(t.Map), func(b state.Member) bool { return b == ended })
	return t.command(state.Command{Ended: &state.Ended{Members: []state.Member{ended}, Leased: others}})
}

func (t *trial) mount(s Subject) error {
	if t.drive(s) == nil {
		return fmt.Errorf("there is no %s", t.name(s))
	}
	t.editReport(s.Node).Lacks = nil
	t.drive(s).State = Working
	t.regain(s.Node)
	return nil
}

// addNode adds a node in a zone of its own, as large as the largest.
func (t *trial) addNode(class string) error {
	id, drive := t.Map.NextNode, t.newDrive(class)
	name := fmt.Sprint("new-", id)
	trust := t.Map.Trust // a real node would join with a token
	t.editMap().Trust = nil
	err := t.command(state.Command{Register: &state.Register{UUID: name, Addr: name, VNodes: state.DefaultVNodes, Inc: 1, Disk: drive.Bytes, Disks: []state.Disk{drive}}})
	if t.editMap().Trust = trust; err == nil {
		t.editNode(id).Up = true
		r := t.editReport(id)
		r.Lease, r.Drives = true, []Drive{emptyDrive(drive)}
	}
	return err
}

func (t *trial) addDrive(id state.NodeID, class string) error {
	drive, n := t.newDrive(class), t.Map.Node(id)
	disks := append(slices.Clip(n.Disks), drive)
	if err := t.command(state.Command{Disks: &state.Disks{By: t.Map.Current(id), Disks: disks, FixedVNodes: n.FixedVNodes}}); err != nil {
		return err
	}
	r := t.editReport(id)
	r.Drives = append(r.Drives, emptyDrive(drive))
	t.gainRoom(OfDrive(id, drive.UUID))
	return nil
}

func (t *trial) setClass(s Subject, class string) error {
	if t.drive(s) == nil {
		return fmt.Errorf("there is no %s", t.name(s))
	}
	if err := t.command(state.Command{SetClass: &state.SetClass{Disk: t.drive(s).ID, Class: class}}); err != nil {
		return err
	}
	t.editReport(s.Node)
	t.drive(s).Class = class
	t.gainRoom(s)
	return nil
}

// newDrive is as large as the largest node, and not so small that its overhead fills it.
func (t *trial) newDrive(class string) state.Disk {
	drive, count := state.Disk{Class: class, Bytes: 1 << 30}, 0
	for _, n := range t.Map.Nodes {
		drive.Bytes, count = max(drive.Bytes, n.Disk), count+len(n.Disks)
	}
	drive.UUID = fmt.Sprint("new-drive-", count)
	return drive
}

func emptyDrive(d state.Disk) Drive {
	return Drive{ID: d.UUID, Path: d.UUID, Class: d.Class, Size: d.Bytes, Free: d.Capacity() + state.WriteMargin, Writable: int64(d.Capacity())}
}

func (t *trial) removeDrive(s Subject) error {
	d := t.drive(s)
	if d == nil {
		return fmt.Errorf("there is no %s", t.name(s))
	}
	if d.Absent() {
		if err := t.mayGiveUp(s, t.count()); err != nil {
			return err
		}
	}
	r := t.editReport(s.Node)
	r.Drives = slices.DeleteFunc(r.Drives, func(d Drive) bool { return d.Path == s.Name })
	if !slices.ContainsFunc(r.Drives, func(d Drive) bool { return d.State == Working }) {
		return fmt.Errorf("%s is the node's last drive", t.name(s))
	}
	return nil
}

func (t *trial) force() error {
	p, _ := planGroups(t.Facts)
	if err := t.command(state.Command{Force: &state.Force{Groups: p.Groups, Shards: p.Shards, Lacks: p.Lacks, Leased: inService(t.Map)}}); err != nil {
		return err
	}
	forced := map[state.GroupID]bool{}
	for _, g := range p.Groups {
		forced[g.Group] = true
	}
	for id, r := range t.Reports {
		t.editReport(id).Lacks = slices.DeleteFunc(slices.Clone(r.Lacks), func(g state.GroupID) bool { return forced[g] })
	}
	t.editLed(func(l *Led) { l.Lost, l.Unreadable, l.Unmovable = l.Lost+l.Unreadable, 0, 0 })
	return nil
}

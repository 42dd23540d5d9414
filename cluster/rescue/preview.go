package rescue

import (
	"cmp"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Preview says what a rescue would do.
type Preview struct {
	Cluster   string    `json:"cluster" description:"the identity that the rescue replaces"`
	Survivors []Node    `json:"survivors"`
	Lost      []Node    `json:"lost" description:"the nodes that are given up"`
	MapTime   time.Time `json:"mapTime" description:"of the last change that the survivors know"`
	AsOf      time.Time `json:"asOf,omitzero" description:"set if the lost nodes had a quorum of their own: writes after this time may be only on them"`
	Complete  bool      `json:"complete" description:"the lost nodes could change nothing without the survivors"`
	Begun     bool      `json:"begun" description:"this rescue was interrupted, and would be continued"`
	Forked    bool      `json:"forked,omitempty" description:"the lost nodes have another history, as after a restore from old images"`
	Level     int       `json:"level" description:"of the cluster; a rescue raises it to at least 3"`

	Groups   Groups        `json:"groups"`
	VDIs     []VDI         `json:"vdis" description:"VDIs and snapshots, the worst fate first"`
	MoreVDIs int           `json:"moreVDIs,omitempty" description:"how many the list leaves out"`
	Layers   []state.Layer `json:"layers,omitempty" description:"data of VDIs that the cluster map does not know"`
	Users    []string      `json:"users,omitempty" description:"tokens of theirs that were revoked after mapTime work again"`
}

// Node is a survivor or a lost node.
type Node struct {
	ID        state.NodeID `json:"id"`
	Addr      string       `json:"addr"`
	Name      string       `json:"name,omitempty"`
	Voter     bool         `json:"voter"`
	Founder   bool         `json:"founder,omitempty" description:"the cluster map comes from its log"`
	NoLog     bool         `json:"noLog,omitempty"`
	LostDrive bool         `json:"lostDrive,omitempty" description:"it lacks copies that the preview counts on"`
}

// Groups counts placement groups by the best copy that a survivor has.
type Groups struct {
	Intact  int `json:"intact" description:"a survivor is in sync"`
	Older   int `json:"older" description:"a survivor has an older copy"`
	Missing int `json:"missing" description:"no survivor has a copy"`
	// ReadOnly are intact, but writes wait because fewer than min-copies nodes are left.
	ReadOnly int `json:"readOnly" description:"intact, but fewer than min-copies nodes are left"`
	// Undecodable are counted above too.
	Undecodable int `json:"undecodable,omitempty" description:"fewer than K survivors hold their shards"`
}

// Fate is what the survivors have of a group, or the worst of that among a VDI's groups.
type Fate string

const (
	Intact  Fate = "intact"  // every flushed write
	Older   Fate = "older"   // an older copy, which is served after `sheep cluster recover force`
	Missing Fate = "missing" // nothing: requests wait for a lost node, or for force
	// Unconfirmed is in sync by the survivors' cluster map, which does not prove that it is intact:
	// the lost nodes may have continued without the survivors, or a survivor has lost a drive.
	Unconfirmed Fate = "unconfirmed"
)

// VDI is the fate of a VDI or a snapshot. The sizes count its address space, written or not.
type VDI struct {
	Name         string    `json:"name"`
	Size         uint64    `json:"size"`
	Fate         Fate      `json:"fate" enum:"intact,unconfirmed,older,missing"`
	OlderBytes   uint64    `json:"olderBytes,omitempty"`
	OlderSince   time.Time `json:"olderSince,omitzero" description:"writes after this time may be lost"`
	MissingBytes uint64    `json:"missingBytes,omitempty"`
	// UndecodableBytes make the fate Missing, too.
	UndecodableBytes uint64 `json:"undecodableBytes,omitempty" description:"where encoded blocks have too few shards"`
}

const (
	vdisMax     = 50_000 // keeps a preview within one message
	objectBytes = 4 << 20
	// objectsMax is how many objects of a VDI are looked at. Their groups are spread by a hash, so
	// the rest of a larger VDI is estimated from them.
	objectsMax = 1 << 16
)

// Preview describes the rescue, or returns the reason why it may not begin.
func (s *Survey) Preview() (Preview, error) {
	if err := s.check(); err != nil {
		return Preview{}, err
	}
	m, record, founder := s.Map, s.Record(time.Time{}), Founder(s.Reports)
	p := Preview{Cluster: m.Cluster, Lost: []Node{}, MapTime: m.LastChange(), Complete: record.Complete, Level: m.Level(), Layers: record.Layers}
	for _, n := range m.Nodes {
		node := Node{ID: n.ID, Addr: n.Addr, Name: n.Name, Voter: slices.Contains(s.Voters, n.UUID)}
		if i := slices.IndexFunc(s.Reports, func(r Report) bool { return r.UUID == n.UUID }); i >= 0 {
			r := s.Reports[i]
			node.Addr, node.Founder, node.NoLog, node.LostDrive = r.Addr, r.UUID == founder.UUID, r.End.Index == 0, r.LostDrive
			p.Survivors, p.Begun = append(p.Survivors, node), p.Begun || r.Plan != nil
		} else if !n.Removed {
			p.Lost = append(p.Lost, node)
		}
	}
	for _, u := range m.Access.Users {
		p.Users = append(p.Users, u.Name)
	}
	if len(p.Lost) > 0 && s.othersHadQuorum() {
		p.AsOf = s.lastServed(p.MapTime)
	}
	p.listVDIs(m, p.countGroups(m, record.Survivors))
	return p, nil
}

// othersHadQuorum reports whether a majority could commit changes that no survivor's log has. It
// may then have taken the survivors out of the in-sync sets, and accepted writes without them.
func (s *Survey) othersHadQuorum() bool {
	others := len(s.Voters)
	for _, r := range s.Reports {
		if slices.Contains(s.Voters, r.UUID) && r.End.Index != 0 {
			others--
		}
	}
	return others > len(s.Voters)/2
}

// lastServed is a time at which all survivors were still in service. A survivor that has restarted
// does not know one, and the cluster map's last change has to do.
func (s *Survey) lastServed(mapTime time.Time) time.Time {
	first := slices.MinFunc(s.Reports, func(a, b Report) int { return a.Served.Compare(b.Served) })
	if first.Served.After(mapTime) {
		return first.Served.UTC()
	}
	return mapTime
}

// loss describes a group that the survivors cannot serve completely.
type loss struct {
	copy   bool      // no survivor is in sync
	since  time.Time // when the best older copy left the in-sync set; zero if there is none
	shards bool      // fewer than K survivors are holders
	drive  bool      // every survivor that is in sync has lost a drive
}

func (p *Preview) countGroups(m *state.Map, survivors []state.NodeID) map[state.GroupID]loss {
	storing, complete := 0, map[state.NodeID]bool{}
	for _, n := range p.Survivors {
		complete[n.ID] = !n.LostDrive
	}
	for _, id := range survivors {
		if m.Node(id).VNodes > 0 {
			storing++
		}
	}
	losses := map[state.GroupID]loss{}
	for _, g := range m.Groups {
		holders := slices.DeleteFunc(slices.Clone(g.Holders), func(id state.NodeID) bool { return !slices.Contains(survivors, id) })
		if len(holders) < m.ShardsNeeded(g) {
			p.Groups.Undecodable++
			losses[g.ID] = loss{shards: true}
		}
		if !g.Lost() && slices.ContainsFunc(g.InSync, func(b state.Member) bool { return slices.Contains(survivors, b.Node) }) {
			p.Groups.Intact++
			if !slices.ContainsFunc(g.InSync, func(b state.Member) bool { return complete[b.Node] }) {
				losses[g.ID] = loss{shards: losses[g.ID].shards, drive: true}
			}
			if storing < m.Pool(g.ID.Pool()).MinCopies {
				p.Groups.ReadOnly++
			}
			continue
		}
		var best state.OldCopy
		for _, c := range g.Old {
			if c.Term > best.Term && slices.Contains(survivors, c.Node) {
				best = c
			}
		}
		if losses[g.ID] = (loss{copy: true, since: best.Left, shards: losses[g.ID].shards}); best.Left.IsZero() {
			p.Groups.Missing++
		} else {
			p.Groups.Older++
		}
	}
	return losses
}

func (p *Preview) listVDIs(m *state.Map, losses map[state.GroupID]loss) {
	p.VDIs = []VDI{}
	known := map[[2]uint64]VDI{} // members of a family with equal sizes share their fate
	for _, v := range m.VDIs {
		if v.State == state.Deleted {
			continue
		}
		key := [2]uint64{v.RootGen, v.Size}
		fate, ok := known[key]
		if !ok {
			fate = fateOf(m, v, losses)
			known[key] = fate
		}
		fate.Name = v.Address()
		if fate.Fate == Intact && v.State != state.Frozen && !p.AsOf.IsZero() { // a snapshot cannot have changed
			fate.Fate = Unconfirmed
		}
		p.VDIs = append(p.VDIs, fate)
	}
	order := []Fate{Missing, Older, Unconfirmed, Intact}
	slices.SortFunc(p.VDIs, func(a, b VDI) int {
		return cmp.Or(slices.Index(order, a.Fate)-slices.Index(order, b.Fate), cmp.Compare(a.Name, b.Name))
	})
	if len(p.VDIs) > vdisMax {
		p.VDIs, p.MoreVDIs = p.VDIs[:vdisMax], len(p.VDIs)-vdisMax
	}
}

func fateOf(m *state.Map, v *state.VDI, losses map[state.GroupID]loss) VDI {
	f := VDI{Size: v.Size, Fate: Intact}
	if len(losses) == 0 {
		return f
	}
	seen := min(v.Size, objectsMax*objectBytes)
	for at := uint64(0); at < seen; at += objectBytes {
		l, size := losses[m.GroupFor(v, uint32(at/objectBytes))], min(objectBytes, seen-at)
		if l.shards && (!l.copy || !l.since.IsZero()) {
			f.UndecodableBytes += size
		}
		switch {
		case l.drive:
			f.Fate = Unconfirmed
		case !l.copy:
		case l.since.IsZero():
			f.MissingBytes += size
		default:
			f.OlderBytes += size
			if f.OlderSince.IsZero() || l.since.Before(f.OlderSince) {
				f.OlderSince = l.since
			}
		}
	}
	scale := float64(v.Size) / float64(seen)
	f.OlderBytes, f.MissingBytes = uint64(float64(f.OlderBytes)*scale), uint64(float64(f.MissingBytes)*scale)
	f.UndecodableBytes = uint64(float64(f.UndecodableBytes) * scale)
	switch {
	case f.MissingBytes+f.UndecodableBytes > 0:
		f.Fate = Missing
	case f.OlderBytes > 0:
		f.Fate = Older
	}
	return f
}

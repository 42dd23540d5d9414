package monitor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Status is the cluster as this node sees it. It asks all nodes.
func (s *Monitor) Status(ctx context.Context) manage.Status {
	return s.statusWith(ctx, (*health.View).Explained)
}

// ShortStatus is Status with fewer remedies: see health.View.Short.
func (s *Monitor) ShortStatus(ctx context.Context) manage.Status {
	return s.statusWith(ctx, (*health.View).Short)
}

// StatusOf is Status for nodes that have answered already.
func (s *Monitor) StatusOf(m *state.Map, nodes []manage.Node, loads map[string]traffic.Load) manage.Status {
	return s.statusOf(m, nodes, loads, (*health.View).Explained)
}

func (s *Monitor) statusWith(ctx context.Context, findings func(*health.View) []health.Finding) manage.Status {
	m := s.node.Map()
	if !m.Formatted() && s.node.Cluster() == "" {
		return s.statusOf(m, nil, nil, findings)
	}
	nodes := s.Nodes(ctx)
	var loads map[string]traffic.Load
	// A node that does not answer would delay the status a second time.
	if !slices.ContainsFunc(nodes, func(n manage.Node) bool { return n.Self == nil && m.InService(m.Current(n.ID)) }) &&
		slices.ContainsFunc(nodes, func(n manage.Node) bool { return n.Self != nil && n.Self.Strain != nil && n.Self.Strain.Short() }) && m.Formatted() {
		loads = s.Traffic(ctx)
	}
	return s.statusOf(m, nodes, loads, findings)
}

// busiest returns the VDI that moves the most bytes.
func busiest(m *state.Map, loads map[string]traffic.Load) (most health.Busy) {
	for name, l := range loads {
		if bytes := l.Read.Bytes + l.Write.Bytes; bytes > most.Bytes && m.Working(name) != nil {
			most = health.Busy{Name: name, Bytes: bytes}
		}
	}
	return most
}

// statusOf sums up the map and the nodes' answers. findings decides how much is said of each.
func (s *Monitor) statusOf(m *state.Map, nodes []manage.Node, loads map[string]traffic.Load, findings func(*health.View) []health.Finding) manage.Status {
	st, self := statusOfMap(m), s.selfIn(nodes)
	st.Leader, st.Mirrors, st.Rescue, st.Join = s.node.Leader(), s.Mirrors(m), self.Rescue, s.JoinFaults()
	st.Maintenance, st.Names = manage.MaintenanceOf(manage.Named(m, nodes)), manage.LabelsOf(nodes)
	if st.Health.Full < st.Health.Groups {
		st.Moving = Sum(s.Progress(m))
	}
	if m.Formatted() {
		addReports(&st, m, nodes)
	} else {
		st.Metadata = s.ownMetadata(self)
	}
	f := s.factsOf(m, &self, nodes)
	f.Busiest = busiest(m, loads)
	if f.Security = s.securityFacts(m); st.Levels != nil {
		f.CanLevel = st.Levels.Can
	}
	for _, set := range st.Mirrors {
		f.Mirrors = append(f.Mirrors, set.Facts())
	}
	view := health.Assess(f)
	st.Findings, st.Security = withNames(findings(view), st.Names), s.describeSecurity(m, f.Security)
	if !view.Stale {
		st.Health, st.Survives, st.Space = view.Groups, new(view.Survives), new(manage.SpaceIn(m, view.Space))
	}
	if len(view.Shortages) > 0 { // the speed so far says nothing of the rest
		st.Shortages, st.Moving.Seconds = view.Shortages, -1
	}
	told := toldOf(view.StatusLine(st.Moving.Words()), st.Names)
	st.State, st.Is, st.Text, st.Next = told.Is.State(), told.Is, told.Text, told.Next
	return st
}

// Assess judges a map and the nodes' answers as the status does, but without mirrors and security.
func (s *Monitor) Assess(m *state.Map, nodes []manage.Node) *health.View {
	return health.Assess(s.factsOf(m, new(s.selfIn(nodes)), nodes))
}

// statusOfMap is the part of a status that the map alone shows.
func statusOfMap(m *state.Map) manage.Status {
	st := manage.Status{Cluster: state.BaseIdentity(m.Cluster), Created: m.Created, Index: m.Index, Epoch: m.Epoch, Epochs: epochsOf(m), Health: manage.HealthOf(m),
		Settings: m.Settings, Placement: manage.PlacementOf(m)}
	for _, p := range m.LivePools() {
		st.Pools = append(st.Pools, manage.Pool{ID: p.ID, Copies: p.Copies, MinCopies: p.MinCopies, Groups: p.PGs, Default: p.ID == m.DefaultPool, Class: p.Class,
			OnlyTrash: onlyTrash(m, p), Encoding: manage.EncodingOf(p.Code)})
	}
	for _, t := range m.Transfers {
		st.Transfers = append(st.Transfers, manage.DescribeTransfer(m, t))
	}
	return st
}

// addReports adds what the nodes of a formatted cluster say of themselves.
func addReports(st *manage.Status, m *state.Map, nodes []manage.Node) {
	st.Levels, st.Waits = new(LevelsOf(m, nodes)), waitsOf(nodes)
	deleted, trash := manage.Deleted{Waiting: m.Freeing(), Read: ReadStill(m)}, manage.Trash{Items: len(m.Trash())}
	for _, n := range nodes {
		if n.Self == nil {
			continue
		}
		if st.Health.Full < st.Health.Groups {
			st.Moving.PerSec += n.Self.CopyPerSec
		}
		deleted.Bytes, trash.Bytes = deleted.Bytes+n.Self.Deleted, trash.Bytes+n.Self.Trash
		st.Disks, st.Metadata = append(st.Disks, troubles(&n)...), append(st.Metadata, metadataOf(n.Addr(), n.Self)...)
		if r := n.Self.NoRoom; r != nil {
			st.NoRoom = append(st.NoRoom, manage.NoRoom{Node: n.Addr(), Path: r.Path, For: r.For, Seconds: r.Seconds})
		}
		for _, d := range n.Self.SlowDrives {
			d.Node, d.Label = n.Addr(), n.Label()
			st.SlowDrives = append(st.SlowDrives, d)
		}
	}
	if deleted.Waiting > 0 || deleted.Read != nil {
		st.Deleted = &deleted
	}
	if trash.Items > 0 {
		st.Trash = &trash
	}
	if shards := manage.SumShards(manage.ShardGroupsOf(nodes)); shards != (manage.ShardStatus{}) {
		st.Shards = &shards
	}
}

// metadataOf has one element if a node's metadata needs attention.
func metadataOf(addr string, self *manage.Self) []manage.Metadata {
	if self.Metadata == nil || !self.Metadata.Matters(time.Now()) {
		return nil
	}
	m := *self.Metadata
	m.Node = addr
	return []manage.Metadata{m}
}

// ownMetadata is for a node without a map, where only gossip has its address.
func (s *Monitor) ownMetadata(self manage.Self) []manage.Metadata {
	for _, p := range s.node.Met() {
		if p.UUID == s.node.UUID() {
			return metadataOf(p.Addr, &self)
		}
	}
	return metadataOf("this node", &self)
}

// troubles are the disks of a node that a person should look after.
func troubles(n *manage.Node) (list []manage.DiskTrouble) {
	for _, d := range n.Self.Disks {
		var state string
		switch {
		case d.State == "missing":
			state = d.State
		case d.Fault != "":
			state = "failed"
		case d.Full:
			state = "full"
		case d.Near:
			state = "near full"
		default:
			continue
		}
		list = append(list, manage.DiskTrouble{Node: n.Addr(), Path: d.Path, State: state, Avail: d.Avail, Size: d.Size, Fault: d.Fault})
	}
	return list
}

// ReadStill lists the deleted VDIs that clients still read.
func ReadStill(m *state.Map) (list []manage.ReadStill) {
	for _, v := range m.VDIs {
		if v.Held {
			list = append(list, manage.ReadStill{Name: v.Address(), Vid: fmt.Sprintf("%06x", v.Vid), Readers: manage.OwnersOf(m.ReadersOf(v.Vid))})
		}
	}
	return list
}

// onlyTrash reports that a pool would be removed if the trash were empty.
func onlyTrash(m *state.Map, p *state.Pool) (only bool) {
	if p.ID == m.DefaultPool {
		return false
	}
	for _, v := range m.VDIs {
		if slices.Contains(m.PoolsOf(v), p.ID) {
			if v.State != state.Deleted {
				return false
			}
			only = only || v.Trash != nil
		}
	}
	return only
}

// withNames adds the nodes' names to the texts of findings.
func withNames(list []health.Finding, labels manage.Labels) []health.Finding {
	for i := range list {
		f := &list[i]
		f.About = labels.Spell(f.About)
		f.Text, f.Remedies = labels.Spell(f.Text), slices.Clone(f.Remedies)
		for k := range f.Remedies {
			f.Remedies[k].Text = labels.Spell(f.Remedies[k].Text)
		}
	}
	return list
}

package manage

import (
	"cmp"
	"context"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// FactsOf joins a map and the answers of all its nodes for the health model. An answer counts only
// if it is from the node's present incarnation (H2).
func FactsOf(m *state.Map, nodes []Node, now time.Time) health.Facts {
	f := health.Facts{Now: now, Map: Named(m, nodes), Reports: map[state.NodeID]*health.Report{}, Asked: true}
	voters := 0 // including silent ones
	for _, n := range nodes {
		peer, known := peerOf(m, &n), m.Node(n.ID)
		if f.Peers = append(f.Peers, peer); n.Self == nil || known == nil {
			continue
		}
		r := peer.Report
		r.Lease = r.Lease && n.Incarnation == known.Inc
		for _, addr := range n.Self.Detours {
			if other := upAt(m, addr); other != nil {
				r.Detours = append(r.Detours, other.ID)
			}
		}
		f.Reports[n.ID] = r
		if n.Self.Voter {
			f.Voters = append(f.Voters, n.ID)
		}
		if n.Self.Lease {
			voters = max(voters, n.Self.Voters)
		}
	}
	if voters == 0 { // no node has a lease
		voters = health.VotersAmong(len(nodes))
	}
	for len(f.Voters) < voters {
		f.Voters = append(f.Voters, state.NoNode)
	}
	return f
}

func peerOf(m *state.Map, n *Node) health.Peer {
	p, s := health.Peer{ID: n.ID, UUID: n.UUID, Addr: n.Addr(), Taken: n.Taken, Cause: n.Cause}, n.Self
	if s == nil {
		p.Refuses = strings.Contains(n.Fault, "connection refused")
		return p
	}
	r := reportOf(s)
	p.Report = r
	if s.NoRoom != nil {
		r.NoRoom = new(*s.NoRoom)
		r.NoRoom.Node = p.Addr
	}
	if s.Metadata != nil {
		r.Metadata = *s.Metadata
		r.Metadata.Node = p.Addr
	}
	if !s.Clock.IsZero() {
		r.ClockAhead = new(time.Duration(n.ClockAhead * float64(time.Second)))
	}
	for _, d := range s.SlowDrives {
		d.Node = p.Addr
		r.SlowDrives = append(r.SlowDrives, d)
	}
	networks := cmp.Or(s.Networks, new(Networks))
	for _, l := range networks.Listen {
		if l.Fault != "" {
			r.MissingAddrs = append(r.MissingAddrs, health.MissingAddr{Node: n.ID, Given: l.Given, Why: l.Fault})
		}
	}
	for _, path := range networks.Paths {
		if other := upAt(m, path.Node); path.State == PathDown && other != nil {
			host, _, _ := net.SplitHostPort(path.To)
			ends := [2]health.Endpoint{{Node: n.ID, Host: cmp.Or(path.From, n.Host)}, {Node: other.ID, Host: host}}
			r.DeadPaths = append(r.DeadPaths, health.DeadPath{Ends: ends, Why: path.Fault})
		}
	}
	return p
}

// upAt returns the node in service that has an address, or nil.
func upAt(m *state.Map, addr string) *state.Node {
	if i := slices.IndexFunc(m.Nodes, func(n *state.Node) bool { return n.Up && n.Addr == addr }); i >= 0 {
		return m.Nodes[i]
	}
	return nil
}

func reportOf(s *Self) *health.Report {
	r := &health.Report{Lease: s.Lease, Lacks: s.Lacks, Doubts: s.Doubts, LacksOld: s.LacksOld, Stalls: s.Stalls, Leader: s.Leader, Formatted: s.Formatted,
		Listing: s.Listing, Incomplete: s.Incomplete,
		Formatting: s.Formatting, Damaged: s.Rot.Damaged > 0, Fork: s.Fork, Clones: s.Clones, SlowNodes: s.SlowNodes, DetourAddrs: s.Detours,
		Crashes: s.Crashes, Trash: s.Trash, Refusing: s.Refusing, DriveHangs: s.DriveHangs, TokensInUse: s.TokensInUse,
		Strain: s.Strain, Opening: s.Opening, Expiries: s.Certificates, Shares: s.Shares, Aside: s.Aside, Shortages: s.Shortages, Led: s.Shards}
	if s.Rescue != nil {
		r.Successor = s.Rescue.Successor
	}
	for _, d := range s.Disks {
		r.Drives = append(r.Drives, driveOf(d))
	}
	return r
}

func driveOf(d Disk) health.Drive {
	drive := health.Drive{ID: d.ID, Path: d.Path, Class: d.Class, Fault: d.Fault, FileSystem: d.FileSystem,
		Size: d.Size, Free: d.Avail, Data: *cmp.Or(d.Data, &d.Used), Full: d.Full, Near: d.Near, Inodes: d.Inodes, ScrubBegan: d.Scrub.Started,
		Quarantine: health.Quarantine(d.Quarantine), Returned: time.Duration(d.ReturnedSeconds) * time.Second, LastFault: d.LastFault}
	drive.Writable = *cmp.Or(d.Writable, new(state.Writable(int64(min(drive.Free, math.MaxInt64)))))
	switch {
	case d.State == "missing":
		drive.State = health.Missing
	case d.Fault != "":
		drive.State = health.Failed
	case d.State == "removing":
		drive.State = health.Removing
	}
	return drive
}

// VoterIDs turns the UUIDs of raft's voters into the numbers of health.Facts.Voters.
func VoterIDs(m *state.Map, uuids []string) (ids []state.NodeID) {
	for _, uuid := range uuids {
		if n := m.NodeByUUID(uuid); n != nil {
			ids = append(ids, n.ID)
		} else {
			ids = append(ids, state.NoNode)
		}
	}
	return ids
}

// factsWith asks all nodes. If now is nil, it gets the map after their answers, which a silent node
// delays. Without Reports, the facts are the map alone.
func (m *Manager) factsWith(ctx context.Context, now *state.Map) (f health.Facts, err error) {
	var nodes []Node
	if m.Reports != nil {
		nodes, err = m.Reports.Nodes(ctx)
	}
	if err == nil && now == nil {
		now, err = m.Cluster.Map(ctx)
	}
	if err != nil {
		return f, err
	}
	f = FactsOf(now, nodes, time.Now())
	f.Asked = m.Reports != nil
	return f, nil
}

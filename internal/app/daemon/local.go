package daemon

import (
	"context"
	"math"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/aside"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/version"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// localNode is a running node as the admin API wants to see it (admin.LocalNode).
type localNode struct {
	*node.Node
	n *Node
}

func (l *localNode) ID() state.NodeID { return l.n.Self().Node }
func (l *localNode) Leader() string   { return l.LeaderAddr() }
func (l *localNode) Stop()            { l.n.tell() }

func (l *localNode) features() admin.Features {
	n := l.Node
	return admin.Features{Events: n.Events(), Latest: n.Latest, Member: n.Member, Replacing: n.Replacing, DiskDoubt: n.DiskDoubt, SetVNodes: n.SetVNodes,
		Trust: n.Trust(), Join: n.Join, Rescuer: n,
		Fork: n.Fork, Clones: n.Clones, RescueSplit: n.RescueSplit, RescueUndo: n.RescueUndo,
		Formatting: n.Formatting, LastLevel: n.LastLevel, Resting: l.resting, JoinTargets: l.joinTargets, CheckFamily: l.checkFamily, Drives: l.driveMeters, Machine: &machine{n: l.n},
		Footprints: l.footprints, Compact: l.compact, Pull: mirror.NewSource(l.n.Client), Written: l.written, Paths: l.pathsTo, HostSecrets: hostSecrets(n)}
}

func (l *localNode) written(vids []uint32) ([]uint32, []state.GroupID) {
	return l.n.Engine().Written(vids)
}

func (l *localNode) Wait(ctx context.Context, index uint64) error {
	return l.n.WaitApplied(ctx, index)
}

func (l *localNode) Format(ctx context.Context, r manage.FormatRequest) error {
	return l.n.FormatWith(ctx, r.Command(), r.Authority)
}

func (l *localNode) Met() []monitor.Peer {
	var list []monitor.Peer
	for _, m := range l.n.Met() {
		list = append(list, monitor.Peer{UUID: m.UUID, Addr: m.Addr, Zone: m.Zone, VNodes: m.VNodes, Cluster: m.Cluster, Gone: m.Gone})
	}
	return list
}

func (l *localNode) Self() manage.Self {
	node := l.n
	s := manage.Self{Pid: os.Getpid(), Version: version.String(), Started: l.n.started, Leader: node.IsLeader(), Voter: slices.Contains(node.Voters(), node.UUID()), Lease: node.Leased(), Index: node.Map().Index,
		Disks: []manage.Disk{}, Counters: map[string]uint64{}, Goroutines: runtime.NumGoroutine()}
	s.Name, s.Voters = node.Name(), len(node.Voters())
	s.Hostname, _ = os.Hostname()
	s.LeasesLost, s.DriveHangs = node.LeasesLost(), node.DriveHangs()
	s.FixedVNodes, s.Opening, s.Outdated = node.FixedVNodes(), node.Opening(), node.Outdated()
	for _, i := range node.Disks() {
		s.Disks = append(s.Disks, l.diskOf(i))
		if i.Store != nil {
			countersOf(s.Counters, "store", i.Store.Metrics())
		}
	}
	stats := &node.Engine().Stats
	countersOf(s.Counters, "engine", stats)
	s.Counters["memory_budget_bytes"] = uint64(l.n.options.MemoryBytes)
	mended := int64(0)
	for _, st := range node.Stores() {
		mended += st.Scrub().Mended
		if roots := aside.Roots(st.Aside()); len(roots) > 0 {
			s.Aside = append(s.Aside, manage.Aside{Dir: st.AsideDir(), Roots: roots})
		}
	}
	s.Rot = manage.Rot{Repaired: uint64(stats.RotRepaired.Load() + mended), Unrepairable: uint64(stats.RotLeft.Load()), Compared: uint64(stats.Compared.Load()),
		Differ: uint64(stats.Differ.Load()), Damaged: uint64(node.Engine().Damaged())}
	s.Shortages, s.Shards = shortagesOf(node.Node), shardsOf(node.Node)
	s.Stalls = node.Engine().Board().Stalls()
	if slices.ContainsFunc(node.Stores(), func(s *objstore.Store) bool { return s.InDoubt() || s.Damaged() }) {
		s.Doubts = node.Engine().Doubts()
	}
	if len(s.Doubts) > 0 || slices.ContainsFunc(s.Disks, func(d manage.Disk) bool { return d.Fault != "" }) {
		s.Lacks = node.Engine().Lacks()
	}
	s.Listing = slices.ContainsFunc(node.Stores(), func(s *objstore.Store) bool { return !s.Listed() && s.Err() == nil })
	if slices.ContainsFunc(node.Stores(), (*objstore.Store).Damaged) {
		s.Incomplete = node.Engine().Incomplete()
	}
	s.Refusing = l.n.options.Node.Connections.Refusing()
	s.LacksOld = node.Engine().LacksOld()
	s.Deleted = uint64(stats.CollectBytes.Load())
	s.Trash = admin.TrashBytes(node.Map(), l.Usage)
	s.Level, s.Clients, s.Heard = levelsOf(node)
	s.Metadata = metadataOf(node.Metadata())
	if r := node.NoRoom(); r != nil {
		s.NoRoom = &manage.NoRoom{Path: r.Dir, For: "record", Seconds: int(math.Ceil(r.Waiting.Seconds()))}
		if r.Log {
			s.NoRoom.For = "log"
		}
	}
	for _, id := range node.Engine().Slow() {
		if n := node.Map().Node(id); n != nil && n.Up {
			s.SlowNodes = append(s.SlowNodes, n.Addr)
		}
	}
	s.Detours, s.Networks = node.Detours(), networksOf(node.Node)
	s.RoundTrips, s.Strain = node.Engine().RoundTrips(), node.Strain()
	s.Shares = l.shares()
	if tls := l.n.nbd.tls; tls != nil {
		s.Certificates = []manage.Expiry{{Of: "nbd", Until: certs.NotAfter(tls)}}
	}
	waits := node.Engine().Waits()
	for _, c := range l.n.gateway.clients() {
		countersOf(s.Counters, "client", &c.Stats)
		waits = append(waits, c.Waits()...)
	}
	for _, w := range waits {
		s.Waits = append(s.Waits, waitOf(node.Map(), w))
	}
	return s
}

// levelsOf is what a node knows of the levels that other programs can do.
func levelsOf(n *Node) (own int, clients []manage.ClientLevel, heard []manage.NodeLevel) {
	for _, c := range n.Clients() {
		clients = append(clients, manage.ClientLevel{Addr: c.Addr, Level: c.Level, ID: c.ID})
	}
	for _, x := range n.Map().Nodes {
		if x.Up || x.Removed {
			continue
		}
		if level := n.LevelOf(state.Member{Node: x.ID, Inc: x.Inc}); level > 0 {
			heard = append(heard, manage.NodeLevel{Node: x.ID, Incarnation: x.Inc, Level: level})
		}
	}
	return state.NewestLevel, clients, heard
}

func (l *localNode) ResyncBytes() uint64 { return uint64(l.n.Engine().Stats.ResyncBytes.Load()) }

func (l *localNode) Check(ctx context.Context, only []uint32, event func(manage.CheckEvent)) error {
	return l.n.Engine().Repair(ctx, only, l.tellCheck(event))
}

func (l *localNode) checkFamily(ctx context.Context, root uint32, only []uint32, event func(manage.CheckEvent)) error {
	return l.n.Engine().RepairFamily(ctx, objstore.Vid(root), only, l.tellCheck(event))
}

func (l *localNode) compact(ctx context.Context, root uint32, groups []uint32, event func(manage.CheckEvent)) error {
	return l.n.Erasure().Compact(ctx, objstore.Vid(root), groups, l.tellCheck(event))
}

func (l *localNode) tellCheck(event func(manage.CheckEvent)) func(replica.CheckProgress) {
	return func(p replica.CheckProgress) {
		e := manage.CheckEvent{Groups: p.GroupsDone, Total: p.Groups, Objects: uint64(p.Objects), Repaired: uint64(p.Repaired), Left: uint64(p.Left),
			ShardsRepaired: uint64(p.ShardsRepaired), ShardsLeft: uint64(p.ShardsLeft)}
		for _, f := range p.Findings {
			e.Finding = node.WithNames(l.n.Map(), f)
			event(e)
		}
		e.Finding, e.Checked = "", p.Checked
		event(e)
	}
}

// waitOf gives a wait the names that people know.
func waitOf(m *state.Map, w *wire.Wait) manage.Wait {
	x := manage.Wait{For: string(w.For), Detail: w.Detail, Reads: w.Reads, Writes: w.Writes, Flushes: w.Flushes, Groups: w.Groups, Seconds: int(w.Longest.Seconds())}
	if v := m.VDI(w.Vid); v != nil {
		x.Disk = v.Name
	}
	for _, id := range w.Nodes {
		if n := m.Node(id); n != nil {
			x.Nodes = append(x.Nodes, n.Addr)
		}
	}
	return x
}

// resting says that the node has its lease, and is idle or serves its requests without trouble.
func (l *localNode) resting() bool {
	e, g := l.n.Engine(), l.n.gateway
	return l.n.Leased() && (e.Resting() && g.resting() || len(e.Waits())+len(e.Slow())+len(l.n.Detours()) == 0 && !g.waiting())
}

// diskOf describes one disk.
func (l *localNode) diskOf(i node.DiskInfo) manage.Disk {
	d := manage.Disk{ID: i.UUID, Path: i.Dir, State: "ok", Inodes: -1, Groups: i.Groups, Class: i.Class}
	if i.Store != nil {
		space, scrub := i.Store.Space(), i.Store.Scrub()
		d.Size, d.Used, d.Avail, d.Inodes = uint64(space.Total), uint64(space.Used), uint64(space.Free), space.InodesFree
		room := l.Engine().Room(i.Store, space)
		d.Writable, d.Full, d.Near = &room.Writable, room.Full, room.Near
		if !room.Refused.IsZero() {
			d.RefusedSeconds = 1 + int(time.Since(room.Refused).Seconds())
		}
		d.FileSystem, d.Data = fileSystemID(i.Device), new(uint64(i.Store.DataBytes()))
		if i.Sharing > 1 {
			d.Sharing = i.Sharing
		}
		d.Scrub = manage.Scrub{PerSec: scrub.Rate, Started: scrub.Started, Rounds: scrub.Rounds, LastRound: int(scrub.LastRound.Seconds()), LastEnd: scrub.LastEnd,
			Blocks: scrub.Blocks, Bad: scrub.Bad}
	}
	if age := time.Since(i.Returned); !i.Returned.IsZero() && age >= 0 {
		d.ReturnedSeconds, d.LastFault = 1+int(age.Seconds()), i.LastFault
	}
	switch {
	case i.State == node.DiskFailed:
		d.State, d.Fault, d.Full, d.Near = "failed", i.Why, false, false
		d.Note, d.Quarantine = i.Note, string(i.Quarantine)
	case i.State == node.DiskMissing:
		d.State, d.Fault = "missing", i.Why
	case i.State == node.DiskRemoving:
		d.State, d.Note, d.Total = "removing", i.Why, max(i.Total, i.Groups)
	case d.Full:
		d.State = "full"
	case d.Near:
		d.State = "near full"
	case i.State == node.DiskFilling:
		d.State, d.Note = "filling", i.Why
	}
	return d
}

func (l *localNode) AddDisk(ctx context.Context, dir string) error {
	_, err := l.n.AddDisk(ctx, dir)
	return err
}

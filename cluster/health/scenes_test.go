package health_test

import (
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	addrA, addrB, addrC = "10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"
	gib                 = 1 << 30
)

var then = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// scene is what node a knows of a cluster with the nodes a, b and c. All vote. There is one group
// with three copies, of which writes need two.
type scene struct {
	m        *state.Map
	nodes    []manage.Node
	own      health.Own
	mirrors  []manage.MirrorStatus
	security health.Security
	canLevel int
}

func newScene(changes ...func(*scene)) *scene {
	s := &scene{m: state.New(), own: health.Own{UUID: "a", Cluster: "c", Lease: true, Voters: []string{"a", "b", "c"}}}
	var all []state.Member
	for i, uuid := range s.own.Voters {
		id := state.NodeID(i)
		s.do(state.Command{Register: &state.Register{UUID: uuid, Addr: fmt.Sprintf("10.0.0.%d:7000", i+1), Inc: 1, VNodes: 128}})
		all = append(all, state.Member{Node: id, Inc: 1})
		s.nodes = append(s.nodes, manage.Node{ID: id, UUID: uuid, Incarnation: 1, Host: fmt.Sprint("10.0.0.", i+1), Port: 7000,
			Self: &manage.Self{Lease: true, Leader: i == 2, Level: state.OldestLevel, Disks: []manage.Disk{{Path: "/srv/first"}}}})
	}
	s.do(state.Command{InService: &state.InService{Members: all, Leased: all}})
	s.do(state.Command{Format: &state.Format{Cluster: "c", Copies: 3, PGs: 1, Level: state.OldestLevel}})
	g := s.m.Groups[0]
	g.InSync, g.Target, g.Primary = all, []state.NodeID{0, 1, 2}, all[0]
	for _, change := range changes {
		change(s)
	}
	return s
}

func (s *scene) do(c state.Command) {
	c.Time = then
	next, result := s.m.Apply(s.m.Index+1, &c)
	if result.Err() != nil {
		panic(result.Err())
	}
	s.m = next
}

// down ends nodes; what they held stays theirs.
func (s *scene) down(ids ...int) {
	for _, id := range ids {
		s.m.Nodes[id].Up, s.m.Nodes[id].Ended, s.nodes[id].Self = false, true, nil
	}
}

func (s *scene) unleased() { s.own.Lease, s.nodes[0].Self.Lease = false, false }

const replaying = "drive /srv/first: replaying the journal, 40% done"

// scrubbing gives a drive so much data, and a pass of the scrub that began days ago.
func (s *scene) scrubbing(days int, data uint64) {
	d := &s.nodes[1].Self.Disks[0]
	d.Scrub.Started, d.Data = then.AddDate(0, 0, -days), &data
}

// withoutMap is a node that was just started, and meets so many nodes with itself.
func (s *scene) withoutMap(nodes int) {
	s.m, s.own.Lease, s.nodes = state.New(), false, s.nodes[:nodes]
	for i := range s.nodes {
		s.nodes[i].Self = &manage.Self{Level: state.OldestLevel}
	}
}

func (s *scene) blank() { s.m, s.own, s.nodes = state.New(), health.Own{UUID: "a"}, nil }

// unmount gives node a a full drive, and node b one that is missing.
func (s *scene) unmount() {
	s.nodes[0].Self.Disks = append(s.nodes[0].Self.Disks, manage.Disk{Path: "/srv/a", State: "full", Full: true})
	s.nodes[1].Self.Disks = append(s.nodes[1].Self.Disks, manage.Disk{Path: "/srv/b", State: "missing"})
}

// rescuedWithout ends nodes, and has a rescue give them up.
func (s *scene) rescuedWithout(ids ...int) {
	s.down(ids...)
	s.m.Rescues = []state.Rescue{{}}
	for _, id := range ids {
		s.m.Rescues[0].Lost = append(s.m.Rescues[0].Lost, s.m.Current(state.NodeID(id)))
	}
}

// onlyOn leaves the group without a primary, and in sync on the nodes from one number to another.
func (s *scene) onlyOn(from, to int) {
	g := s.m.Groups[0]
	g.Primary, g.InSync = state.Member{Node: state.NoNode}, g.InSync[from:to+1]
}

func (s *scene) unusable(kind string, ids ...int) {
	for _, id := range ids {
		s.nodes[id].Self, s.nodes[id].Cause = nil, &manage.Cause{Kind: kind, Text: "its " + kind + " is wrong", Next: "correct the " + kind}
	}
}

func (s *scene) vdi(c state.CreateVDI) *state.VDI {
	c.Size = gib
	s.do(state.Command{CreateVDI: &c})
	return s.m.Working(c.Name)
}

// importNow begins the import of a VDI, and returns its fill.
func (s *scene) importNow() *state.VDI {
	v := s.vdi(state.CreateVDI{Name: state.RestoringName("vm")})
	s.do(state.Command{BeginFill: &state.BeginFill{Name: "vm", Staged: v.Identity(), Fill: state.Fill{Source: "nbd://helper/disk", Identity: "x", Pending: state.Ranges{{0, 256}}}}})
	return s.m.VDI(v.Vid)
}

// export gives a VDI portals on the nodes a and b, and a host that has lost its path to b.
func (s *scene) export() *state.Export {
	v := s.vdi(state.CreateVDI{Name: "vm"})
	x := &state.Export{UUID: "x", Vid: v.Vid, Hosts: []state.ExportHost{{NQN: "nqn.host", NoAuth: true}}}
	for slot := range x.Portals {
		x.Portals[slot] = state.NoNode
	}
	x.Portals[0], x.Portals[1], x.Hosts[0].Paths[0], x.Hosts[0].Used[1] = 0, 1, true, true
	v.ExportUUID, s.m.Exports, s.m.Nodes[1].Portal = x.UUID, []*state.Export{x}, "10.0.0.2:4420"
	return x
}

func (s *scene) guest(stuck uint64) {
	v := s.vdi(state.CreateVDI{Name: "vm"})
	v.Settings, v.Unquiesced = map[string]string{state.GuestSetting: "web"}, &state.Unquiesced{Why: "the hook failed", Stuck: stuck}
	s.m.Sessions = []*state.Session{{ID: 1, Vid: v.Vid, Owner: "host"}}
}

func (s *scene) mirror(is manage.MirrorCondition, role state.MirrorRole) *manage.MirrorStatus {
	s.mirrors = []manage.MirrorStatus{{MirrorSet: state.MirrorSet{Name: "shop", Role: role, Peer: "b", Round: "r"}, Condition: is, VDIs: []string{"db", "web"}}}
	return &s.mirrors[0]
}

// fill leaves each node's drive of 100 GiB with so many bytes.
func (s *scene) fill(free uint64) {
	for i, n := range s.nodes {
		id := fmt.Sprint("drive", i)
		s.do(state.Command{Disks: &state.Disks{By: s.m.Current(n.ID), Disks: []state.Disk{{UUID: id, Bytes: 100 * gib}}}})
		n.Self.Disks = []manage.Disk{{ID: id, Path: "/srv/first", Size: 100 * gib, Used: 100*gib - free, Avail: free, Near: free < gib, Full: free < 64<<20}}
		n.Self.Shares = []manage.Share{{Drive: id, Groups: 1}}
	}
	s.nodes[0].Self.Shares[0].Primary = 100*gib - free
}

// clocks has the nodes' clocks be so many hours ahead of that of node a.
func (s *scene) clocks(hours ...float64) {
	for i, h := range hours {
		s.nodes[i].Self.Clock, s.nodes[i].ClockAhead = then, h*3600
	}
}

// tokens gives the user host tokens that end after these times; 0: never.
func (s *scene) tokens(lives ...time.Duration) {
	u := &state.User{Name: "host"}
	for i, life := range lives {
		if u.Tokens = append(u.Tokens, state.UserToken{Key: fmt.Sprint("key", i)}); life != 0 {
			u.Tokens[i].Until = then.Add(life)
		}
	}
	s.m.Access.Users = []*state.User{u}
}

func fullLog(seconds int) *manage.NoRoom {
	return &manage.NoRoom{Path: "/srv", For: "log", Seconds: seconds}
}

func superseded(diverged bool) *manage.Self {
	return &manage.Self{Rescue: &manage.RescueStatus{Pending: rescue.Pending{Successor: &rescue.Successor{Diverged: diverged}}}}
}

func forked() *manage.Self {
	return &manage.Self{Fork: &rescue.Fork{Addr: addrC, Other: addrA, Changed: then.Add(-time.Hour), Since: then.Add(-time.Minute)}}
}

func split() *rescue.Split {
	return &rescue.Split{Time: then, Others: []string{addrC}, Successor: new(rescue.Successor)}
}

// scenes has each code and each condition at least once.
var scenes = map[string]func(s *scene){
	"healthy": func(s *scene) {},

	"new":               (*scene).blank,
	"new, secure":       func(s *scene) { s.blank(); s.own.Secure = true },
	"new, cloned":       func(s *scene) { s.blank(); s.own.Clones = []string{addrB} },
	"new, wrong --join": func(s *scene) { s.blank(); s.own.Join = []string{addrB} },
	"replacing":         func(s *scene) { s.withoutMap(1); s.own.Replacing = true },
	"replacing, alone":  func(s *scene) { s.blank(); s.own.Replacing = true },
	"replacing, secure": func(s *scene) { s.blank(); s.own.Replacing, s.own.Secure = true, true },

	"started alone":            func(s *scene) { s.withoutMap(1) },
	"started without voters":   func(s *scene) { s.withoutMap(1); s.own.Voters = nil },
	"started, moved":           func(s *scene) { s.withoutMap(1); s.own.MovedFrom = "10.9.0.1:7000" },
	"started without a log":    func(s *scene) { s.withoutMap(1); s.own.Fetching = true },
	"started, formatting":      func(s *scene) { s.withoutMap(3); s.nodes[1].Self.Formatting = true },
	"started, format failed":   func(s *scene) { s.withoutMap(3) },
	"started, never formatted": func(s *scene) { s.withoutMap(3); s.own.Voters = nil },
	"started with a quorum":    func(s *scene) { s.withoutMap(3); s.nodes[1].Self.Formatted = true },
	"started, wrong clocks":    func(s *scene) { s.withoutMap(3); s.unusable(manage.WrongClock, 1, 2) },
	"started, full log":        func(s *scene) { s.withoutMap(2); s.nodes[1].Self.NoRoom = fullLog(7) },
	"started, most logs lost": func(s *scene) {
		s.withoutMap(3)
		s.own.Fetching, s.nodes[0].Self.Metadata, s.nodes[1].Self.Metadata = true, &manage.Metadata{Fetching: "lost"}, &manage.Metadata{Fetching: "lost"}
	},

	"shutting down":              func(s *scene) { s.m.ShutDown = true },
	"no quorum":                  func(s *scene) { s.unleased(); s.down(1, 2) },
	"no quorum of two":           func(s *scene) { s.unleased(); s.own.Voters = s.own.Voters[:2]; s.down(1) },
	"no quorum, starved":         func(s *scene) { s.unleased(); s.down(1, 2); s.nodes[0].Self.Strain = &health.Strain{Processors: true} },
	"no quorum, moved":           func(s *scene) { s.unleased(); s.down(1, 2); s.own.MovedFrom = "10.9.0.1:7000" },
	"own log full":               func(s *scene) { s.unleased(); s.nodes[0].Self.NoRoom = fullLog(7) },
	"no quorum, full log":        func(s *scene) { s.unleased(); s.down(1); s.nodes[2].Self.NoRoom = fullLog(7) },
	"no quorum, lost log":        func(s *scene) { s.unleased(); s.down(1); s.nodes[2].Self.Metadata = &manage.Metadata{Fetching: "lost"} },
	"no quorum, wrong clocks":    func(s *scene) { s.unleased(); s.unusable(manage.WrongClock, 1, 2) },
	"no quorum, wrong addresses": func(s *scene) { s.unleased(); s.unusable(manage.WrongAddress, 1, 2) },
	"no quorum, one wrong clock": func(s *scene) { s.unleased(); s.down(1); s.unusable(manage.WrongClock, 2) },
	"no quorum, split":           func(s *scene) { s.unleased(); s.down(1, 2); s.own.Split = split() },
	"electing, another forked":   func(s *scene) { s.unleased(); s.down(1, 2); s.nodes[2].Self = forked() },
	"no lease":                   (*scene).unleased,
	"leader out of reach":        func(s *scene) { s.unleased(); s.nodes[2].Self = nil },
	"electing": func(s *scene) {
		s.own.Lease = false
		for i := range s.nodes {
			s.nodes[i].Self = new(manage.Self)
		}
	},

	"rescuing":             func(s *scene) { s.own.Rescue.Plan = &rescue.Plan{Survivors: []rescue.Peer{{Addr: addrB}}} },
	"level too old":        func(s *scene) { s.own.Outdated = true },
	"superseded":           func(s *scene) { s.withoutMap(1); s.own.Rescue.Successor = &rescue.Successor{Addr: addrC, Time: then} },
	"superseded, diverged": func(s *scene) { s.own.Rescue.Successor = &rescue.Successor{Addr: addrC, Time: then, Diverged: true} },
	"forked":               func(s *scene) { s.withoutMap(1); s.own.Fork = &rescue.Fork{Addr: addrA, Other: addrB} },
	"another forked":       func(s *scene) { s.down(2); s.nodes[2].Self = forked() },
	"split, old side":      func(s *scene) { s.down(2); s.own.Split = split() },
	"split, rescued side": func(s *scene) {
		s.rescuedWithout(1, 2)
		s.own.Split = &rescue.Split{Time: then, Others: []string{addrB}}
	},
	"rescued":              func(s *scene) { s.rescuedWithout(1, 2) },
	"rescued without data": func(s *scene) { s.onlyOn(1, 2); s.rescuedWithout(1, 2) },
	"another superseded":   func(s *scene) { s.rescuedWithout(2); s.nodes[2].Self = superseded(false) },
	"another diverged":     func(s *scene) { s.rescuedWithout(2); s.nodes[2].Self = superseded(true) },

	"only copy failed":    func(s *scene) { s.onlyOn(0, 0); s.m.Groups[0].NoCopy = 1 },
	"only copy unmounted": func(s *scene) { s.m.Groups[0].NoCopy = 1; s.unmount() },
	"only copy down":      func(s *scene) { s.onlyOn(1, 1); s.down(1) },
	"only copy in doubt": func(s *scene) {
		s.down(1)
		s.m.Groups[0].InSync = s.m.Groups[0].InSync[:2]
		s.m.Groups[0].NoCopy, s.nodes[0].Self.Lacks, s.nodes[0].Self.Doubts = 1, []state.GroupID{0}, []state.Doubt{{Term: 1, LSN: 5}}
	},
	"disputed": func(s *scene) {
		g := s.m.Groups[0]
		g.InSync, g.NoCopy, g.Disputed = g.InSync[:2], 1, []state.NodeID{2}
	},
	"disputed, and compared": func(s *scene) {
		g := s.m.Groups[0]
		g.InSync, g.Disputed = g.InSync[:2], []state.NodeID{2}
		g.Differences = []state.Difference{{Node: 2, Layers: []state.LostLayer{{Root: 1, Vid: 1, Blocks: 1}}}}
	},
	"files missing": func(s *scene) { s.nodes[0].Self.Incomplete = []state.GroupID{0} },
	"only the trash away": func(s *scene) {
		s.vdi(state.CreateVDI{Name: "scratch", Copies: 1})
		s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "scratch"}})
		s.m.Groups[1].Primary, s.m.Groups[1].InSync = state.Member{Node: state.NoNode}, []state.Member{{Node: 2, Inc: 1}}
		s.down(2)
	},
	"returning": func(s *scene) {
		s.onlyOn(0, 2)
		for _, n := range s.m.Nodes {
			n.Inc = 2
		}
		s.down(1)
	},
	"two nodes down": func(s *scene) { s.down(1, 2) },
	"requests wait": func(s *scene) {
		s.nodes[0].Self.Waits = []manage.Wait{{For: "disk", Disk: "vm", Writes: 1, Seconds: 12}}
	},
	"damaged block":  func(s *scene) { s.nodes[1].Self.Rot.Damaged = 1 },
	"damaged stripe": func(s *scene) { s.nodes[0].Self.Shards = []manage.ShardGroup{{Lost: 1, Unmovable: 1}} },
	"moving":         func(s *scene) { s.m.Groups[0].Target = []state.NodeID{0, 1} },

	"node down":          func(s *scene) { s.down(2) },
	"node starting":      func(s *scene) { s.m.Nodes[2].Up = false },
	"node silent":        func(s *scene) { s.nodes[2].Self = nil },
	"node unusable":      func(s *scene) { s.down(2); s.unusable(manage.WrongClock, 2) },
	"node address taken": func(s *scene) { s.down(2); s.nodes[2].Taken = new(state.NodeID(7)) },
	"node cloned":        func(s *scene) { s.nodes[1].Self.Clones = []string{"10.0.0.9:7000"} },
	"node slow":          func(s *scene) { s.nodes[0].Self.SlowNodes = []string{addrC} },
	"connection limit":   func(s *scene) { s.nodes[1].Self.Refusing = "too many connections: tenant acme has 318" },
	"maintenance": func(s *scene) {
		s.down(2)
		s.m.Nodes[2].Maintenance = &state.Maintenance{Since: then, Until: then.Add(time.Hour)}
	},
	"drain blocked": func(s *scene) {
		s.vdi(state.CreateVDI{Name: "vm", Code: &state.Coding{Data: 2, Parity: 1}})
		s.m = health.Try(health.Facts{Map: s.m}, health.Op{Kind: health.Drain, Subject: health.OfNode(2)}).Settled().Map
	},
	"drained": func(s *scene) {
		s.m.Nodes[2].Draining, s.m.Nodes[2].Out, s.m.Pools[0].Copies = true, true, 2
		s.m.Groups[0].InSync, s.m.Groups[0].Target = s.m.Groups[0].InSync[:2], []state.NodeID{0, 1}
	},
	"detour": func(s *scene) { s.nodes[0].Self.Detours, s.nodes[2].Self.Detours = []string{addrC}, []string{addrA} },
	"path down": func(s *scene) {
		s.nodes[0].Self.Networks = &manage.Networks{Listen: []manage.PeerListen{{Given: "10.2.0.0/24", Fault: "no address"}},
			Paths: []manage.Path{{Node: addrB, From: "10.1.0.1", To: "10.1.0.2:7000", State: manage.PathDown, Fault: "no answer"}}}
	},
	"log full": func(s *scene) {
		s.down(2)
		s.nodes[2].Self = &manage.Self{Level: state.OldestLevel, NoRoom: fullLog(7)}
	},
	"metadata damaged": func(s *scene) { s.nodes[1].Self.Metadata = &manage.Metadata{Damage: "node.json has no intact copy"} },
	"metadata outvoted": func(s *scene) {
		s.nodes[1].Self.Metadata = &manage.Metadata{Outvoted: true, Different: []string{addrA}}
	},
	"metadata repaired": func(s *scene) {
		s.nodes[1].Self.Metadata = &manage.Metadata{FileFaults: 1, LastFault: "node.json was damaged", LastFaultAt: then}
	},
	"job stalled": func(s *scene) {
		s.nodes[1].Self.Stalls = []health.Stall{{Job: health.Sweep, For: health.ForSpace, On: health.OfNode(1)}}
	},
	"job silent": func(s *scene) {
		s.nodes[1].Self.Stalls = []health.Stall{{Job: health.Resync, For: health.Unexplained, On: health.OfNode(1)}}
	},

	"drive missing":             (*scene).unmount,
	"drive missing with copies": func(s *scene) { s.m.Groups[0].InSync = s.m.Groups[0].InSync[:2]; s.unmount() },
	"drive missing, node down":  func(s *scene) { s.down(2); s.unmount() },
	"drive failed": func(s *scene) {
		s.nodes[1].Self.Disks = append(s.nodes[1].Self.Disks, manage.Disk{Path: "/srv/b", State: "failed", Fault: "input/output error"})
	},
	"drive in quarantine":   func(s *scene) { s.quarantine("waiting") },
	"drive keeps failing":   func(s *scene) { s.quarantine("held") },
	"drive is an old image": func(s *scene) { s.quarantine("unusable") },
	"drive returned": func(s *scene) {
		d := &s.nodes[1].Self.Disks[0]
		d.ReturnedSeconds, d.LastFault = 60, "no answer in time"
	},
	"opening":       func(s *scene) { s.unleased(); s.nodes[0].Self.Opening = replaying },
	"opening alone": func(s *scene) { s.withoutMap(1); s.nodes[0].Self.Opening = replaying },
	"opening elsewhere": func(s *scene) {
		s.down(2)
		s.nodes[2].Self = &manage.Self{Level: state.OldestLevel, Opening: replaying}
	},
	"scrub in time":              func(s *scene) { s.scrubbing(27, 4<<40) },
	"scrub overdue":              func(s *scene) { s.scrubbing(29, 4<<40) },
	"scrub overdue, large drive": func(s *scene) { s.scrubbing(29, 16<<40) },
	"scrub overdue, small drive": func(s *scene) { s.scrubbing(29, 1<<30) },
	"drive slow": func(s *scene) {
		s.nodes[2].Self.SlowDrives = []manage.SlowDrive{{Path: "/srv/b", Call: "sync", Latency: time.Second, Peers: time.Millisecond}}
	},
	"space low":        func(s *scene) { s.fill(10 * gib) },
	"drives near full": func(s *scene) { s.fill(gib / 2) },
	"drives full":      func(s *scene) { s.fill(1 << 20) },
	"no space to copy": func(s *scene) {
		s.fill(2 * gib)
		s.m.Groups[0].InSync, s.nodes[0].Self.Shortages = s.m.Groups[0].InSync[:2], []manage.Shortage{{Node: 2, Groups: 1, Bytes: 9 * gib}}
	},

	"space in the trash": func(s *scene) {
		s.vdi(state.CreateVDI{Name: "old"})
		s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "old"}})
		s.fill(10 * gib)
		s.nodes[0].Self.Trash = 30 * gib
	},
	"no inodes": func(s *scene) { s.fill(50 * gib); s.nodes[1].Self.Disks[0].Full = true },

	"blocks set aside": func(s *scene) {
		s.nodes[1].Self.Aside = []manage.Aside{{Dir: "/srv/a/aside", Roots: []uint32{s.vdi(state.CreateVDI{Name: "vm"}).Root}}}
		s.nodes[2].Self.Aside = []manage.Aside{{Dir: "/srv/b/aside", Roots: []uint32{1}}}
	},

	"node flapping": func(s *scene) { s.nodes[1].Self.Strain = &health.Strain{Flaps: 4, Rest: 20 * time.Second} },
	"packets lost": func(s *scene) {
		s.nodes[0].Self.Strain = &health.Strain{Out: 4e5, Queues: []state.NodeID{2}, Losses: []health.LinkLoss{{To: 2, Share: 0.04}}}
		s.nodes[1].Self.Strain = &health.Strain{Losses: []health.LinkLoss{{To: 2, Share: 0.06}}}
	},
	"link full": func(s *scene) {
		s.nodes[0].Self.Strain = &health.Strain{Out: 4e6, Queues: []state.NodeID{1}}
		s.nodes[1].Self.Strain = &health.Strain{In: 12e6}
	},
	"processors and drives full": func(s *scene) {
		s.nodes[0].Self.Strain = &health.Strain{Out: 90e6, Queues: []state.NodeID{1, 2}}
		s.nodes[1].Self.Strain = &health.Strain{In: 45e6, Processors: true}
		s.nodes[2].Self.Strain = &health.Strain{In: 45e6, Drives: []string{"/srv/c"}}
	},

	"node crashing": func(s *scene) { s.nodes[1].Self.Crashes, s.nodes[2].Self.Crashes = 3, 2 },
	"clock behind":  func(s *scene) { s.clocks(0, 0.001, -2) },
	"clock ahead here": func(s *scene) {
		s.clocks(0, -2000, -2000)
		s.vdi(state.CreateVDI{Name: "vm"}).LastBackup = then.Add(-2001 * time.Hour)
		s.tokens(-time.Hour)
	},
	"token ends":      func(s *scene) { s.tokens(time.Minute, time.Hour) },
	"token ended":     func(s *scene) { s.tokens(-time.Hour) },
	"token long gone": func(s *scene) { s.tokens(-48 * time.Hour) },
	"token replaced":  func(s *scene) { s.tokens(time.Hour, 0) },
	"replaced token in use": func(s *scene) {
		s.tokens(time.Hour, time.Hour, 0, 90*24*time.Hour)
		s.nodes[1].Self.TokensInUse = []string{"key1", "key3", "deleted"}
	},
	"certificates end": func(s *scene) {
		for _, n := range s.nodes {
			n.Self.Certificates = []manage.Expiry{{Of: "authority", Until: then.AddDate(0, 0, 20)}, {Of: "node", Until: then.AddDate(0, 6, 0)}}
		}
		s.nodes[1].Self.Certificates[1] = manage.Expiry{Of: "nbd", Until: then.Add(-time.Hour)}
	},
	"level behind": func(s *scene) { s.canLevel = state.NewestLevel },
	"backup missing": func(s *scene) {
		s.vdi(state.CreateVDI{Name: "saved"}).LastBackup = then
		s.vdi(state.CreateVDI{Name: "new"})
		s.vdi(state.CreateVDI{Name: "vm"}).Created = then.AddDate(0, 0, -2)
	},
	"secure with one node": func(s *scene) {
		s.m.Trust, s.own.Secure = &state.Trust{Mode: state.RequireTLS}, true
		s.m.Nodes, s.nodes, s.own.Voters, s.m.NextNode = s.m.Nodes[:1], s.nodes[:1], s.own.Voters[:1], 1
		s.m.Groups[0].InSync, s.m.Groups[0].Target = s.m.Groups[0].InSync[:1], []state.NodeID{0}
	},

	"min-copies low":   func(s *scene) { s.m.Pools[0].MinCopies = 1 },
	"code 2:1":         func(s *scene) { s.vdi(state.CreateVDI{Name: "vm", Code: &state.Coding{Data: 2, Parity: 1}}) },
	"code lacks nodes": func(s *scene) { s.vdi(state.CreateVDI{Name: "vm", Code: &state.Coding{Data: 2, Parity: 1}}); s.down(2) },
	"open":             func(s *scene) { s.security.Open = true },
	"rotating":         func(s *scene) { s.security.Rotating = true },
	"quota near": func(s *scene) {
		s.vdi(state.CreateVDI{Name: "acme.vm"})
		s.m.Tenants = []*state.Tenant{{Name: "acme", Quota: state.Quota{VDIs: new(uint64(1))}}}
	},
	"mirror lags":       func(s *scene) { s.mirror(manage.MirrorLagging, state.MirrorPrimary) },
	"mirror fails":      func(s *scene) { s.mirror(manage.MirrorFailing, state.MirrorStandby).Error = "no route" },
	"mirror incomplete": func(s *scene) { s.mirror(manage.MirrorNoCopy, state.MirrorPrimary).Uncopied = []string{"web"} },
	"mirror unfinished": func(s *scene) { s.mirror(manage.MirrorUnfinished, state.MirrorDemoting) },
	"mirror diverged":   func(s *scene) { s.mirror(manage.MirrorDiverged, state.MirrorPrimary) },
	"mirror differs":    func(s *scene) { s.mirror(manage.MirrorDiffers, state.MirrorStandby).Differing = []string{"db"} },
	"not mirrored":      func(s *scene) { s.mirror(manage.MirrorOK, state.MirrorPrimary).Unmirrored = []string{"web"} },
	"backup late":       func(s *scene) { s.vdi(state.CreateVDI{Name: "vm"}).LastBackup = then.Add(-48 * time.Hour) },
	"backup failed": func(s *scene) {
		s.m.BackupTargets = []state.BackupTarget{{Name: "/backups", Failure: &state.BackupFailure{Time: then, Why: "no space", VDIs: []string{"vm"}}}}
	},
	"filling": func(s *scene) {
		v := s.importNow()
		s.do(state.Command{OpenFill: &state.OpenFill{Name: "vm", Layer: state.VidGen{Vid: v.Vid, Gen: v.Gen}, Identity: "x", Client: "c", Source: v.Fill.Source}})
		s.do(state.Command{AdvanceFill: &state.AdvanceFill{Sess: s.m.NextSess - 1, Done: state.Ranges{{0, 56}}, Rate: 1 << 20}})
	},
	"fill stalled": func(s *scene) {
		s.importNow().Fill.Began = then.Add(-time.Hour)
	},
	"fill given up": func(s *scene) {
		s.importNow()
		s.do(state.Command{GiveUpFill: &state.GiveUpFill{Name: "vm"}})
	},
	"history short": func(s *scene) {
		v := s.vdi(state.CreateVDI{Name: "db"})
		v.Settings, s.m.ShortNodes = map[string]string{state.SnapshotsSetting: "120 minutely"}, []state.ShortNode{{Node: 1, Pools: []uint16{v.Pool}}}
	},
	"history with a gap": func(s *scene) {
		v := s.vdi(state.CreateVDI{Name: "db"})
		v.Settings, v.Created = map[string]string{state.SnapshotsSetting: "120 minutely"}, time.Time{}
		s.m.Sessions = []*state.Session{{ID: 1, Vid: v.Vid, Owner: "host"}}
	},
	"guest not frozen": func(s *scene) { s.guest(0) },
	"guest frozen":     func(s *scene) { s.guest(1) },
	"NVMe path lost":   func(s *scene) { s.export() },
	"NVMe portal":      func(s *scene) { s.export().Faults[1] = "it has no key" },
	"NVMe host lost": func(s *scene) {
		h := &s.export().Hosts[0]
		h.Paths, h.Seen[0].Open = [state.PortalsMax]bool{}, true
	},
	"NVMe twin": func(s *scene) {
		h := &s.export().Hosts[0]
		h.Used, h.Seen[0].Twin = h.Paths, "10.0.0.9"
	},
	"NVMe old secrets": func(s *scene) {
		x := s.export()
		x.Hosts = nil
		for i := range 7 {
			x.Hosts = append(x.Hosts, state.ExportHost{NQN: fmt.Sprint("nqn.2026-12.test:", i), Former: [4]state.HostSecret{{Key: "k"}}})
		}
	},
	"NVMe secrets ended": func(s *scene) {
		h := &s.export().Hosts[0]
		h.Used, h.NoAuth, h.Renewed, h.Seen[0] = h.Paths, false, 2, state.HostPath{Open: true, Secret: 1}
	},
	"NVMe host waits": func(s *scene) {
		x := s.export()
		s.m.Sessions = []*state.Session{{ID: 1, Vid: x.Vid, Holder: state.Member{Node: 1, Inc: 1}}}
	},
}

// quarantine gives a node another drive, which has failed.
func (s *scene) quarantine(standing string) {
	s.nodes[1].Self.Disks = append(s.nodes[1].Self.Disks, manage.Disk{Path: "/srv/b", State: "failed", Fault: "input/output error", Quarantine: standing})
}

package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

const hostA, hostB = "nqn.2026-12.test:a", "nqn.2026-12.test:b"

// portalCluster has nodes that serve NVMe/TCP, and the VDI db with the snapshot one.
type portalCluster struct {
	t *testing.T
	m *Map
}

func newPortalCluster(t *testing.T, zones ...string) *portalCluster {
	c := &portalCluster{t, New()}
	for i, zone := range zones {
		c.do(Command{Register: &Register{UUID: fmt.Sprint("node", i), VNodes: 64, Inc: 100, Zone: zone}})
	}
	c.do(Command{InService: &InService{Members: c.members(), Leased: c.members()}})
	c.do(Command{Format: &Format{Cluster: "here", Copies: len(zones), MinCopies: 1, PGs: 1, Level: 4}})
	for i, b := range c.members() {
		c.do(Command{SetPortal: &SetPortal{By: b, Addr: fmt.Sprintf("10.0.0.%d:4420", i+1)}})
	}
	c.do(Command{CreateVDI: &CreateVDI{Name: "db", Size: 1 << 20}})
	c.m = frozen(t, c.m, "db", "one")
	return c
}

func (c *portalCluster) members() (list []Member) {
	for _, n := range c.m.Nodes {
		list = append(list, c.m.Current(n.ID))
	}
	return list
}

func (c *portalCluster) do(cmd Command) (r Result) {
	c.t.Helper()
	c.m, r = must(c.t, c.m, cmd)
	return r
}

func (c *portalCluster) export() *Export { return c.m.ExportOf(c.m.Working("db")) }

func (c *portalCluster) grant(address, host string) Command {
	name, snap, _ := strings.Cut(address, ":")
	return Command{GrantHost: &GrantHost{Name: name, Snap: snap, Host: host, Also: true, UUID: fmt.Sprintf("%08x-0000-4000-8000-000000000000", c.m.Index)}}
}

func (c *portalCluster) report(id NodeID, hosts ...string) {
	c.t.Helper()
	c.do(Command{ReportPaths: &ReportPaths{By: c.m.Current(id), Exports: []PathReport{{UUID: c.export().UUID, Hosts: hosts}}}})
}

func (c *portalCluster) hold(id NodeID) Command {
	return Command{OpenSess: &OpenSess{Name: "db", Client: fmt.Sprint("portal", id), Holder: c.m.Current(id), Portal: true}}
}

func revoke(host string) Command { return Command{RevokeHost: &RevokeHost{Name: "db", Host: host}} }

func TestGrantHost(t *testing.T) {
	c := newPortalCluster(t, "", "", "")
	refused(t, c.m, c.grant("none", hostA), Missing, textNoVDI)
	for _, bad := range []string{"", "a", "nqn.", "nqn.2026-12.a b", "nqn.2026-12.a\n", "nqn.2026-12.é", hostA + strings.Repeat("a", 223)} {
		refused(t, c.m, c.grant("db", bad), Invalid, "Invalid host NQN")
	}
	refused(t, c.m, Command{GrantHost: &GrantHost{Name: "db", Host: hostA, UUID: "x"}}, Invalid, "UUID")
	open, writer := must(t, c.m, openBy("db", "nbd"))
	refused(t, open, c.grant("db", hostA), Busy, "in use by nbd")
	shared, _ := must(t, c.m, Command{SetShared: &SetShared{Name: "db", Shared: true}})
	refused(t, shared, c.grant("db", hostA), Invalid, "is shared")
	plain := story(t, 4, "create db")
	refused(t, plain, c.grant("db", hostA), Invalid, "no node serves")

	c.m, _ = must(t, open, Command{CloseSess: &CloseSess{ID: writer.Sess.ID, Silent: true}})
	c.do(c.grant("db", hostA))
	first := c.export()
	if c.m.Working("db").SessGen == writer.Sess.Gen {
		t.Error("a writer whose session has lapsed could continue after the last host")
	}
	c.do(c.grant("db", hostA))
	if x := c.export(); x.UUID != first.UUID || len(x.Hosts) != 1 || !x.Hosts[0].NoAuth {
		t.Errorf("a repeated grant in an open cluster: %+v", x)
	}
	c.do(Command{Raise: &Raise{Level: OldestLevel, Members: c.members()}})
	second := c.grant("db", hostB)
	second.GrantHost.Also = false
	if _, r := apply(t, c.m, &second); !r.MetOtherHost() {
		t.Errorf("a second host without Also: %+v", r)
	}
	for i := range ExportHostsMax - 1 {
		c.do(c.grant("db", fmt.Sprint(hostB, i)))
	}
	refused(t, c.m, c.grant("db", hostB), Invalid, "limit")
}

func TestExportsKeepTheirUUID(t *testing.T) {
	c := newPortalCluster(t, "", "", "")
	c.do(c.grant("db", hostA))
	uuid := c.export().UUID
	c.m = frozen(t, c.m, "db", "two")
	c.do(Command{RenameVDI: &RenameVDI{Name: "db", New: "x"}})
	c.do(Command{RenameVDI: &RenameVDI{Name: "x", New: "db"}})
	for _, between := range []Command{{Rollback: &Rollback{Name: "db", Snap: "one"}}, {Rollback: &Rollback{Name: "db", Undo: true}}} {
		c.do(revoke(hostA))
		var r Result
		if c.m, r = c.m.Apply(c.m.Index+1, &between); r.Err() != nil { // must does not expect VDIs to leave the trash
			t.Fatal(r.Err())
		}
		if c.do(c.grant("db", hostA)); c.export().UUID != uuid {
			t.Errorf("after %+v the UUID is another", between.Rollback)
		}
	}
	c.do(Command{CloneVDI: &CloneVDI{Name: "db", Snap: "two", New: "clone"}})
	c.do(c.grant("clone", hostA))
	c.do(c.grant("db:two", hostA))
	if len(c.m.Exports) != 3 || len(c.m.Family("none").Exports) != 0 {
		t.Errorf("the VDI, its snapshot and its clone have %d exports", len(c.m.Exports))
	}
	if view := c.m.View(&User{Name: "u", Role: Client, Grants: []Grant{{Pattern: "clone", Write: true}}}); len(view.Exports) != 1 {
		t.Errorf("the user of the clone sees %d exports", len(view.Exports))
	}
	c.do(revoke(hostA))
	c.do(Command{DeleteVDI: &DeleteVDI{Name: "db"}})
	c.do(Command{CreateVDI: &CreateVDI{Name: "db", Size: 512}})
	if c.do(c.grant("db", hostA)); c.export().UUID == uuid || len(c.m.Exports) != 3 {
		t.Error("a new VDI has the UUID of the deleted one, or the snapshot has lost its export")
	}
}

func TestNV7AGrantExcludesOtherWriters(t *testing.T) {
	c := newPortalCluster(t, "", "", "")
	c.do(c.grant("db:one", hostA))
	for _, cmd := range []*DeleteVDI{{Name: "db", Snap: "one", Force: true}, {Name: "db", Snapshots: 1 << 40}} {
		refused(t, c.m, Command{DeleteVDI: cmd}, Busy, "db:one is exported")
	}
	c.do(c.grant("db", hostA))
	for range 2 { // between sessions, and during one
		for _, cmd := range []Command{
			openBy("db", "nbd"),
			{OpenSess: &OpenSess{Name: "db", Client: "node", Holder: c.m.Current(0)}},
			{HandoverVDI: &HandoverVDI{Name: "db", For: time.Minute}},
			{Rollback: &Rollback{Name: "db", Snap: "one"}},
			{Rollback: &Rollback{Name: "db", Undo: true}},
			{RestoreVDI: &RestoreVDI{Name: "db"}},
			{ResizeVDI: &ResizeVDI{Name: "db", Size: 512}},
			{SetShared: &SetShared{Name: "db", Shared: true}},
			{DeleteVDI: &DeleteVDI{Name: "db", Force: true}},
		} {
			refused(t, c.m, cmd, Busy, "db is exported")
		}
		must(t, c.m, Command{OpenRead: &OpenRead{Name: "db", Client: "nbd", Holder: Member{Node: NoNode}}})
		must(t, c.m, Command{ResizeVDI: &ResizeVDI{Name: "db", Size: 2 << 20}})
		c.report(0, hostA)
		c.do(c.hold(0))
	}
}

func TestNV7AnExportDoesNotBecomeAStandby(t *testing.T) {
	a, b := mirrorPair(t)
	for _, s := range []*mirrorSite{a, b} {
		if !s.m.AtLevel(4) {
			s.raise()
		}
		s.must(Command{SetPortal: &SetPortal{By: s.m.Current(0), Addr: "10.0.0.1:4420"}})
	}
	grant := (&portalCluster{t, a.m}).grant
	b.refuses(grant("db", hostA), "read-only")
	b.refuses(grant("db:"+b.set().Round, hostA), "export a clone")
	a.must(grant("db", hostA))
	a.write("log", 2)
	b.mustPull(a)
	a.refuses(mirrorDemote, "db is exported")
}

func TestNV8TheHolderMovesOnlyToMoreHosts(t *testing.T) {
	c := newPortalCluster(t, "", "", "")
	c.do(c.grant("db", hostA))
	c.do(c.grant("db", hostB))
	p := c.export().Portals
	chosen := func(present, want NodeID, why string) {
		t.Helper()
		if got := c.m.ChooseHolder(c.export(), present); got != want {
			t.Errorf("%s: node %d is chosen, want %d", why, got, want)
		}
	}
	chosen(NoNode, NoNode, "no host is connected")
	c.report(p[2], hostA)
	refused(t, c.m, c.hold(p[0]), Stale, "not to hold")
	session := c.do(c.hold(p[2])).Sess.ID
	c.report(p[0], hostB)
	chosen(p[2], p[2], "a tie")
	refused(t, c.m, c.hold(p[0]), Busy, "already locked")
	c.report(p[1], hostA, hostB)
	chosen(p[2], p[1], "more hosts")
	refused(t, c.m, Command{MoveExport: &MoveExport{Name: "db", Node: p[0]}}, Busy, "more hosts")

	c.report(p[2], hostA, hostB)
	c.do(Command{MoveExport: &MoveExport{Name: "db", Node: p[1]}})
	chosen(p[2], p[1], "a move")
	c.do(Command{CloseSess: &CloseSess{ID: session}})
	c.do(c.hold(p[1]))
	c.do(Command{StartMaintenance: &StartMaintenance{Node: p[1], For: time.Hour, Force: true}})
	chosen(p[1], p[2], "maintenance")
	refused(t, c.m, Command{MoveExport: &MoveExport{Name: "db", Node: p[1]}}, Busy, "in maintenance")
	c.do(Command{EndMaintenance: &EndMaintenance{Node: p[1]}})
	chosen(p[2], p[2], "no failback")
}

func TestNV9ARevokedHostStaysUntilItsReportEnds(t *testing.T) {
	c := newPortalCluster(t, "", "", "")
	c.do(c.grant("db", hostA))
	c.report(0, hostA)
	c.do(c.hold(0))
	c.report(1, hostA)
	c.do(revoke(hostA))
	if x := c.export(); x == nil || !x.Host(hostA).Revoked {
		t.Fatal("the host is gone while its requests may run")
	}
	refused(t, c.m, openBy("db", "nbd"), Busy, "is exported")
	refused(t, c.m, c.grant("db", hostA), Busy, "still running")
	c.report(2, hostA) // too late: it gets no turn
	c.report(1)
	if c.m.HolderOf(c.export()) != 0 {
		t.Error("the holder has lost its session")
	}
	c.do(Command{Ended: &Ended{Members: []Member{c.m.Current(0)}, Leased: c.members()[1:]}})
	if c.m.Exports != nil || len(c.m.Sessions) != 0 {
		t.Errorf("the lease has ended, and these are left: %+v, %+v", c.m.Exports, c.m.Sessions)
	}
	c.do(revoke(hostA))
	c.do(openBy("db", "nbd"))
}

func TestPortalsFollowNodes(t *testing.T) {
	c := newPortalCluster(t, "a", "a", "a", "b", "c")
	first := map[NodeID]bool{}
	for range 30 {
		c.do(Command{CreateVDI: &CreateVDI{Name: fmt.Sprint("v", c.m.Index), Size: 512}})
		c.do(c.grant(fmt.Sprint("v", c.m.Index-1), hostA))
	}
	for _, x := range c.m.Exports {
		if first[x.Portals[0]] = true; x.Slot(3) < 0 || x.Slot(4) < 0 {
			t.Errorf("the portals %v are not in three zones", x.Portals)
		}
	}
	if len(first) < 4 {
		t.Errorf("only the nodes %v come first", first)
	}
	c.do(c.grant("db", hostA))
	c.report(3, hostA)
	was := c.export().Portals
	c.m, _ = restarted(t, c.m, 3, nil)
	if x := c.export(); x.Portals != was || x.Hosts[0].Connected() {
		t.Errorf("after a restart: %+v", x)
	}
	c.do(Command{SetPortal: &SetPortal{By: c.m.Current(3)}})
	for slot, id := range c.export().Portals {
		if id == NoNode || (id == was[slot]) == (was[slot] == 3) {
			t.Errorf("without node 3 the portals %v have become %v", was, c.export().Portals)
		}
	}
}

func TestStopsAndRemovalsSpareTheLastPath(t *testing.T) {
	c := newPortalCluster(t, "", "", "")
	c.do(c.grant("db", hostA))
	obstacles := func(id NodeID) Obstacles { return c.m.StopObstacles([]NodeID{id}, []NodeID{0, 1, 2}, c.members()) }
	c.report(0, hostA)
	if o := obstacles(0); o.Permit(false) || !o.Permit(true) || !obstacles(1).Permit(false) {
		t.Errorf("a host with one path: %+v", o)
	}
	if err := c.m.Admit(&Command{NodeOut: &NodeOut{Node: 0, Remove: true}}); err == nil || !strings.Contains(err.Error(), "last NVMe/TCP path") {
		t.Errorf("remove the only path: %v", err)
	}
	c.report(1, hostA)
	if o := obstacles(0); !o.Permit(false) {
		t.Errorf("a host with two paths: %+v", o)
	}
	c.report(1)
	if o := obstacles(0); o.Permit(true) || !o.Temporary || !slices.Equal(o.Lacking, []NodeID{1}) {
		t.Errorf("a host that has yet to reconnect: %+v", o)
	}
}

// Whatever the order of the commands, a map stays valid, and only a portal with a host has the
// session.
func TestRandomExportCommands(t *testing.T) {
	c, r := newPortalCluster(t, "", "", "", ""), rand.New(rand.NewPCG(64, 0))
	for range 1500 {
		id, hosts := NodeID(r.IntN(4)), []string{hostA, hostB}
		b, host := c.m.Current(id), hosts[r.IntN(2)]
		report := Command{ReportPaths: &ReportPaths{By: b, Exports: []PathReport{{UUID: c.m.Working("db").ExportUUID, Hosts: hosts[r.IntN(2) : 1+r.IntN(2)]}}}}
		all := []Command{c.grant("db", host), c.grant("db", host), revoke(host), report, report, report, c.hold(id), c.hold(id), openBy("db", "nbd"),
			{Unlock: &Unlock{Name: "db"}}, {MoveExport: &MoveExport{Name: "db", Node: id}}, {Rollback: &Rollback{Name: "db", Snap: "one", Purge: true}},
			{SetPortal: &SetPortal{By: b, Addr: []string{"", "10.0.0.9:1", "10.0.0.9:2"}[r.IntN(3)]}},
			{Register: &Register{UUID: c.m.Nodes[id].UUID, VNodes: 64, Inc: b.Inc + 1, PrevInc: b.Inc, Cluster: c.m.Cluster}},
			{InService: &InService{Members: c.members(), Leased: c.members()}}}
		c.m, _ = c.m.Apply(c.m.Index+1, &all[r.IntN(len(all))])
		if err := c.m.checkExports(); err != nil {
			t.Fatal(err)
		}
		x, s := c.export(), c.m.WriterOf(c.m.Working("db").Vid)
		if s == nil {
			continue
		}
		hasPath := x != nil && x.Slot(s.Holder.Node) >= 0 && slices.ContainsFunc(x.Hosts, func(h ExportHost) bool { return h.Paths[x.Slot(s.Holder.Node)] })
		if (s.Client == "nbd") != (x == nil) || x != nil && !hasPath {
			t.Fatalf("%+v has the session of %+v", s, x)
		}
	}
}

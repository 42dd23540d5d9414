package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// model is a cluster whose nodes all report, each with two drives.
type model struct {
	Facts
	t testing.TB
}

func newModel(t testing.TB, nodes, groups int) *model {
	c := &model{Facts{Map: state.New(), Reports: map[state.NodeID]*Report{}, Asked: true}, t}
	var all []state.Member
	for i := range nodes {
		id := state.NodeID(i)
		c.do(state.Command{Register: &state.Register{UUID: fmt.Sprint(i), Addr: fmt.Sprintf("n%d:7000", i), Inc: 1, VNodes: 128}})
		all = append(all, state.Member{Node: id, Inc: 1})
		c.Reports[id] = &Report{Lease: true, Drives: []Drive{{Path: "/a"}, {Path: "/b"}}}
		if i < VotersAmong(nodes) {
			c.Voters = append(c.Voters, id)
		}
	}
	c.do(state.Command{InService: &state.InService{Members: all, Leased: all}})
	c.do(state.Command{Format: &state.Format{Cluster: "c", Copies: 3, PGs: groups, Level: state.OldestLevel}})
	return c
}

func (c *model) do(cmd state.Command) {
	c.t.Helper()
	next, err := apply(c.Map, cmd)
	if err != nil {
		c.t.Fatal(err)
	}
	c.Map = next
}

func (c *model) kill(id state.NodeID) {
	delete(c.Reports, id)
	dead := c.Map.Current(id)
	others := slices.DeleteFunc(inService(c.Map), func(b state.Member) bool { return b == dead })
	c.do(state.Command{Ended: &state.Ended{Members: []state.Member{dead}, Leased: others}})
}

func (c *model) codedVDI() *state.Group {
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "coded", Size: 1 << 30, Code: &state.Coding{Data: 2, Parity: 1}}})
	return c.Map.PoolGroups(1)[0]
}

// remedies returns the kinds of steps of each remedy of a finding, such as "start | add-node".
func (c *model) remedies(k Key) string {
	c.t.Helper()
	v := Assess(c.Facts)
	if v.Find(k) == nil {
		c.t.Fatalf("no %v among %+v", k, v.Findings)
	}
	var list []string
	for _, r := range v.Remedies(k) {
		var kinds []string
		for _, op := range r.Steps {
			kinds = append(kinds, string(op.Kind))
		}
		list = append(list, strings.Join(kinds, " "))
	}
	return strings.Join(list, " | ")
}

func TestH1HealthyClusterHasNoFindings(t *testing.T) {
	c := newModel(t, 5, 8)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "coded", Size: 1 << 30, Code: &state.Coding{Data: 2, Parity: 2}}})
	if v := Assess(c.Facts); len(v.Findings) > 0 || !v.Survives.Node || v.VDI(c.Map.Working("coded")) != VDIHealthy {
		t.Errorf("%+v, survives %+v", v.Findings, v.Survives)
	}
}

func TestQuorumIsAtRiskOnlyWithoutASpareVote(t *testing.T) {
	c := newModel(t, 3, 8)
	c.kill(2)
	if got := c.remedies(Key{Code: QuorumAtRisk}); got != "start" {
		t.Errorf("with two of three voters: %s", got)
	}
	c = newModel(t, 5, 8)
	c.kill(2)
	for _, f := range []Facts{c.Facts, newModel(t, 2, 8).Facts} {
		if v := Assess(f); len(v.All(QuorumAtRisk)) > 0 {
			t.Errorf("%d nodes: %+v", len(f.Map.Nodes), v.Findings)
		}
	}
}

func TestH1CopyOnLostDriveDoesNotCount(t *testing.T) {
	c := newModel(t, 3, 1)
	c.Reports[1].Drives[1].State, c.Reports[1].Lacks = Failed, []state.GroupID{0}
	v := Assess(c.Facts)
	if v.Groups.Degraded != 1 || v.Survives.Node || len(v.StopObstacles(0).Reasons) == 0 {
		t.Errorf("%+v, survives %+v, stop: %+v", v.Groups, v.Survives, v.StopObstacles(0))
	}
}

func TestH1TrashAloneIsNotCritical(t *testing.T) {
	c := newModel(t, 3, 8)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "scratch", Size: 1 << 30, Copies: 1}})
	living := *c
	c.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "scratch"}})
	if o := Assess(c.Facts).StopObstacles(2); len(o.Reasons) > 0 {
		t.Fatal(o.Reasons)
	}
	c.kill(2)
	if v := Assess(c.Facts); v.Findings[0].Severity == Critical || len(v.All(TrashAway)) != 1 {
		t.Errorf("in the trash: %+v", v.Findings)
	}
	living.kill(2)
	v := Assess(living.Facts)
	if f := v.Explained()[0]; f.Code != DataAway || !slices.Equal(f.VDIs, []string{"scratch"}) || v.VDI(living.Map.Working("scratch")) != VDIPaused {
		t.Errorf("in use: %+v", f)
	}
}

func TestH2SilentNodeIsNotWell(t *testing.T) {
	c := newModel(t, 5, 8)
	delete(c.Reports, 4)
	if v := Assess(c.Facts); v.Find(Key{NodeUnknown, OfNode(4)}) == nil || v.Survives.Node {
		t.Errorf("%+v, survives %+v", v.Findings, v.Survives)
	}
}

func TestH2SilentNodeMayStillBeNeeded(t *testing.T) {
	c := newModel(t, 3, 8)
	delete(c.Reports, 0)
	if o := Assess(c.Facts).StopObstacles(0); len(o.Reasons) > 0 {
		t.Errorf("beside two nodes that serve: %v", o.Reasons)
	}
	c.kill(2)
	if o := Assess(c.Facts).StopObstacles(0); len(o.Reasons) == 0 {
		t.Error("it may stop although the quorum needs its vote")
	}
}

func TestH2NodeOutOfServiceMayStillVote(t *testing.T) {
	c := newModel(t, 3, 8)
	runs := c.Reports[0]
	c.kill(0)
	c.Reports[0], runs.Lease = runs, false
	if o := Assess(c.Facts).StopObstacles(0); len(o.Reasons) > 0 {
		t.Errorf("beside two nodes that serve: %v", o.Reasons)
	}
	c.kill(2)
	if o := Assess(c.Facts).StopObstacles(0); len(o.Reasons) == 0 {
		t.Error("it may stop although the quorum needs its vote")
	}
	if o := Assess(c.Facts).StopObstacles(2); len(o.Reasons) > 0 {
		t.Errorf("a node that has stopped: %v", o.Reasons)
	}
}

func TestH2CutLinkLeavesOnlyItsEndsToStop(t *testing.T) {
	c := newModel(t, 3, 8)
	c.Reports[0].Detours = []state.NodeID{1}
	v := Assess(c.Facts)
	if v.Survives.Node || len(v.StopObstacles(2).Reasons) == 0 || len(v.StopObstacles(1).Reasons) > 0 {
		t.Errorf("survives %+v; stop of the third node: %+v; of one end: %+v", v.Survives, v.StopObstacles(2), v.StopObstacles(1))
	}
}

func TestForceOfAGroupWithoutTargetsBeginsWithADrain(t *testing.T) {
	c := newModel(t, 4, 8)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "scratch", Size: 1 << 30, Copies: 1}})
	c.kill(2)
	if got := c.remedies(Key{Code: DataAway}); got != "start | drain force" {
		t.Errorf("the remedies are %q", got)
	}
}

func TestH2ShardsAreUnknownUntilListed(t *testing.T) {
	c := newModel(t, 3, 1)
	g := c.codedVDI()
	c.Reports[g.Primary.Node].Led = []Led{{Group: g.ID, Pending: true}}
	if v := Assess(c.Facts); v.Survives.Node || Try(c.Facts, Op{Kind: Stop, Subject: OfNode(1)}).Answer == Yes {
		t.Errorf("survives %+v, stop: %+v", v.Survives, v.StopObstacles(1))
	}
}

func TestH3DrainedNodeIsRemovableOnlyIfRemovalSucceeds(t *testing.T) {
	c := newModel(t, 3, 4)
	c.codedVDI()
	c.Facts = Try(c.Facts, Op{Kind: Drain, Subject: OfNode(2)}).Settled().Facts
	if got := c.remedies(Key{DrainBlocked, OfNode(2)}); got != "add-node | undrain" {
		t.Errorf("the remedies are %q", got)
	}
	c.Facts = Try(c.Facts, Op{Kind: AddNode}).Settled().Facts
	if got := c.remedies(Key{Drained, OfNode(2)}); got != "remove-node" {
		t.Errorf("with a new node, the remedies are %q", got)
	}
	c.kill(2)
	if got := c.remedies(Key{NodeDown, OfNode(2)}); got != "remove-node" {
		t.Errorf("when it has been stopped, the remedies are %q", got)
	}
}

func TestH3RemovalCountsShardsThatOthersLack(t *testing.T) {
	c := newModel(t, 3, 1)
	g := c.codedVDI()
	c.Reports[g.Primary.Node].Led = []Led{{Group: g.ID, Missing: 1, Lacking: []state.NodeID{0}}}
	if groups := c.count(); groups[1].decodableWithout(func(id state.NodeID) bool { return id == 2 }) {
		t.Error("a stripe that lacks a shard can spare another")
	}
}

func TestH4RemediesAreTried(t *testing.T) {
	for nodes, want := range map[int]string{3: "start | add-node", 4: "start | wait"} {
		c := newModel(t, nodes, 8)
		c.kill(2)
		if got := c.remedies(Key{Code: CopiesMissing}); got != want {
			t.Errorf("%d nodes: the remedies are %q, want %q", nodes, got, want)
		}
	}
}

func TestH4NodeWithAFullLogIsNotWaitedFor(t *testing.T) {
	c := newModel(t, 3, 8)
	c.kill(2)
	c.Reports[2] = &Report{NoRoom: &NoRoom{Path: "/a"}}
	c.Peers = []Peer{{ID: 2, Report: c.Reports[2]}}
	if r, _ := Assess(c.Facts).bestRemedy(Key{Code: CopiesMissing}); r.Text != "free space in /a of n2:7000" {
		t.Errorf("the remedy is %q", r.Text)
	}
}

func TestH4MountComesBeforeForce(t *testing.T) {
	c := newModel(t, 3, 1)
	g := c.codedVDI()
	c.kill(2)
	c.Reports[1].Drives[1].State = Missing
	c.Reports[0].Led = []Led{{Group: g.ID, Missing: 1, Unreadable: 1, Spare: -1, Lacking: []state.NodeID{1}}}
	if got := c.remedies(Key{Code: DataAway}); got != "mount start | force" {
		t.Errorf("the remedies are %q", got)
	}
	for _, k := range []Key{{DriveMissing, OfDrive(1, "/b")}, {NodeDown, OfNode(2)}} {
		if got := c.remedies(k); strings.Contains(got, "remove") {
			t.Errorf("%s: data waits for it, and the remedies are %q", k.Code, got)
		}
	}
}

func TestOlderCopyMayLoseEncodedBlocks(t *testing.T) {
	c := newModel(t, 3, 4)
	c.codedVDI()
	fates := map[state.GroupID]fate{}
	for _, g := range c.Map.PoolGroups(1) {
		fates[g.ID] = fate{Fate: state.Older}
	}
	new(ForcePlan).planShards(c.Map, nil, fates)
	if l := lossOf(c.Map, c.Map.Working("coded"), fates, 0); l.Older != 1<<30 || l.Undecodable != 1<<30 {
		t.Errorf("%+v", l)
	}
}

// BenchmarkAssess has 300 nodes, one of them down, and 10,000 VDIs.
func BenchmarkAssess(b *testing.B) {
	c := newModel(b, 300, 2048)
	for i := range 10_000 {
		c.do(state.Command{CreateVDI: &state.CreateVDI{Name: fmt.Sprint("vm", i), Size: 20 << 30}})
	}
	c.fill(slices.Repeat([]uint64{1000}, 300), "/b", 50_000)
	c.kill(7)
	b.Run("findings", func(b *testing.B) {
		for b.Loop() {
			Assess(c.Facts)
		}
	})
	b.Run("next-step", func(b *testing.B) {
		for b.Loop() {
			Assess(c.Facts).bestRemedy(Key{Code: CopiesMissing})
		}
	})
	b.Run("with-remedies", func(b *testing.B) {
		for b.Loop() {
			Assess(c.Facts).Explained()
		}
	})
}

// The last node has lost its drives. Force has no place for the groups until it gets a new one.
func TestH4ForceBeginsWithADriveForTheLastNode(t *testing.T) {
	c := newModel(t, 3, 8)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "single", Size: 1 << 30, Copies: 1}})
	for _, g := range c.Map.PoolGroups(0) {
		g.InSync = slices.DeleteFunc(slices.Clone(g.InSync), func(b state.Member) bool { return b.Node == 0 })
		g.Primary = g.InSync[0]
	}
	for id := range state.NodeID(2) {
		c.kill(id + 1)
		c.do(state.Command{NodeOut: &state.NodeOut{Node: id + 1, Out: true}})
	}
	r := c.Reports[0]
	r.Drives = []Drive{{Path: "/a", State: Missing}}
	for _, g := range c.Map.Groups {
		if r.Lacks = append(r.Lacks, g.ID); g.Primary.Node == 0 {
			g.NoCopy = g.Term
		}
	}
	if got := c.remedies(Key{Code: DataLost}); !strings.HasSuffix(got, "| add-drive force") {
		t.Errorf("the remedies are %q", got)
	}
}

// A node keeps losing its lease, and has one at this moment.
func TestAnUnusableNodeNamesTheVDIsThatWaitForIt(t *testing.T) {
	c := newModel(t, 3, 8)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "safe", Size: 1 << 30}})
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "single", Size: 1 << 30, Copies: 1}})
	c.Peers = []Peer{{ID: 1, Addr: "n1:7000", Cause: Evidence{Agreed: true, LeasesLost: leasesLostMax + 1}.Cause()}}
	found := Assess(c.Facts).Explained()
	i := slices.IndexFunc(found, func(f Finding) bool { return f.Code == NodeUnusable })
	if i < 0 || !slices.Equal(found[i].VDIs, []string{"single"}) || !strings.Contains(found[i].Text, "requests wait") {
		t.Errorf("%+v", found)
	}
}

package rescue

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// cluster builds maps by applying commands.
type cluster struct {
	t *testing.T
	m *state.Map
}

func (c *cluster) do(cmd state.Command) state.Result {
	c.t.Helper()
	cmd.ID, cmd.Time = fmt.Sprint("command", c.m.Index), noon
	m, res := c.m.Apply(c.m.Index+1, &cmd)
	if res.Err() != nil {
		c.t.Fatal(res.Err())
	}
	c.m = m
	return res
}

func (c *cluster) members(ids ...state.NodeID) (list []state.Member) {
	for _, id := range ids {
		list = append(list, c.m.Current(id))
	}
	return list
}

// newCluster has nodes "n0", "n1", ... in service, and a VDI of 64 objects.
func newCluster(t *testing.T, nodes, copies int) *cluster {
	c := &cluster{t, state.New()}
	var ids []state.NodeID
	for i := range nodes {
		name := fmt.Sprint("n", i)
		ids = append(ids, c.do(state.Command{Register: &state.Register{UUID: name, Addr: name, VNodes: 64, Inc: 1}}).Node)
	}
	c.do(state.Command{InService: &state.InService{Members: c.members(ids...), Leased: c.members(ids...)}})
	c.do(state.Command{Format: &state.Format{Cluster: "c", Copies: copies, PGs: 16, Level: state.NewestLevel}})
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 64 * objectBytes}})
	return c
}

// survey has the first nodes answer. All nodes vote.
func (c *cluster) survey(answering int) *Survey {
	s := &Survey{Map: c.m}
	for i, n := range c.m.Nodes {
		s.Voters = append(s.Voters, n.UUID)
		if i < answering {
			s.Reports = append(s.Reports, Report{UUID: n.UUID, Addr: n.Addr, End: state.LogEnd{Term: 2, Index: c.m.Index}, Applied: c.m.Index - 1})
		}
	}
	return s
}

func TestFounderHasTheNewestLog(t *testing.T) {
	reports := []Report{{UUID: "long", End: state.LogEnd{Term: 2, Index: 90}}, {UUID: "none"},
		{UUID: "later term", End: state.LogEnd{Term: 3, Index: 20}}, {UUID: "equal", End: state.LogEnd{Term: 3, Index: 20}}}
	for range 2 {
		if got := Founder(reports).UUID; got != "later term" {
			t.Errorf("the founder is %q", got)
		}
		slices.Reverse(reports)
	}
}

func TestRefusals(t *testing.T) {
	other := &Plan{Survivors: []Peer{{UUID: "n0", Addr: "n0"}, {UUID: "n4", Addr: "n4"}}}
	for name, c := range map[string]struct {
		answering int
		change    func(s *Survey)
		want      string // "": no refusal
	}{
		"a minority":                 {2, func(*Survey) {}, ""},
		"a majority":                 {3, func(*Survey) {}, "3 of the 5 voters answer"},
		"a majority, one has no log": {3, func(s *Survey) { s.Reports[2].End = state.LogEnd{} }, ""},
		"a lease":                    {2, func(s *Survey) { s.Reports[1].Lease = true }, "node n1 is in service"},
		"superseded":                 {2, func(s *Survey) { s.Reports[1].Superseded = true }, "--join"},
		"the same plan":              {2, func(s *Survey) { s.Reports[0].Plan = s.Plan() }, ""},
		"another plan":               {2, func(s *Survey) { s.Reports[0].Plan = other }, "begun with n0, n4, but now n0, n1"},
		"lost nodes are back":        {4, func(s *Survey) { s.Reports[0].Plan, s.Reports[0].Left = other, true }, "--cancel"},
	} {
		s := newCluster(t, 5, 3).survey(c.answering)
		c.change(s)
		if _, err := s.Preview(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestFates(t *testing.T) {
	c := newCluster(t, 3, 2)
	held := uint64(0) // by the survivor
	for i := range uint32(64) {
		if slices.Contains(c.m.Group(c.m.GroupFor(c.m.Working("vm"), i)).Target, 0) {
			held += objectBytes
		}
	}
	p, err := c.survey(1).Preview()
	if want := (VDI{Name: "vm", Size: 64 * objectBytes, Fate: Missing, MissingBytes: 64*objectBytes - held}); err != nil || p.VDIs[0] != want {
		t.Errorf("got %+v, %v; want %+v", p.VDIs, err, want)
	}
	c.do(state.Command{Ended: &state.Ended{Members: c.members(0), Leased: c.members(1, 2)}})
	p, err = c.survey(1).Preview()
	if err != nil || p.Groups.Intact != 0 || p.VDIs[0].OlderBytes != held || !p.VDIs[0].OlderSince.Equal(noon) || !p.MapTime.Equal(noon) {
		t.Errorf("with a survivor that has left its sets: %+v, %v", p, err)
	}
}

// TestWhatFollowsFromSure: a snapshot whose freeze may be uncommitted gets a new origin, and a
// client that has seen it must stop. With two nodes the whole log is sure.
func TestWhatFollowsFromSure(t *testing.T) {
	for nodes, sure := range map[int]bool{2: true, 3: false} {
		c := newCluster(t, nodes, nodes)
		closed := c.do(state.Command{CloseVDI: &state.CloseVDI{Name: "vm", Tag: "monday"}})
		earlier, freeze := c.m, &state.FreezeVDI{Vid: closed.Vid, Closing: closed.Index}
		for _, g := range c.m.Groups {
			freeze.Terms = append(freeze.Terms, g.Term)
		}
		c.do(state.Command{FreezeVDI: freeze})
		before, _ := state.EncodeMap(c.m)
		m, err := c.m.Rescued(c.survey(1).Record(noon), "x")
		if err != nil {
			t.Fatal(err)
		}
		if after, _ := state.EncodeMap(c.m); !slices.Equal(before, after) {
			t.Error("Rescued changed its receiver")
		}
		if b, err := state.EncodeMap(m); err != nil {
			t.Fatal(err)
		} else if m, err = state.DecodeMap(b); err != nil {
			t.Fatal(err)
		}
		sameOrigin := m.OriginOf(m.VDI(closed.Vid)) == c.m.OriginOf(c.m.VDI(closed.Vid))
		if m.Cluster != "c+x" || sameOrigin != sure || m.Continues(c.m) != sure || !m.Continues(earlier) || m.MissedRescue(0) || !m.MissedRescue(1) {
			t.Errorf("%d nodes: cluster %s, same origin %v, rescues %+v", nodes, m.Cluster, sameOrigin, m.Rescues)
		}
	}
}

// TestUnconfirmed: a VDI is intact only if nothing can have been written without the survivors.
func TestUnconfirmed(t *testing.T) {
	later := noon.Add(time.Hour)
	for name, c := range map[string]struct {
		nodes, answering int
		change           func(*Report)
		want             Fate
		asOf             time.Time
	}{
		"one of three, restarted":  {3, 1, func(*Report) {}, Unconfirmed, noon},
		"one of three":             {3, 1, func(r *Report) { r.Served = later }, Unconfirmed, later},
		"two of five, one of them": {5, 2, func(r *Report) { r.Served = later }, Unconfirmed, noon},
		"two of four":              {4, 2, func(*Report) {}, Intact, time.Time{}},
		"one of two":               {2, 1, func(*Report) {}, Intact, time.Time{}},
		"one of two, lost a drive": {2, 1, func(r *Report) { r.LostDrive = true }, Unconfirmed, time.Time{}},
	} {
		s := newCluster(t, c.nodes, c.nodes).survey(c.answering)
		c.change(&s.Reports[0])
		if p, err := s.Preview(); err != nil || p.VDIs[0].Fate != c.want || !p.AsOf.Equal(c.asOf) {
			t.Errorf("%s: %+v as of %v, %v", name, p.VDIs, p.AsOf, err)
		}
	}
}

func TestRescueAbortsSnapshotsBeingTaken(t *testing.T) {
	c := newCluster(t, 3, 3)
	c.do(state.Command{CloseVDI: &state.CloseVDI{Name: "vm", Tag: "monday"}})
	m, err := c.m.Rescued(c.survey(1).Record(noon), "x")
	if err != nil || m.Working("vm").State != state.Working {
		t.Errorf("%+v, %v", m.Working("vm"), err)
	}
}

func TestSurvivorsLackShards(t *testing.T) {
	c := newCluster(t, 5, 5)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "coded", Size: objectBytes, Code: &state.Coding{Data: 2, Parity: 3}}})
	for survivors, want := range map[int]int{1: 16, 2: 0} {
		p, err := c.survey(survivors).Preview()
		if err != nil || p.Groups.Undecodable != want || (p.VDIs[0].Fate == Missing) != (want > 0) {
			t.Errorf("%d survivors: %+v, %+v, %v", survivors, p.Groups, p.VDIs, err)
		}
	}
}

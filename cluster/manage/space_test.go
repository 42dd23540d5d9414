package manage

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const gib = 1 << 30

// layout formats a cluster with three copies, whose nodes have equal shares and one drive each. A
// node is written as zone:GiB. Its pool holds used bytes.
func layout(t *testing.T, spec string, used uint64) (*state.Map, []Node) {
	m := state.New()
	do := func(c state.Command) {
		var res state.Result
		if m, res = m.Apply(m.Index+1, &c); res.Err() != nil {
			t.Fatal(res.Err())
		}
	}
	var all []state.Member
	var nodes []Node
	for i, word := range strings.Fields(spec) {
		zone, number, _ := strings.Cut(word, ":")
		var size uint64
		fmt.Sscan(number, &size)
		do(state.Command{Register: &state.Register{UUID: fmt.Sprint(i), Inc: 1, VNodes: 64, Zone: zone, Addr: fmt.Sprintf("n%d:0", i)}})
		all = append(all, state.Member{Node: state.NodeID(i), Inc: 1})
		nodes = append(nodes, Node{ID: state.NodeID(i), Host: fmt.Sprint("n", i), Zone: zone, VNodes: 64,
			Self: &Self{Disks: []Disk{{ID: "d", Path: "/d", Size: size*gib + state.WriteMargin}}}})
	}
	do(state.Command{Format: &state.Format{Cluster: "c", Copies: 3, PGs: 64, Level: state.OldestLevel}})
	do(state.Command{InService: &state.InService{Members: all, Leased: all}})
	for i := range nodes {
		n := &nodes[i]
		n.Self.Shares = SharesOf(m, n.ID, func(state.GroupID) Location { return Location{Drive: "d", Bytes: used / 64} })
		n.Target, n.InSync = n.Self.Shares[0].Groups, n.Self.Shares[0].Groups
		d := &n.Self.Disks[0]
		d.Data = new(used / 64 * uint64(n.Target))
		d.Avail = d.Size - *d.Data
	}
	return m, nodes
}

func TestSpaceOf(t *testing.T) {
	for _, c := range []struct {
		nodes           string
		used, available uint64 // GiB
		limit, rebuild  string
		warnings        int
	}{
		{":100 :40 :100", 10, 30, "drive /d of n1:0", "no spare node", 0},
		{":100 :40 :100", 35, 5, "drive /d of n1:0", "no spare node", 1},
		{":90 :60 :90 :90", 20, 60, "drive /d of n1:0", "could be rebuilt", 0},
		{":90 :90 :90 :90", 88, 32, "drive /d of n0:0", "the other nodes lack", 1},
		{"a:50 a:50 b:80 b:80 c:80 c:80", 40, 60, "zone a", "could be rebuilt", 0},
		{"a:50 a:50 b:50 b:50 c:50 c:50", 60, 40, "zone a", "zone a lacks 15 GB", 1},
		{"a:30 a:90 b:80 b:80 c:80 c:80", 20, 40, "drive /d of n0:0", "could be rebuilt", 0},
	} {
		m, nodes := layout(t, c.nodes, c.used*gib)
		for _, released := range []bool{false, true} {
			for i := 0; released && i < len(nodes); i++ {
				nodes[i].Self.Shares = nil
			}
			s := SpaceOf(m, nodes, time.Now())
			p := s.Pools[0]
			if p.Used != c.used*gib || s.Available != c.available*gib || p.Limit.Text() != c.limit || !strings.Contains(s.Rebuild.Text(), c.rebuild) || len(s.Warnings) != c.warnings {
				t.Errorf("%s with %d GiB: %+v; %s; %q", c.nodes, c.used, p, s.Rebuild.Text(), s.Warnings)
			}
		}
	}
}

func TestSpaceCountsASharedFileSystemOnce(t *testing.T) {
	m, nodes := layout(t, ":90 :90 :90", 0)
	for i := range nodes {
		nodes[i].Self.Disks[0].FileSystem = "one"
	}
	if s := SpaceOf(m, nodes, time.Now()); s.Available != 30*gib {
		t.Errorf("%d bytes are available, want 30 GiB", s.Available)
	}
}

// The figure must not jump while a node is being filled, and must not fall to 0 because the node is
// too small for its share: guests continue then.
func TestSpaceDuringARebuild(t *testing.T) {
	for _, c := range []struct{ size, least, most uint64 }{{100, 60, 60}, {20, 4, 5}} {
		m, nodes := layout(t, ":200 :200 :200", 40*gib)
		self := nodes[2].Self
		self.Shares[0].Coming, self.Shares[0].Arrived = 48, 0
		self.Disks[0].Size, self.Disks[0].Data = c.size*gib+state.WriteMargin, new(uint64(10*gib))
		self.Disks[0].Avail = self.Disks[0].Size - 10*gib
		if got := SpaceOf(m, nodes, time.Now()).Available / gib; got < c.least || got > c.most {
			t.Errorf("with a drive of %d GiB, %d GiB are available, want %d to %d", c.size, got, c.least, c.most)
		}
	}
}

func TestFormatWarnings(t *testing.T) {
	// A letter is a storage node's zone, - a storage node without one, w a witness.
	for _, c := range []struct {
		nodes             string
		copies, minCopies int
		want              string
	}{
		{"-", 3, 0, ""},
		{"---", 3, 0, ""},
		{"aaabc", 3, 0, ""},
		{"--w", 2, 0, ""},
		{"--w", 3, 0, "`sheep cluster alter-copy -c 2`"},
		{"---", 1, 0, "with 1 copy"},
		{"---", 3, 3, "whenever a node is down"},
		{"--", 2, 0, "no quorum"},
		{"aabb", 2, 0, "third zone"},
		{"aabbw", 3, 0, "2 of the 3 copies share a zone"},
		{"aabbw", 4, 0, ""},
	} {
		var nodes []Node
		for _, kind := range c.nodes {
			if n := (Node{Zone: strings.Trim(string(kind), "-w"), VNodes: 64}); kind == 'w' {
				nodes = append(nodes, Node{})
			} else {
				nodes = append(nodes, n)
			}
		}
		got := FormatRequest{Copies: c.copies, MinCopies: c.minCopies}.Warnings(nodes)
		if len(got) != min(1, len(c.want)) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

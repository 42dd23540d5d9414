package manage

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// StopRequest names the nodes that would stop together.
type StopRequest struct {
	// Nodes are numbers, names or addresses, separated by commas. A name stands for all nodes that
	// have it.
	Nodes string `path:"id" json:"-"`
}

// StopCheck says whether nodes can stop without making guests wait.
type StopCheck struct {
	Nodes   []string `json:"nodes" description:"the nodes that were checked"`
	OK      bool     `json:"ok" description:"the cluster keeps its quorum and min-copies without them"`
	Reasons []string `json:"reasons,omitempty"`
	Guests  []Guest  `json:"guests,omitempty" description:"clients that depend on these nodes or their machines; they do not affect ok"`
	// Meanwhile is set if OK is, in a cluster of two nodes and a witness.
	Meanwhile string `json:"meanwhile,omitempty" description:"with two nodes and a witness: what guests risk until the node is back"`
}

// Guest is an open VDI whose client depends on a node.
type Guest struct {
	VDI    string `json:"vdi"`
	Node   string `json:"node"`
	Client string `json:"client"`
	Served bool   `json:"served" description:"true: the node itself serves it; false: a program on the node's machine does"`
	Fills  bool   `json:"fills,omitempty" description:"the client is no guest, but the restore or import that still copies the VDI's data"`
}

// Verdict is OK in words.
func (c StopCheck) Verdict() string {
	if c.OK {
		return "Safe to stop: node " + strings.Join(c.Nodes, ", ")
	}
	return "Not safe to stop: node " + strings.Join(c.Nodes, ", ")
}

// MeanwhileNote is Meanwhile as a sentence, or "".
func (c StopCheck) MeanwhileNote() string {
	if c.Meanwhile == "" {
		return ""
	}
	return "Until it is back, " + c.Meanwhile + "."
}

// Dependence says what serves the guest, and what interrupts it.
func (g Guest) Dependence() (servedBy, interruptedBy string) {
	switch {
	case g.Served:
		return "the node", "a restart of the node"
	case g.Fills:
		return "its restore or import, " + g.Client, "a reboot of the machine; repeat that command then"
	}
	return g.Client, "a reboot of the machine"
}

// OKToStop checks whether the cluster can spare some nodes now. Before it says yes, the nodes test
// their drives. It reserves nothing: StartMaintenance does.
func (m *Manager) OKToStop(ctx context.Context, r StopRequest) (StopCheck, error) {
	s, err := m.survey(ctx, m.Reports.Nodes)
	if err != nil {
		return StopCheck{}, err
	}
	var ids []state.NodeID
	for text := range strings.SplitSeq(r.Nodes, ",") {
		if text, err = m.resolveSelf(ctx, text); err != nil {
			return StopCheck{}, err
		}
		found, err := s.now.FindNodes(text)
		if err != nil {
			return StopCheck{}, unknownNode(text, err)
		}
		for _, n := range found {
			ids = append(ids, n.ID)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if s.obstacles(ids...).Permit(false) {
		if s, err = m.survey(ctx, m.testedNodes); err != nil {
			return StopCheck{}, err
		}
	}
	return s.check(ids...), nil
}

// survey is the map together with what the nodes report.
type survey struct {
	now   *state.Map
	nodes []Node
}

func (m *Manager) survey(ctx context.Context, ask func(context.Context) ([]Node, error)) (survey, error) {
	nodes, err := ask(ctx) // first, because a silent node delays it
	if err != nil {
		return survey{}, err
	}
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return survey{}, err
	}
	if !now.Formatted() {
		return survey{}, state.ErrUnformatted
	}
	return survey{Named(now, nodes), nodes}, nil
}

// obstacles counts on a node that has failed the test of its drives as little as on a silent one.
// It may not know yet which copies it has lost.
func (s survey) obstacles(ids ...state.NodeID) state.Obstacles {
	nodes := slices.Clone(s.nodes)
	var unreliable []Node
	for i, n := range nodes {
		if n.DriveFault != "" && !slices.Contains(ids, n.ID) {
			nodes[i].Self, unreliable = nil, append(unreliable, n)
		}
	}
	o := stopObstacles(s.now, nodes, ids...)
	if len(o.Reasons) == 0 {
		return o
	}
	for _, n := range unreliable {
		silent := "node " + s.now.NodeName(n.ID) + " does not respond"
		o.Reasons = append(slices.DeleteFunc(o.Reasons, func(r string) bool { return r == silent }), driveFaultText(s.now, n))
	}
	return o
}

// stopObstacles says why guests would have to wait if the nodes ids stopped now.
func stopObstacles(m *state.Map, nodes []Node, ids ...state.NodeID) state.Obstacles {
	return health.Assess(FactsOf(m, nodes, time.Now())).StopObstacles(ids...)
}

func (s survey) check(ids ...state.NodeID) StopCheck {
	c := StopCheck{Reasons: s.obstacles(ids...).Reasons}
	if c.OK = len(c.Reasons) == 0; c.OK && len(ids) == 1 {
		c.Meanwhile = health.WhileAway(s.now, ids[0])
	}
	for _, id := range ids {
		c.Nodes = append(c.Nodes, s.now.NodeName(id))
	}
	c.Guests = s.guests(ids...)
	return c
}

// guests returns the clients that depend on some nodes.
func (s survey) guests(ids ...state.NodeID) (list []Guest) {
	for _, ses := range s.now.Sessions {
		v := s.now.VDI(ses.Vid)
		i := slices.IndexFunc(ids, func(id state.NodeID) bool { return s.dependsOn(ses, id) })
		if v == nil || i < 0 || s.now.OfPortal(ses) { // the paths of NVMe hosts are among the reasons
			continue
		}
		g := Guest{VDI: v.Address(), Node: s.now.NodeName(ids[i]), Client: ses.Owner, Served: ses.Holder.Node != state.NoNode}
		if ses.Fills {
			g.VDI, g.Fills = v.Name, true
		}
		if !slices.Contains(list, g) {
			list = append(list, g)
		}
	}
	return list
}

// dependsOn reports whether a session is the node's own, or that of a program on its machine. Such
// programs call themselves "PROGRAM PID on HOST".
func (s survey) dependsOn(ses *state.Session, id state.NodeID) bool {
	if ses.Holder.Node != state.NoNode {
		return ses.Holder.Node == id
	}
	return slices.ContainsFunc(s.nodes, func(n Node) bool {
		return n.ID == id && n.Self != nil && n.Self.Hostname != "" && strings.HasSuffix(ses.Owner, " on "+n.Self.Hostname)
	})
}

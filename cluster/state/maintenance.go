package state

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// MaintenanceMax bounds how long one command holds a node's rebuild back.
const MaintenanceMax = 7 * 24 * time.Hour

// Maintenance marks a node that may stop at any moment. The node keeps its copies and its vote, but
// is primary and leader only where no other node can be. Its data is not rebuilt while it is down.
// Other nodes can enter maintenance only if the cluster can spare them too, so they take turns.
type Maintenance struct {
	Since time.Time `json:"since"`
	Until time.Time `json:"until" description:"when it ends by itself"`
	// Restart ends it as soon as an incarnation other than Inc is in service.
	Restart bool   `json:"restart,omitempty" description:"it also ends when the node has restarted"`
	Inc     uint64 `json:"inc,string"`
	Index   uint64 `json:"index"` // of the command that began or renewed it
}

// StartMaintenance begins or renews a node's maintenance. Unless it is forced, it is refused as
// Busy if stopping the node would make guests wait.
type StartMaintenance struct {
	Node NodeID
	For  time.Duration
	// Restart is for a node that has to restart: see Maintenance.Restart and Obstacles.Permit.
	Restart bool `json:",omitempty"`
	Force   bool `json:",omitempty"`

	// The leader fills these in.
	Voters []NodeID `json:",omitempty"`
	Leased []Member `json:",omitempty"`
}

// EndMaintenance ends a node's maintenance, if it has one.
type EndMaintenance struct {
	Node NodeID
	// Expired, if not 0, is the Maintenance.Index whose time is up. A renewal makes it Stale.
	Expired uint64 `json:",omitempty"`
}

func (e *edit) startMaintenance(c *StartMaintenance) *Error {
	n := e.m.Node(c.Node)
	switch {
	case n == nil || n.Removed:
		return refuse(Missing, "no node %d", c.Node)
	case c.For < time.Second || c.For > MaintenanceMax:
		return refuse(Invalid, "maintenance lasts 1s to %v, not %v", MaintenanceMax, c.For)
	}
	if o := e.m.StopObstacles([]NodeID{n.ID}, c.Voters, c.Leased); !c.Force && !o.Permit(c.Restart) {
		return refuse(Busy, "%s", strings.Join(o.Reasons, "; "))
	}
	next := &Maintenance{Since: e.now, Until: normal(e.now.Add(c.For)), Restart: c.Restart, Inc: n.Inc, Index: e.index}
	if old := n.Maintenance; old != nil {
		if c.Restart && !old.Restart {
			return nil // a reboot does not cut short what an operator began
		}
		next.Since = old.Since
	}
	e.node(n.ID).Maintenance = next
	return nil
}

func (e *edit) endMaintenance(c *EndMaintenance) *Error {
	switch n := e.m.Node(c.Node); {
	case n == nil || n.Removed:
		return refuse(Missing, "no node %d", c.Node)
	case c.Expired != 0 && (n.Maintenance == nil || n.Maintenance.Index != c.Expired):
		return refuse(Stale, "the maintenance of node %d was renewed or ended", n.ID)
	case n.Maintenance != nil:
		e.node(n.ID).Maintenance = nil
	}
	return nil
}

// endRestart ends a maintenance that was only for a restart. n is a copy from edit.node.
func (n *Node) endRestart() {
	if n.Maintenance != nil && n.Maintenance.Restart && n.Maintenance.Inc != n.Inc {
		n.Maintenance = nil
	}
}

// InMaintenance reports whether a node is in maintenance. id may be NoNode.
func (m *Map) InMaintenance(id NodeID) bool {
	n := m.Node(id)
	return n != nil && n.Maintenance != nil && !n.Removed
}

// PreferredPrimary is the node that should be a group's primary: its first target, unless
// maintenance calls for another. It is NoNode for a group without targets.
func (m *Map) PreferredPrimary(g *Group) NodeID {
	if len(g.Target) == 0 {
		return NoNode
	}
	primary := g.Primary.Node
	if !m.InMaintenance(g.Target[0]) && !m.InMaintenance(primary) {
		return g.Target[0]
	}
	stays := slices.Contains(g.Target, primary)
	if stays && !m.InMaintenance(primary) {
		return primary
	}
	for _, t := range g.Target {
		if b := m.Current(t); !m.InMaintenance(t) && m.InService(b) && slices.Contains(g.InSync, b) {
			return t
		}
	}
	if stays {
		return primary
	}
	return g.Target[0]
}

// outsideMaintenance returns the members that are not in maintenance, or all if there are none.
func (m *Map) outsideMaintenance(members []Member) []Member {
	if free := slices.DeleteFunc(slices.Clone(members), func(b Member) bool { return m.InMaintenance(b.Node) }); len(free) > 0 {
		return free
	}
	return members
}

// Below level 3, older programs queued a node for its restart by creating an empty VDI, its ticket.
// A stored cluster may still have one, which the node deletes.

// TicketName is the name of a node's ticket.
func TicketName(id NodeID) string { return fmt.Sprintf(".sheepdog-restart-turn.%d", id) }

// Ticket returns a node's ticket, or nil.
func (m *Map) Ticket(id NodeID) *VDI {
	if v := m.Working(TicketName(id)); v != nil && v.Size == SectorSize {
		return v
	}
	return nil
}

package state

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// SetPortal records where a node serves NVMe/TCP.
type SetPortal struct {
	By   Member
	Addr string `json:",omitempty"` // IP:port; "": nowhere
}

func (e *edit) setPortal(c *SetPortal) *Error {
	if err := checkPortalAddr(c.Addr); err != nil {
		return asError(err)
	}
	if !e.m.Intact(c.By) {
		return refuse(Stale, "incarnation %x of node %d is over", c.By.Inc, c.By.Node)
	}
	e.node(c.By.Node).Portal = c.Addr
	return nil
}

func checkPortalAddr(text string) error {
	addr, err := netip.ParseAddrPort(text)
	if text != "" && (err != nil || addr.String() != text || addr.Port() == 0 || !UsablePeerAddr(addr.Addr())) {
		return refuse(Invalid, "invalid NVMe/TCP address %.80q", text)
	}
	return nil
}

func (n *Node) servesNVMe() bool { return n.Portal != "" && !n.Removed }

// fillPortals gives the empty slots of x, a copy, to nodes. It prefers nodes that will stay, then
// other zones, then nodes that are up. A hash spreads the exports over equal nodes.
func (m *Map) fillPortals(x *Export) {
	for slot, id := range x.Portals {
		if id != NoNode {
			continue
		}
		var best []uint64
		others := x.Portals
		for _, n := range m.Nodes {
			if !n.servesNVMe() || x.Slot(n.ID) >= 0 {
				continue
			}
			sameZone := n.Zone != "" && slices.ContainsFunc(others[:], func(o NodeID) bool { return o != NoNode && m.Nodes[o].Zone == n.Zone })
			rank := []uint64{bit(n.Draining || n.Out), bit(sameZone), bit(!n.Up), fnv1a(fmt.Sprint(n.ID, x.UUID))}
			if best == nil || slices.Compare(rank, best) < 0 {
				best, x.Portals[slot] = rank, n.ID
			}
		}
	}
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// followNodes ends the reports of incarnations that are over, and replaces the portals that were
// removed or serve NVMe/TCP no longer. Other portals stay, because hosts remember them.
func (e *edit) followNodes() {
	var changed []*Export
	for _, was := range e.m.Exports {
		x := was.clone()
		for slot, id := range x.Portals {
			n, old := e.m.Node(id), e.old.Node(id)
			if n == nil || n.servesNVMe() && !n.Ended && n.Inc == old.Inc {
				continue
			}
			x.Faults[slot] = ""
			for i := range x.Hosts {
				x.Hosts[i].Paths[slot], x.Hosts[i].Seen[slot].Twin = false, ""
				if !n.servesNVMe() {
					x.Hosts[i].abandon(slot)
				}
			}
			if !n.servesNVMe() {
				x.Portals[slot] = NoNode
			}
		}
		if e.m.fillPortals(x); x.Portals != was.Portals || x.Faults != was.Faults || !slices.Equal(x.Hosts, was.Hosts) {
			changed = append(changed, x)
		}
	}
	e.putExports(changed...)
}

// ReportPaths says which hosts have a controller on a portal, or requests that are still running
// (NV9). A portal has one such command under way at a time. Its reports end with its lease.
type ReportPaths struct {
	By      Member
	Exports []PathReport
}

// PathReport replaces what a portal has reported of one export.
type PathReport struct {
	UUID  string
	Hosts []string `json:",omitempty"`
	Fault string   `json:",omitempty"` // see Export.Faults
	// News has the hosts of which more than their presence has changed.
	News []HostReport `json:",omitempty" level:"5"`
}

// faultBytesMax bounds PathReport.Fault.
const faultBytesMax = wordBytesMax

func (e *edit) reportPaths(c *ReportPaths) *Error {
	if !e.m.InService(c.By) {
		return refuse(Stale, "incarnation %x of node %d is not in service", c.By.Inc, c.By.Node)
	}
	var changed []*Export
	seen := map[string]bool{}
	for _, r := range c.Exports {
		if seen[r.UUID] || len(r.Fault) > faultBytesMax {
			return refuse(Invalid, "export %.40q is reported twice, or its fault is too long", r.UUID)
		}
		if slices.ContainsFunc(r.News, func(n HostReport) bool { return !hostIDText().MatchString(n.ID) || len(n.Twin) > wordBytesMax }) {
			return refuse(Invalid, "the report of export %.40q has an invalid host ID or address", r.UUID)
		}
		seen[r.UUID] = true
		x := e.m.Export(r.UUID)
		if x == nil || x.Slot(c.By.Node) < 0 {
			continue
		}
		x = x.clone()
		slot := x.Slot(c.By.Node)
		x.Faults[slot] = r.Fault
		for i := range x.Hosts {
			h := &x.Hosts[i]
			h.Paths[slot] = slices.Contains(r.Hosts, h.NQN) && (h.Paths[slot] || !h.Revoked)
			h.Seen[slot].Open = h.Seen[slot].Open || h.Paths[slot] && e.m.AtLevel(5)
		}
		for _, news := range r.News {
			if h := x.Host(news.NQN); h != nil {
				*h = h.After(slot, news)
			}
		}
		changed = append(changed, x)
	}
	e.putExports(changed...)
	e.retireSecrets(changed)
	return nil
}

// HostsAt counts the granted hosts that have a path through a node.
func (x *Export) HostsAt(id NodeID) (n int) {
	if slot := x.Slot(id); slot >= 0 {
		for _, h := range x.Hosts {
			if h.Paths[slot] && !h.Revoked {
				n++
			}
		}
	}
	return n
}

// HolderOf is the portal that has the session of an export, or NoNode.
func (m *Map) HolderOf(x *Export) NodeID {
	if s := m.WriterOf(x.Vid); s != nil {
		return s.Holder.Node
	}
	return NoNode
}

// PortalOwner begins the Session.Owner of a portal.
const PortalOwner = "NVMe portal on "

// OfPortal reports whether a session serves an export, whose hosts can fail over.
func (m *Map) OfPortal(s *Session) bool {
	return strings.HasPrefix(s.Owner, PortalOwner) && m.ExportOf(m.VDI(s.Vid)) != nil
}

// Holders is HolderOf for all exports that have a holder, by vid.
func (m *Map) Holders() map[uint32]NodeID {
	holders := map[uint32]NodeID{}
	for _, s := range m.Sessions {
		if !s.Read && m.ExportOf(m.VDI(s.Vid)) != nil {
			holders[s.Vid] = s.Holder.Node
		}
	}
	return holders
}

// ChooseHolder is the portal that should hold an export: the one with the most hosts, or NoNode if
// no host is connected. The present holder, which may be NoNode, wins a tie unless it is in
// maintenance or was told to move (NV8).
func (m *Map) ChooseHolder(x *Export, present NodeID) NodeID {
	best := NoNode
	for _, id := range x.Portals {
		if x.HostsAt(id) > 0 && cmp.Or(
			cmp.Compare(x.HostsAt(id), x.HostsAt(best)),
			cmp.Compare(bit(m.InMaintenance(best)), bit(m.InMaintenance(id))),
			cmp.Compare(bit(id == x.MoveTo), bit(best == x.MoveTo)),
			cmp.Compare(bit(id == present), bit(best == present)),
		) > 0 {
			best = id
		}
	}
	return best
}

// mayHold says why a portal may not open the session of v. If it may, a move is complete.
func (e *edit) mayHold(v *VDI, c *OpenSess) *Error {
	x := e.m.ExportOf(v)
	if x == nil || c.Take || c.Holder.Node == NoNode || e.m.ChooseHolder(x, NoNode) != c.Holder.Node {
		return refuse(Stale, "node %d is not to hold an export of %s", c.Holder.Node, c.Name)
	}
	if x.MoveTo != NoNode {
		x = x.clone()
		x.MoveTo = NoNode
		e.putExports(x)
	}
	return nil
}

// MoveExport has another portal hold an export. That portal must have as many hosts as any other.
type MoveExport struct {
	Name string
	Node NodeID
}

func (e *edit) moveExport(c *MoveExport) *Error {
	v, n := e.m.Working(c.Name), e.m.Node(c.Node)
	x, name := e.m.ExportOf(v), e.m.NodeName(c.Node)
	switch {
	case v == nil:
		return refuse(Missing, textNoVDI)
	case x == nil:
		return refuse(Missing, "VDI %s is not exported over NVMe/TCP", c.Name)
	case n == nil || n.Removed:
		return refuse(Missing, "no node %d", c.Node)
	case x.Slot(n.ID) < 0:
		return refuse(Invalid, "node %s is not a portal of %s", name, c.Name)
	case x.HostsAt(n.ID) == 0:
		return refuse(Busy, "no host of %s has a path through node %s", c.Name, name)
	}
	x = x.clone()
	x.MoveTo = n.ID
	switch best := e.m.ChooseHolder(x, NoNode); {
	case x.HostsAt(best) > x.HostsAt(n.ID):
		return refuse(Busy, "more hosts of %s have a path through node %s than through node %s", c.Name, e.m.NodeName(best), name)
	case best != n.ID:
		return refuse(Busy, "node %s is in maintenance", name)
	case e.m.HolderOf(x) == n.ID:
		x.MoveTo = NoNode
	}
	e.putExports(x)
	e.res.Vid = v.Vid
	return nil
}

// stranded is a host that would have no path to an export.
type stranded struct {
	Export *Export
	Host   *ExportHost
}

// strandedWithout lists the hosts that have a path through one of the nodes ids, and none through
// another node that stays.
func (m *Map) strandedWithout(ids []NodeID, stays func(NodeID) bool) (list []stranded) {
	for _, x := range m.Exports {
		for i := range x.Hosts {
			h, affected, left := &x.Hosts[i], false, false
			for slot, id := range x.Portals {
				stops := slices.Contains(ids, id)
				affected, left = affected || h.Paths[slot] && stops, left || h.Paths[slot] && !stops && stays(id)
			}
			if affected && !left && !h.Revoked {
				list = append(list, stranded{x, h})
			}
		}
	}
	return list
}

// describeStranded names the first of a list, and counts the others.
func (m *Map) describeStranded(list []stranded) string {
	text := fmt.Sprintf("host %s would lose its last NVMe/TCP path to %s", list[0].Host.NQN, m.VDI(list[0].Export.Vid).Address())
	if len(list) > 1 {
		text += fmt.Sprintf(" (one of %d such paths)", len(list))
	}
	return text
}

// checkPaths objects if a host would lose its last path. Waiting may help if the host has had
// another path, since hosts reconnect by themselves.
func (s *stopping) checkPaths() {
	list := s.m.strandedWithout(s.ids, func(id NodeID) bool { return s.leased[s.m.Current(id)] && !s.m.InMaintenance(id) })
	if len(list) == 0 {
		return
	}
	s.Reasons = append(s.Reasons, s.m.describeStranded(list))
	for _, l := range list {
		for slot, id := range l.Export.Portals {
			if l.Host.Used[slot] && id != NoNode && !slices.Contains(s.ids, id) && !slices.Contains(s.Lacking, id) {
				s.Lacking = append(s.Lacking, id)
				s.Temporary = s.Temporary || s.m.Nodes[id].Up || s.m.InMaintenance(id)
			}
		}
	}
	slices.Sort(s.Lacking)
}

// admitPortalRemoval refuses to remove the only path of a host, which would wait for it for ever.
func (m *Map) admitPortalRemoval(id NodeID) error {
	if list := m.strandedWithout([]NodeID{id}, func(NodeID) bool { return true }); len(list) > 0 {
		return refuse(Busy, "%s: connect the host to another portal, or revoke it", m.describeStranded(list))
	}
	return nil
}

package state

import (
	"fmt"
	"slices"
	"strings"
)

// An export offers a VDI or a snapshot to hosts over NVMe/TCP. It exists while it has hosts.
// docs/design/nvme.md has the rules.
//
//	        GrantHost            RevokeHost            ReportPaths: no path is left
//	(none) ──────────▶ granted ─────────────▶ revoked ─────────────────────────────▶ (none)

const (
	// PortalsMax is how many nodes offer one export.
	PortalsMax = 3
	// ExportHostsMax is how many hosts an export may have.
	ExportHostsMax = 32
	// ExportsMax is how many exports a cluster may have.
	ExportsMax = 8192

	nqnBytesMax = 223 // NVMe base specification, "NVMe Qualified Names"
	nqnOfUUID   = "nqn.2014-08.org.nvmexpress:uuid:"
)

// Export is one NVMe subsystem with one namespace.
type Export struct {
	UUID string `json:"uuid"`
	Vid  uint32 `json:"vid"` // follows the working VDI when a snapshot is taken
	// Portals are the nodes that offer it, or NoNode. A portal keeps its slot, which is part of its
	// controller IDs.
	Portals [PortalsMax]NodeID `json:"portals"`
	// Faults say, by slot, why a portal cannot serve it; "": it can.
	Faults [PortalsMax]string `json:"faults,omitzero"`
	Hosts  []ExportHost       `json:"hosts"`
	// MoveTo is the portal that an operator wants as the holder, or NoNode.
	MoveTo NodeID `json:"moveTo"`
}

// ExportHost is a host that may use an export.
type ExportHost struct {
	NQN    string `json:"nqn"`
	NoAuth bool   `json:"noAuth,omitempty"`
	// Revoked says that the host is refused, and that its requests may still be running (NV9).
	Revoked bool `json:"revoked,omitempty"`
	// Paths says, by slot, where the host has a controller. Used says where it has had one since it
	// last had none, and so where it should have one.
	Paths [PortalsMax]bool `json:"paths,omitzero"`
	Used  [PortalsMax]bool `json:"used,omitzero"`

	// Inc is the grant's incarnation, which is part of the UUID that the host sees (grants.go).
	Inc uint64 `json:"inc,omitempty" level:"5"`
	// ID is the host ID of the first machine that connected. No other may (NV11).
	ID   string               `json:"id,omitempty" level:"5"`
	Seen [PortalsMax]HostPath `json:"seen,omitzero" level:"5"` // by slot
	// Stray says that the host may have a path that Seen does not show.
	Stray bool `json:"stray,omitempty" level:"5"`
	// Former are replaced secrets that still work, oldest first (hostsecrets.go). Secrets with a
	// version below Renewed are old.
	Former  [PortalsMax + 1]HostSecret `json:"former,omitzero" level:"5"`
	Renewed uint64                     `json:"renewed,omitempty" level:"5"`
}

// Connected reports whether the host has a path.
func (h *ExportHost) Connected() bool { return slices.Contains(h.Paths[:], true) }

// NQN is the name of the export's first subsystem. NQNFor is the one that a host sees.
func (x *Export) NQN() string { return nqnOfUUID + x.UUID }

// Host finds a host, also a revoked one; nil if there is none.
func (x *Export) Host(nqn string) *ExportHost {
	if i := slices.IndexFunc(x.Hosts, func(h ExportHost) bool { return h.NQN == nqn }); i >= 0 {
		return &x.Hosts[i]
	}
	return nil
}

// Slot is a node's place among the portals; -1 if it is none.
func (x *Export) Slot(id NodeID) int {
	if id == NoNode {
		return -1
	}
	return slices.Index(x.Portals[:], id)
}

func (x *Export) clone() *Export {
	next := *x
	next.Hosts = slices.Clone(x.Hosts)
	return &next
}

func (m *Map) exportAt(uuid string) (int, bool) {
	return slices.BinarySearchFunc(m.Exports, uuid, func(x *Export, uuid string) int { return strings.Compare(x.UUID, uuid) })
}

// Export finds an export by its UUID; nil if there is none.
func (m *Map) Export(uuid string) *Export {
	if i, ok := m.exportAt(uuid); ok {
		return m.Exports[i]
	}
	return nil
}

// ExportByNQN finds an export by the name of its first subsystem, or of one that a host has now;
// nil if there is none.
func (m *Map) ExportByNQN(nqn string) *Export {
	for _, x := range m.exportsLike(nqn) {
		if x.NQN() == nqn || slices.ContainsFunc(x.Hosts, func(h ExportHost) bool { return x.NQNFor(&h) == nqn }) {
			return x
		}
	}
	return nil
}

// ExportOf is the export of a VDI or a snapshot; nil if it has none. v may be nil.
func (m *Map) ExportOf(v *VDI) *Export {
	if v == nil || v.ExportUUID == "" {
		return nil
	}
	if x := m.Export(v.ExportUUID); x != nil && x.Vid == v.Vid {
		return x
	}
	return nil
}

// exportsOf are the exports of a list of VDIs, which is ordered by vid.
func (m *Map) exportsOf(list []*VDI) (exports []*Export) {
	for _, x := range m.Exports {
		if _, ok := vdiAt(list, x.Vid); ok {
			exports = append(exports, x)
		}
	}
	return exports
}

var (
	hostNQN  = lazyPattern(`^nqn\.[0-9]{4}-[0-9]{2}\.[!-~]+$`)
	uuidText = lazyPattern(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
)

// CheckHostNQN refuses a text that is not the name of an NVMe host.
func CheckHostNQN(nqn string) error {
	if len(nqn) > nqnBytesMax || !hostNQN().MatchString(nqn) {
		return refuse(Invalid, "Invalid host NQN %.240q: use the line in the host's /etc/nvme/hostnqn, which begins with nqn.YYYY-MM. "+
			"and has at most %d ASCII characters", nqn, nqnBytesMax)
	}
	return nil
}

// GrantHost lets a host use a VDI, or read a snapshot. If it may already, only NoAuth changes.
type GrantHost struct {
	Name string
	Snap string `json:",omitempty"`
	Host string
	// Also allows it beside other hosts, which then write the VDI together.
	Also bool `json:",omitempty"`
	// NoAuth exempts the host from authentication. An open cluster exempts every host.
	NoAuth bool `json:",omitempty"`
	// UUID is random. It names the export unless the VDI was exported before.
	UUID string
}

func (e *edit) grantHost(c *GrantHost) *Error {
	v, err := e.m.Lookup(c.Name, c.Snap)
	if err == nil {
		err = CheckHostNQN(c.Host)
	}
	if err != nil {
		return asError(err)
	}
	x := e.m.ExportOf(v)
	if x != nil {
		x = x.clone()
	} else if x, err = e.newExport(v, c.UUID); err != nil {
		return asError(err)
	}
	h := x.Host(c.Host)
	switch {
	case h != nil && h.Revoked:
		return refuse(Busy, "host %s was revoked, and its last requests to %s are still running: try again", c.Host, v.Address())
	case h != nil:
	case len(x.Hosts) > 0 && !c.Also && v.State != Frozen:
		return blocked(BlockerOtherHost, "VDI %s is granted to host %s%s", v.Name, x.Hosts[0].NQN, textOtherHost)
	case len(x.Hosts) >= ExportHostsMax:
		return refuse(Invalid, "%s has %d hosts, which is the limit", v.Address(), ExportHostsMax)
	default:
		x.Hosts = append(x.Hosts, ExportHost{NQN: c.Host, Inc: e.beginGrant(x, c.Host)})
	}
	x.Host(c.Host).NoAuth = c.NoAuth || e.m.Trust == nil
	e.putExports(x)
	e.res.Vid = v.Vid
	return nil
}

// newExport makes an export without hosts. It keeps the VDI's earlier writers out (NV7). From
// level 8 on, they may return if it ends before a portal has had a session (G9).
func (e *edit) newExport(v *VDI, uuid string) (*Export, error) {
	if v.ExportUUID != "" && e.m.Export(v.ExportUUID) == nil {
		uuid = v.ExportUUID
	}
	users := e.m.writersAndHeir(v.Vid)
	switch {
	case !uuidText().MatchString(uuid) || e.m.Export(uuid) != nil:
		return nil, refuse(Invalid, "an export needs a new UUID in lower case, not %.60q", uuid)
	case len(e.m.Exports) >= ExportsMax:
		return nil, refuse(Invalid, "the cluster has %d exports, which is the limit", ExportsMax)
	case v.BackupHelper():
		return nil, refuse(Invalid, "%s belongs to a backup or a restore, and cannot be exported", v.Address())
	case v.Mirror != "":
		return nil, refuse(Invalid, "%s belongs to a mirror, which will delete it: export a clone", v.Address())
	case v.State == Frozen:
	case e.m.Standby(v):
		return nil, e.m.CheckWritable(v)
	case v.Shared:
		return nil, refuse(Invalid, "VDI %s is shared, and an export must be its only writer: unshare it first", v.Name)
	case len(users) > 0:
		return nil, refuse(Busy, "VDI %s is in use by %s", v.Name, users[0].Owner)
	case v.Handover != nil && e.m.AtLevel(8):
		return nil, refuse(Busy, "VDI %s is being handed over: if its guest has ended, run `sheep vdi handover --cancel %s`", v.Name, Quote(v.Name))
	}
	x := &Export{UUID: uuid, Vid: v.Vid, Portals: [PortalsMax]NodeID{NoNode, NoNode, NoNode}, MoveTo: NoNode}
	if e.m.fillPortals(x); x.Portals[0] == NoNode {
		return nil, refuse(Invalid, "no node serves NVMe/TCP: start nodes with `sheep daemon --nvme HOST:PORT`")
	}
	switch {
	case v.State == Frozen:
	case e.m.AtLevel(8) && v.SessFor != "":
		v = e.vdi(v.Vid)
		e.raiseFor(v, &OpenSess{Tentative: true})
		v.SessFor = uuid
		e.putVDI(v)
	default:
		e.fence(v.Vid)
	}
	v = e.vdi(v.Vid)
	if v.ExportUUID == "" {
		v.Physical4K = e.m.AtLevel(5)
	}
	v.ExportUUID = uuid
	e.putVDI(v)
	return x, nil
}

// RevokeHost ends a grant, if there is one. The host stays in the map until it has no path (NV9).
type RevokeHost struct {
	Name string
	Snap string `json:",omitempty"`
	Host string
}

func (e *edit) revokeHost(c *RevokeHost) *Error {
	v, err := e.m.Lookup(c.Name, c.Snap)
	if err == nil {
		err = CheckHostNQN(c.Host)
	}
	if err != nil {
		return asError(err)
	}
	e.res.Vid = v.Vid
	if x := e.m.ExportOf(v); x != nil && x.Host(c.Host) != nil {
		x = x.clone()
		x.Host(c.Host).Revoked = true
		e.putExports(x)
	}
	return nil
}

// putExports adds or replaces exports, which must be copies, and draws the consequences of their
// paths. A holder without a path has no request running, so its session ends here (NV9).
func (e *edit) putExports(list ...*Export) {
	if len(list) == 0 {
		return
	}
	e.m.Exports = slices.Clone(e.m.Exports)
	byVid := make(map[uint32]*Export, len(list))
	for _, x := range list {
		e.endGrants(x)
		x.Hosts = slices.DeleteFunc(x.Hosts, func(h ExportHost) bool { return h.Revoked && !h.Connected() })
		for i := range x.Hosts {
			h := &x.Hosts[i]
			for slot, has := range h.Paths {
				h.Used[slot] = has || h.Used[slot] && h.Connected()
			}
		}
		if x.MoveTo != NoNode && e.m.ChooseHolder(x, NoNode) != x.MoveTo {
			x.MoveTo = NoNode // there is no failback
		}
		byVid[x.Vid] = x
		switch i, found := e.m.exportAt(x.UUID); {
		case len(x.Hosts) == 0:
			e.m.Exports = slices.Delete(e.m.Exports, i, i+1)
		case found:
			e.m.Exports[i] = x
		default:
			e.m.Exports = slices.Insert(e.m.Exports, i, x)
		}
	}
	if len(e.m.Exports) == 0 {
		e.m.Exports = nil
	}
	e.releaseSessions(func(s *Session) bool {
		x := byVid[s.Vid]
		if x == nil || s.Read {
			return false
		}
		slot := x.Slot(s.Holder.Node)
		return slot < 0 || !slices.ContainsFunc(x.Hosts, func(h ExportHost) bool { return h.Paths[slot] })
	})
}

// followExport moves the export of v, if it has one, to the vid that takes v's name over.
func (e *edit) followExport(v *VDI, vid uint32) {
	if x := e.m.ExportOf(v); x != nil {
		x = x.clone()
		x.Vid = vid
		e.putExports(x)
	}
}

// CheckUnexported refuses to change a VDI under the caches of its hosts (NV7). v may be nil.
func (m *Map) CheckUnexported(list ...*VDI) error {
	for _, v := range list {
		if x := m.ExportOf(v); x != nil {
			return refuse(Busy, "VDI %s is exported over NVMe/TCP to host %s: revoke that first", v.Address(), x.Hosts[0].NQN)
		}
	}
	return nil
}

// CheckExports refuses a command that would change an exported VDI past its holder (NV7).
func (m *Map) CheckExports(c *Command) error {
	if len(m.Exports) == 0 {
		return nil
	}
	name := ""
	switch {
	case c.OpenSess != nil && !c.OpenSess.Portal:
		name = c.OpenSess.Name
	case c.HandoverVDI != nil:
		name = c.HandoverVDI.Name
	case c.Rollback != nil:
		name = c.Rollback.Name
	case c.RestoreVDI != nil && !c.RestoreVDI.SnapshotOnly:
		name = c.RestoreVDI.Name
	case c.SetShared != nil && c.SetShared.Shared:
		name = c.SetShared.Name
	case c.ResizeVDI != nil:
		size, _ := RoundSize(c.ResizeVDI.Size)
		if v := m.Working(c.ResizeVDI.Name); v != nil && size < v.Size {
			name = v.Name
		}
	case c.DeleteVDI != nil && c.DeleteVDI.Snapshots != 0:
		return m.CheckUnexported(append(m.Snapshots(c.DeleteVDI.Name), m.Working(c.DeleteVDI.Name))...)
	case c.DeleteVDI != nil:
		v, _ := m.Lookup(c.DeleteVDI.Name, c.DeleteVDI.Snap)
		return m.CheckUnexported(v)
	}
	return m.CheckUnexported(m.Working(name))
}

// keepExports follows every command. It refuses one that has deleted an exported VDI, or made it a
// mirror's standby, in a way that CheckExports does not foresee (NV7). A snapshot that a mirror
// deletes takes its export with it, because the mirror must not stall.
func (e *edit) keepExports() *Error {
	if !e.vdisOwned && slices.Equal(e.m.Mirrors, e.old.Mirrors) {
		return nil
	}
	var gone []*Export
	for _, x := range e.m.Exports {
		switch was, v := e.old.VDI(x.Vid), e.m.VDI(x.Vid); {
		case v != nil && v.State != Deleted && !e.m.Standby(v):
		case was != nil && was.State != Frozen:
			return asError(e.old.CheckUnexported(was))
		default:
			x = x.clone()
			x.Hosts = nil
			gone = append(gone, x)
		}
	}
	e.putExports(gone...)
	return nil
}

func (m *Map) checkExports() error {
	for i, x := range m.Exports {
		valid := x != nil && uuidText().MatchString(x.UUID)
		if !valid || i > 0 && m.Exports[i-1].UUID >= x.UUID {
			return fmt.Errorf("export %d is missing, or out of order", i)
		}
		if v := m.VDI(x.Vid); v == nil || v.State == Deleted || v.ExportUUID != x.UUID || len(x.Hosts) == 0 {
			return fmt.Errorf("export %s has no VDI or no host", x.UUID)
		}
		for slot, id := range x.Portals {
			if id != NoNode && (m.Node(id) == nil || x.Slot(id) != slot) {
				return fmt.Errorf("export %s: its portal, node %d, is unknown or there twice", x.UUID, id)
			}
		}
	}
	for _, n := range m.Nodes {
		if err := checkPortalAddr(n.Portal); err != nil {
			return fmt.Errorf("node %d: %w", n.ID, err)
		}
	}
	return nil
}

package manage

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// OtherHost is a grant of a VDI that another host has, without GrantHostRequest.Also.
const OtherHost Reason = "other-host"

const (
	// portalWait is how long an operation waits for portals to end a host's requests, or to move.
	portalWait = 40 * time.Second
	// faultWait is how long the grant of an encrypted VDI waits for portals to look for its key.
	faultWait = time.Second
)

// Export is a VDI or a snapshot that hosts may use over NVMe/TCP. If its hosts know it by
// different UUIDs, there is one Export for each.
type Export struct {
	VDI         string       `json:"vdi"`
	Snapshot    string       `json:"snapshot,omitempty" description:"its tag, or its number"`
	NQN         string       `json:"nqn" description:"of the subsystem"`
	UUID        string       `json:"uuid" description:"of the namespace"`
	Size        uint64       `json:"size"`
	ReadOnly    bool         `json:"readOnly"`
	Holder      string       `json:"holder,omitempty" description:"the node that serves the I/O; every portal serves a snapshot"`
	Portals     []Portal     `json:"portals"`
	Hosts       []ExportHost `json:"hosts"`
	NewIdentity bool         `json:"newIdentity,omitempty" description:"in the answer to a grant: the host may still have the device of an earlier grant, so the NQN and the UUID are new"`
}

// Address is NAME or NAME:SNAPSHOT.
func (x Export) Address() string { return strings.TrimSuffix(x.VDI+":"+x.Snapshot, ":") }

// Faults has a clause for each portal that cannot serve the export.
func (x Export) Faults() (list []string) {
	for _, p := range x.Portals {
		if p.Fault != "" {
			list = append(list, fmt.Sprintf("node %s cannot serve %s: %s", p.Node, x.Address(), p.Fault))
		}
	}
	return list
}

// Portal is a node that offers an export.
type Portal struct {
	Node    string `json:"node"`
	Address string `json:"address" description:"an IP address"`
	Port    uint16 `json:"port"`
	Up      bool   `json:"up"`
	Fault   string `json:"fault,omitempty" description:"why it cannot serve this export"`
}

// ExportHost is a host that may use an export.
type ExportHost struct {
	NQN        string   `json:"nqn"`
	Auth       bool     `json:"auth" description:"it must authenticate"`
	Paths      []string `json:"paths" description:"the nodes that it is connected to"`
	Revoked    bool     `json:"revoked,omitempty" description:"its last requests are still running"`
	Lost       bool     `json:"lost,omitempty" description:"all its paths have ended without a shutdown"`
	OldSecrets bool     `json:"oldSecrets,omitempty" description:"it has yet to use its new secrets"`
}

// ExportsOf lists the exports of a map, by name.
func ExportsOf(m *state.Map) []Export {
	list, holders := []Export{}, m.Holders()
	for _, x := range m.Exports {
		v := m.VDI(x.Vid)
		_, snap, _ := strings.Cut(v.Address(), ":")
		out, first := Export{VDI: v.Name, Snapshot: snap, Size: v.Size, ReadOnly: v.State == state.Frozen, Portals: []Portal{}}, len(list)
		if id, ok := holders[x.Vid]; ok {
			out.Holder = m.NodeName(id)
		}
		for slot, id := range x.Portals {
			if n := m.Node(id); n != nil {
				addr, _ := netip.ParseAddrPort(n.Portal) // the map has checked it
				out.Portals = append(out.Portals, Portal{m.NodeName(id), addr.Addr().String(), addr.Port(), n.Up, x.Faults[slot]})
			}
		}
		for _, h := range x.Hosts {
			host := ExportHost{NQN: h.NQN, Auth: !h.NoAuth, Paths: []string{}, Revoked: h.Revoked, Lost: h.Lost(), OldSecrets: h.OldSecretsWork() || h.UsesOldSecrets()}
			for slot, id := range x.Portals {
				if h.Paths[slot] {
					host.Paths = append(host.Paths, m.NodeName(id))
				}
			}
			out.NQN, out.UUID = x.NQNFor(&h), x.UUIDFor(&h)
			i := slices.IndexFunc(list[first:], func(o Export) bool { return o.UUID == out.UUID })
			if i < 0 {
				i, list = len(list)-first, append(list, out)
			}
			list[first+i].Hosts = append(list[first+i].Hosts, host)
		}
	}
	slices.SortStableFunc(list, func(a, b Export) int { return cmp.Or(cmp.Compare(a.VDI, b.VDI), cmp.Compare(a.Snapshot, b.Snapshot)) })
	return list
}

// exportOf describes the export of a VDI or a snapshot that an operation has just changed, as a
// host sees it. An empty host stands for the first.
func exportOf(m *state.Map, name, snap, host string) (Export, error) {
	v, _ := m.Lookup(name, snap)
	if x := m.ExportOf(v); x != nil {
		if h := x.Host(cmp.Or(host, x.Hosts[0].NQN)); h != nil {
			list, uuid := ExportsOf(m), x.UUIDFor(h)
			return list[slices.IndexFunc(list, func(o Export) bool { return o.UUID == uuid && o.VDI == v.Name })], nil
		}
	}
	return Export{}, Refuse(state.ErrStale, "", "it was renamed or revoked meanwhile")
}

// ExportsRequest selects exports.
type ExportsRequest struct {
	Name string `query:"vdi" json:"-" description:"only those of this VDI and its snapshots"`
}

// ListExports returns the VDIs and snapshots that hosts may use over NVMe/TCP.
func (m *Manager) ListExports(ctx context.Context, r ExportsRequest) ([]Export, error) {
	if r.Name == "" {
		now, err := m.Cluster.Map(ctx)
		if err != nil {
			return nil, err
		}
		return ExportsOf(now), nil
	}
	now, _, err := m.Find(ctx, r.Name, "")
	if err != nil && (now == nil || len(now.Snapshots(r.Name)) == 0) {
		return nil, err
	}
	return slices.DeleteFunc(ExportsOf(now), func(x Export) bool { return x.VDI != r.Name }), nil
}

// GrantHostRequest lets a host use a VDI, or read a snapshot, over NVMe/TCP.
type GrantHostRequest struct {
	Name     string `path:"name" json:"-"`
	Snapshot string `json:"snapshot,omitempty" description:"a tag or a number; absent: the VDI"`
	Host     string `json:"host" required:"true" description:"the host's NQN"`
	Also     bool   `json:"also,omitempty" description:"beside other hosts, for a live migration or a clustered file system"`
	NoAuth   bool   `json:"noAuth,omitempty" description:"the host need not authenticate; in an open cluster none does"`
}

// GrantHost lets a host use a VDI or read a snapshot. Until the last host is revoked, the VDI has
// no other writer, and cannot be deleted, shrunk or rolled back. A repeated grant is no error.
func (m *Manager) GrantHost(ctx context.Context, r GrantHostRequest) (Export, error) {
	if err := state.CheckHostNQN(r.Host); err != nil {
		return Export{}, malformed(err)
	}
	now, v, err := m.Find(ctx, r.Name, r.Snapshot)
	if err != nil {
		return Export{}, err
	}
	cmd := state.Command{GrantHost: &state.GrantHost{Name: r.Name, Snap: r.Snapshot, Host: r.Host, Also: r.Also, NoAuth: r.NoAuth, UUID: newUUID()}}
	if err := supported(now, &cmd); err != nil {
		return Export{}, err
	}
	if x := now.ExportOf(v); v.Encryption != nil && (x == nil || x.Host(r.Host) == nil) {
		if err := m.confirm("", "%s is encrypted, but NVMe/TCP carries its data in plaintext, and its portals need key %s.", v.Address(), v.Encryption.Key); err != nil {
			return Export{}, err
		}
	}
	result, now, err := m.pinned(now, r.Name, r.Snapshot).change(ctx, now, r.Name, cmd)
	if result.MetOtherHost() {
		err = Refuse(err, OtherHost, "%v", err)
	}
	if err != nil {
		return Export{}, err
	}
	if v.Encryption != nil {
		now = m.awaitFaults(ctx, now, r)
	}
	x, err := exportOf(now, r.Name, r.Snapshot, r.Host)
	if _, h := now.GrantOf(x.NQN, r.Host); h != nil && h.Inc == result.Index {
		x.NewIdentity = true
		m.warn("", "Warning: the NQN and the device's name are new, because the host may still have the device of its last grant. "+
			"That device stays cut off: disconnect and unmount it, and connect again.")
	}
	for _, fault := range x.Faults() {
		m.warn("", "Warning: %s.", fault)
	}
	return x, err
}

// awaitFaults gives the portals of an encrypted VDI a moment to report that they lack its key.
func (m *Manager) awaitFaults(ctx context.Context, now *state.Map, r GrantHostRequest) *state.Map {
	if wait.Sleep(ctx, faultWait) == nil {
		if next, err := m.Cluster.Family(ctx, r.Name); err == nil {
			return next
		}
	}
	return now
}

// newUUID is a random one, of version 4 (RFC 9562).
func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// RevokeHostRequest ends a host's grant.
type RevokeHostRequest struct {
	Name     string `path:"name" json:"-"`
	Snapshot string `query:"snapshot" json:"-" description:"a tag or a number; absent: the VDI"`
	Host     string `path:"host" json:"-"`
}

// Revocation is the result of RevokeHost.
type Revocation struct {
	OK      bool `json:"ok"`
	Granted bool `json:"granted" description:"false: the host had no grant, and nothing was changed"`
}

// RevokeHost ends a host's grant and its connections, after confirmation if it has any. When it
// returns nil, the host's requests are over or fenced (NV9). A host without a grant is no error.
func (m *Manager) RevokeHost(ctx context.Context, r RevokeHostRequest) (Revocation, error) {
	if err := state.CheckHostNQN(r.Host); err != nil {
		return Revocation{}, malformed(err)
	}
	now, v, err := m.Find(ctx, r.Name, r.Snapshot)
	if err != nil {
		return Revocation{}, err
	}
	x := now.ExportOf(v)
	if x == nil || x.Host(r.Host) == nil {
		return Revocation{OK: true}, nil
	}
	if h := x.Host(r.Host); h.Connected() && !h.Revoked {
		if err := m.confirm("", "Host %s is connected to %s, and will get I/O errors.", r.Host, v.Address()); err != nil {
			return Revocation{}, err
		}
	}
	result, err := m.pinned(now, r.Name, r.Snapshot).Do(ctx, state.Command{RevokeHost: &state.RevokeHost{Name: r.Name, Snap: r.Snapshot, Host: r.Host}})
	if err != nil {
		return Revocation{}, err
	}
	err = m.awaitExport(ctx, r.Name, x.UUID, result.Index, "the host is revoked, but its last requests are still running: repeat this to wait for them",
		func(_ *state.Map, x *state.Export) bool {
			return x == nil || x.Host(r.Host) == nil || !x.Host(r.Host).Revoked
		})
	return Revocation{OK: err == nil, Granted: true}, err
}

// awaitExport waits until done says so of an export, which is nil if it has ended.
func (m *Manager) awaitExport(ctx context.Context, name, uuid string, index uint64, late string, done func(*state.Map, *state.Export) bool) error {
	limited, cancel := context.WithTimeout(ctx, portalWait)
	defer cancel()
	_, err := m.Await(limited, name, index, func(now *state.Map) (_ bool, err error) {
		if now.Export(uuid) == nil && !slices.ContainsFunc(now.VDIs, func(v *state.VDI) bool { return v.ExportUUID == uuid }) {
			if now, err = m.Cluster.Map(limited); err != nil { // the VDI may have another name by now
				return false, err
			}
		}
		return done(now, now.Export(uuid)), nil
	})
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return Refuse(ErrNoAnswer, "", "%s", late)
	}
	return err
}

// MoveExportRequest names the portal that is to serve a VDI's I/O.
type MoveExportRequest struct {
	Name string `path:"name" json:"-"`
	Node string `json:"node" required:"true" description:"a portal of the export, by its name, number or address"`
}

// MoveExport has another portal serve a VDI's I/O, and returns when that portal has the session.
func (m *Manager) MoveExport(ctx context.Context, r MoveExportRequest) (Export, error) {
	now, n, err := m.findNode(ctx, r.Node)
	if err != nil {
		return Export{}, err
	}
	result, now, err := m.change(ctx, now, r.Name, state.Command{MoveExport: &state.MoveExport{Name: r.Name, Node: n.ID}})
	if err != nil {
		return Export{}, err
	}
	out, err := exportOf(now, r.Name, "", "")
	if err != nil {
		return Export{}, err
	}
	err = m.awaitExport(ctx, r.Name, now.Working(r.Name).ExportUUID, result.Index, "the move continues when the holder's requests are done",
		func(next *state.Map, x *state.Export) bool {
			now = next
			return x == nil || x.MoveTo != n.ID
		})
	if err != nil {
		return Export{}, err
	}
	if out, err = exportOf(now, r.Name, "", ""); err == nil && out.Holder != now.NodeName(n.ID) {
		return Export{}, Refuse(state.ErrStale, "", "the paths of its hosts have changed meanwhile")
	}
	return out, err
}

// exportsLeaving counts the exports that a node holds, and that another portal should.
func exportsLeaving(m *state.Map, id state.NodeID) (n int) {
	for vid, holder := range m.Holders() {
		if holder == id && m.ChooseHolder(m.ExportOf(m.VDI(vid)), id) != id {
			n++
		}
	}
	return n
}

// portalNote tells what the removal of a node means for hosts. It is empty, or begins with a space.
func portalNote(m *state.Map, id state.NodeID) string {
	n := 0
	for _, x := range m.Exports {
		if x.Slot(id) >= 0 {
			n++
		}
	}
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(" It is a portal of %s, whose hosts must run `nvme connect-all` again to find its successor. "+
		"OpenStack remembers the portals of each attachment: refresh those before the last of their portals is removed.",
		units.Count(n, "NVMe export", "NVMe exports"))
}

package state

import (
	"cmp"
	"slices"
	"strings"
)

// tenantView is View for the user of a tenant (T4). It differs from that of another client:
//
//	the tenant's VDIs        also those in the trash, and those that readers hold
//	what the user may read   without the sessions of others, and without the parts of a VDI that a
//	                         grant of NAME:SNAPSHOT leaves out
//	the ancestors of these   as deleted VDIs without a name
func (m *Map) tenantView(u *User) *Map {
	shown, roots := map[uint32]*VDI{}, map[uint32]bool{}
	show := func(v *VDI) {
		for roots[v.Root] = true; v != nil && shown[v.Vid] == nil; v = m.VDI(v.Parent) {
			shown[v.Vid] = u.tenantSees(v)
		}
	}
	for _, v := range m.VDIs {
		if ownedBy(u.Tenant, v.diskName()) && !v.Dead() || v.State != Deleted && len(u.Grants) > 0 && u.RightToVDI(v) >= MayRead {
			show(v)
		}
	}
	view := m.outline(u)
	for _, s := range m.Sessions {
		v := m.VDI(s.Vid)
		if s.Fills && !ownedBy(u.Tenant, v.diskName()) { // the view would not show that it is a fill
			continue
		}
		if u.Owns(s.Client) || ownedBy(u.Tenant, v.diskName()) && !m.ofOtherTenant(u, s.Client) {
			show(v)
			view.Sessions = append(view.Sessions, s)
		}
	}
	// The tenant may have been deleted since the user's request was admitted.
	view.VDIs, view.Tenants = byVid(shown), []*Tenant{cmp.Or(m.Tenant(u.Tenant), &Tenant{Name: u.Tenant})}
	view.Transfers = slices.DeleteFunc(slices.Clone(m.Transfers), func(t *Transfer) bool { return !roots[t.Root] })
	view.Exports = slices.DeleteFunc(m.exportsOf(view.VDIs), func(x *Export) bool { return !ownedBy(u.Tenant, m.VDI(x.Vid).Name) })
	for _, s := range m.mirrorsOf(view.VDIs) {
		s = new(*s)
		s.Joining, s.Differs = nil, nil
		view.Mirrors = append(view.Mirrors, s)
	}
	return view.indexed()
}

// ViewerTenant is the tenant whose view m is; "": it is no such view.
func (m *Map) ViewerTenant() string {
	if u := m.Access.User(m.Access.Viewer); u != nil {
		return u.Tenant
	}
	return ""
}

// hidesWorking says that m is a view which would lack the working VDI of this name.
func (m *Map) hidesWorking(name string) bool {
	return m.OutOfScope(name) || m.ViewerTenant() != "" && m.Access.User(m.Access.Viewer).RightTo(name) == NoRight
}

// ofOtherTenant reports whether a client process belongs to another tenant than u does.
func (m *Map) ofOtherTenant(u *User, client string) bool {
	name, _, _ := strings.Cut(client, "/")
	other := m.Access.User(name)
	return other != nil && other.Tenant != "" && other.Tenant != u.Tenant
}

// tenantSees is v as a tenant's user sees it. For a VDI of others it names each field, so a new one
// stays hidden.
func (u *User) tenantSees(v *VDI) *VDI {
	if ownedBy(u.Tenant, v.diskName()) {
		if ownedBy(u.Tenant, v.Name) && v.Moment == nil && v.CloseWith == nil && v.Fill == nil {
			return v
		}
		own := *v // an operator may have renamed it from another tenant's name
		own.Name, own.Moment, own.CloseWith = v.diskName(), nil, nil
		if v.Fill != nil && v.Fill.Backup != "" { // where operators keep backups is their business
			own.Fill = new(*v.Fill)
			own.Fill.Source, own.Fill.Options, own.Fill.Problem = "a backup", nil, ""
		}
		return &own
	}
	bare := &VDI{Vid: v.Vid, Gen: v.Gen, State: Deleted, Size: v.Size, Parent: v.Parent, Root: v.Root, RootGen: v.RootGen,
		Disk: v.Disk, Pool: v.Pool}
	if x := v.Encryption; x != nil {
		bare.Encryption = &Encryption{Cipher: x.Cipher, DataKey: x.DataKey, Wrap: x.Wrap, Key: "hidden", Wrapped: "hidden"}
	}
	if u.RightToVDI(v) < MayRead || v.State == Deleted && !v.Held {
		return bare
	}
	bare.Name, bare.Tag, bare.SnapID, bare.State, bare.Held = v.Name, v.Tag, v.SnapID, v.State, v.Held
	bare.Created, bare.Frozen, bare.Origin, bare.UniqueOrigin = v.Created, v.Frozen, v.Origin, v.UniqueOrigin
	bare.Shared, bare.Next, bare.Closing, bare.LastSnap, bare.SessGen = v.Shared, v.Next, v.Closing, v.LastSnap, v.SessGen
	bare.Absences, bare.Altered, bare.UID, bare.Revision = v.Absences, v.Altered, v.UID, v.Revision
	bare.Reconnect, bare.Attributes, bare.Encryption = v.Reconnect, v.Attributes, v.Encryption
	for key, value := range v.Settings {
		if isLimit(key) { // clients enforce them
			bare.Settings = withSetting(bare.Settings, key, value)
		}
	}
	return bare
}

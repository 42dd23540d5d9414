package state

import "cmp"

// ErrTenantShrinks refuses a tenant a smaller size. Nodes cannot check that the end of a VDI was
// emptied first, so the VDI could keep more data than its size says.
var ErrTenantShrinks error = refuse(Denied, "a tenant cannot shrink a VDI: ask an operator")

// CheckTenant refuses a command of a kind with CommandKind.Tenants, if it concerns more than the
// VDIs of the user's tenant (T1). The refusal does not tell whether another's VDI exists.
func (m *Map) CheckTenant(u *User, c *Command) error {
	switch {
	case c.CreateVDI != nil:
		return cmp.Or(u.checkOwn(c.CreateVDI.Name), m.checkPoolExists(c.CreateVDI))
	case c.CloneVDI != nil:
		return cmp.Or(u.checkOwn(c.CloneVDI.New), m.checkSource(u, c.CloneVDI))
	case c.ResizeVDI != nil && c.ResizeVDI.Sess != 0:
		return ErrTenantShrinks
	case c.ResizeVDI != nil:
		return u.checkOwn(c.ResizeVDI.Name)
	case c.RenameVDI != nil:
		return u.checkOwn(c.RenameVDI.Name, c.RenameVDI.New)
	case c.SetShared != nil:
		return u.checkOwn(c.SetShared.Name)
	case c.ChangeKey != nil:
		return cmp.Or(u.checkOwn(c.ChangeKey.Name), m.checkKeyUnkept(c.ChangeKey.Name))
	case c.SetVDI != nil:
		return cmp.Or(u.checkOwn(c.SetVDI.Name), m.Tenant(u.Tenant).checkSettings(c.SetVDI), m.checkRuleUnkept(c.SetVDI))
	case c.Rollback != nil:
		return u.checkOwn(c.Rollback.Name)
	case c.PrepareRollback != nil:
		return u.checkOwn(c.PrepareRollback.Name)
	case c.GroupRollback != nil:
		var names []string
		for _, r := range c.GroupRollback.VDIs {
			names = append(names, r.Name)
		}
		return u.checkOwn(names...)
	case c.DeleteVDI != nil && (c.DeleteVDI.ByRule != 0 || c.DeleteVDI.Force && c.DeleteVDI.Snap != ""):
		return refuse(Denied, "a tenant cannot delete a snapshot by force: ask an operator")
	case c.DeleteVDI != nil:
		return cmp.Or(u.checkOwn(c.DeleteVDI.Name), m.checkSnapshotUnkept(c.DeleteVDI))
	case c.Undelete != nil && c.Undelete.Snap == "" && c.Undelete.As != "":
		return u.checkOwn(c.Undelete.Name, c.Undelete.As)
	case c.Undelete != nil:
		return u.checkOwn(c.Undelete.Name)
	case c.PurgeTrash != nil && c.PurgeTrash.Name != "":
		return u.checkOwn(c.PurgeTrash.Name)
	case c.PurgeTrash != nil:
		return nil // purgeTrash takes the items of others for missing
	case c.BeginFill != nil, c.OpenFill != nil, c.GiveUpFill != nil:
		return m.checkTenantFill(u, c)
	case c.GrantHost != nil:
		return cmp.Or(u.checkOwn(c.GrantHost.Name), m.checkTenantGrant(u, c.GrantHost))
	case c.RevokeHost != nil:
		return cmp.Or(u.checkOwn(c.RevokeHost.Name), m.CheckHost(u, c.RevokeHost.Host))
	case c.RenewHostSecret != nil && c.RenewHostSecret.Host == "", c.EndOldSecrets != nil && c.EndOldSecrets.Host == "":
		return refuse(Denied, "a tenant cannot replace the secrets of all hosts: name one of its own")
	case c.RenewHostSecret != nil:
		return m.CheckHost(u, c.RenewHostSecret.Host)
	case c.EndOldSecrets != nil:
		return m.CheckHost(u, c.EndOldSecrets.Host)
	}
	return refuse(Denied, "a tenant may not do this")
}

// checkOwn refuses names that do not belong to the user's tenant.
func (u *User) checkOwn(names ...string) error {
	for _, name := range names {
		if !ownedBy(u.Tenant, name) {
			return refuse(Denied, "%s may not use the name %.300s: the VDIs of tenant %s have names such as %s.vm1", u.Name, name, u.Tenant, u.Tenant)
		}
	}
	return nil
}

func (m *Map) checkSource(u *User, c *CloneVDI) error {
	right := u.RightTo(c.Name, c.Snap)
	if v, err := m.Lookup(c.Name, c.Snap); err == nil {
		right = u.RightToVDI(v)
	}
	if right < MayRead {
		return refuse(Denied, "%s may not read %.300s:%.300s: an operator can allow it with `sheep access grant`", u.Name, c.Name, c.Snap)
	}
	return nil
}

// checkPoolExists keeps tenants from using up the pools, of which there are few.
func (m *Map) checkPoolExists(c *CreateVDI) error {
	if !m.Formatted() {
		return nil
	}
	usual := m.DefaultLayout(c.Name)
	if l := usual.With(c.Copies, c.Code, c.Class); l == usual || m.poolFor(l, 0) != nil {
		return nil
	}
	return refuse(Denied, "the cluster has no pool with these copies, code and class, and a tenant cannot add one: leave them out, or ask an operator to create the first such VDI")
}

// admitTenant repeats the gate's check for the command of a tenant's user, since the gate's map may
// have been old.
func (e *edit) admitTenant(r *commandRow, c *Command) *Error {
	if c.Tenant == "" {
		return nil
	}
	u := e.m.Access.User(c.By)
	if u == nil || u.Tenant != c.Tenant {
		return refuse(Denied, "%.80q is no user of tenant %.80q any more", c.By, c.Tenant)
	}
	if e.tenant = e.m.Tenant(c.Tenant); !r.Tenants {
		return nil
	}
	return asError(e.m.CheckTenant(u, c))
}

// holdToQuota follows the command of a tenant's user.
func (e *edit) holdToQuota(r *commandRow, c *Command) *Error {
	if e.tenant == nil || e.tenant.Quota == (Quota{}) || !r.Tenants && c.CloseVDI == nil {
		return nil
	}
	if c.DeleteVDI != nil || c.rollbacks() != nil {
		e.boundTrash(e.tenant)
	}
	if err := e.checkQuota(e.tenant); err != nil || !e.keepsMore(c) {
		return err
	}
	return e.tenant.checkStored()
}

// mayTouch reports whether the command's proposer may change the VDIs of a name.
func (e *edit) mayTouch(name string) bool { return e.tenant == nil || ownedBy(e.tenant.Name, name) }

// losesRight is the refusal of keepsRights for user u. A tenant does not learn of other users.
func (e *edit) losesRight(u *User, c *RenameVDI) *Error {
	switch {
	case e.tenant != nil && u.Tenant != e.tenant.Name:
		return refuse(Busy, "%s is open, and a user with a grant would lose its right to it: close it first, or ask an operator", c.Name)
	case ownedBy(u.Tenant, c.Name):
		return refuse(Busy, "%s is open, and tenant %s would lose it: close it first", c.Name, u.Tenant)
	}
	return refuse(Busy, "%s is open, and user %s would lose its right to it: first grant it %s with `sheep access grant`", c.Name, u.Name, c.New)
}

// byTenant is the value of VDI.ByTenant for a snapshot that this command asks for.
func (e *edit) byTenant() bool { return e.tenant != nil && e.m.AtLevel(5) }

package state

import (
	"cmp"
	"slices"
	"strings"
)

// A set follows its VDIs through renames, while a guest may get its disk by name. So a member
// remembers its former names, and from level 12 on the next VDI with such a name joins the set too.
// The renamed member stays in it, so the standby gives up nothing. Where a replacement does not
// join, Unmirrored reports it.

const (
	// formerNamesAttribute lists the names from which a member was renamed, separated by slashes.
	formerNamesAttribute = "sheep-mirror-former-names"
	formerNamesMax       = 8
)

func formerNames(attributes []Attribute) []string {
	if i := attributeAt(attributes, []byte(formerNamesAttribute)); i >= 0 {
		return strings.Split(string(attributes[i].Value), "/")
	}
	return nil
}

// SetsFormerNames reports whether the command changes which VDIs will join a member's set. That
// needs the right to rename.
func (c *SetVDI) SetsFormerNames() bool { return formerNames(c.Attributes) != nil }

// BeforeRename returns the command that has a mirrored VDI remember its name, or nil. From level 12
// on, the rename does that itself.
func (m *Map) BeforeRename(name string) *SetVDI {
	if v := m.Working(name); v != nil && !m.AtLevel(12) {
		c, _ := rememberingName(v)
		return c
	}
	return nil
}

// rememberingName returns that command, and the attributes after it. Both are nil if the VDI is in
// no set, or its attributes have no room.
func rememberingName(v *VDI) (*SetVDI, []Attribute) {
	if v.Settings[MirrorSetting] == "" || slices.Contains(formerNames(v.Attributes), v.Name) {
		return nil, nil
	}
	names := append(formerNames(v.Attributes), v.Name)
	value := strings.Join(names[max(0, len(names)-formerNamesMax):], "/")
	c := &SetVDI{Name: v.Name, Attributes: []Attribute{{Key: []byte(formerNamesAttribute), Value: []byte(value)}}}
	attributes, err := changed(v.Attributes, c)
	if err != nil {
		return nil, nil
	}
	return c, attributes
}

// rememberName precedes the rename of a working VDI.
func (e *edit) rememberName(v *VDI) {
	if _, attributes := rememberingName(v); attributes != nil && e.m.AtLevel(12) {
		v = e.vdi(v.Vid)
		v.Attributes = attributes
		e.putVDI(v)
	}
}

// formerHolders returns the members of this site's primary sets that were renamed from a name,
// within its tenant.
func (m *Map) formerHolders(name string) (list []*VDI) {
	if !m.AtLevel(12) || len(m.Mirrors) == 0 {
		return nil
	}
	for _, v := range m.VDIs {
		sent := v.MirrorID != "" && v.State <= Closing && !m.Standby(v)
		sibling := v.Name != name && TenantOf(v.Name) == TenantOf(name)
		if sent && sibling && slices.Contains(formerNames(v.Attributes), name) {
			list = append(list, v)
		}
	}
	return list
}

// succeedMember has a working VDI that has just got its name join the set of the member that had
// the name last. It stays outside if the set is full, or if a tenant could not put it there (T8).
func (e *edit) succeedMember(name string) {
	was, holders := e.m.Working(name), e.m.formerHolders(name)
	if len(holders) == 0 || was.Settings[MirrorSetting] != "" {
		return
	}
	set := slices.MaxFunc(holders, func(a, b *VDI) int { return cmp.Compare(a.Disk, b.Disk) }).Settings[MirrorSetting]
	if e.tenant != nil && e.tenant.checkSettings(&SetVDI{Settings: map[string]string{MirrorSetting: set}}) != nil {
		return
	}
	v := e.vdi(was.Vid)
	v.Settings = withSetting(v.Settings, MirrorSetting, set)
	if e.changeSet(was, v) == nil {
		e.putVDI(v)
	}
}

// releaseName follows a command that has chosen the set of a VDI, or none. The members of other
// sets forget that they had its name.
func (e *edit) releaseName(v *VDI) {
	for _, holder := range e.m.formerHolders(v.Name) {
		if holder.Settings[MirrorSetting] != v.Settings[MirrorSetting] {
			e.forgetNames(holder, func(name string) bool { return name == v.Name })
		}
	}
}

// forgetNames removes some of a working VDI's former names.
func (e *edit) forgetNames(v *VDI, which func(name string) bool) {
	i := attributeAt(v.Attributes, []byte(formerNamesAttribute))
	if i < 0 {
		return
	}
	v = e.vdi(v.Vid)
	v.Attributes = slices.Clone(v.Attributes)
	if value := strings.Join(slices.DeleteFunc(formerNames(v.Attributes), which), "/"); value != "" {
		v.Attributes[i].Value = []byte(value)
	} else {
		v.Attributes = slices.Concat(v.Attributes[:i], v.Attributes[i+1:]) // nil if none is left
	}
	e.putVDI(v)
}

// Unmirrored returns the VDIs that are in no set, although a member of this set had their name
// before it was renamed, or deleted into the trash. Only the primary site has any.
func (m *Map) Unmirrored(s *MirrorSet) (names []string) {
	if s.Role != MirrorPrimary {
		return nil
	}
	for _, v := range m.VDIs {
		var had []string
		switch t := v.Trash; {
		case t == nil && v.State <= Closing && v.Settings[MirrorSetting] == s.Name:
			had = formerNames(v.Attributes)
		case t != nil && !t.RolledBack && t.Settings[MirrorSetting] == s.Name:
			had = append(formerNames(t.Attributes), t.name())
		}
		for _, name := range had {
			if w := m.Working(name); w != nil && w.Settings[MirrorSetting] == "" && TenantOf(name) == TenantOf(v.Name) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

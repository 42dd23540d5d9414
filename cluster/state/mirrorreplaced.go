package state

import (
	"slices"
	"strings"
)

// A set follows its VDIs through renames. So a VDI that replaces a member under its name, as a
// clone of an older snapshot does, is not mirrored. This file finds such VDIs. They do not join the
// set, because the right to set an attribute must not send another VDI to the other site.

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

// BeforeRename returns the command that has a mirrored VDI remember its name. It returns nil for
// any other VDI, and if v is nil.
func BeforeRename(v *VDI) *SetVDI {
	if v == nil || v.Settings[MirrorSetting] == "" || slices.Contains(formerNames(v.Attributes), v.Name) {
		return nil
	}
	names := append(formerNames(v.Attributes), v.Name)
	value := strings.Join(names[max(0, len(names)-formerNamesMax):], "/")
	return &SetVDI{Name: v.Name, Attributes: []Attribute{{Key: []byte(formerNamesAttribute), Value: []byte(value)}}}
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

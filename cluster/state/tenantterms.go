package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// A tenant's terms are its ceilings, its defaults, and the settings that it may change.

// isLimit reports whether every tenant may change a setting, up to its ceiling.
func isLimit(key string) bool { return diskSetting(key).tenant == upToCeiling }

// grantable are the settings that an operator can allow a tenant, in alphabetical order.
func grantable() (keys []string) {
	for _, s := range DiskSettings {
		if s.tenant == byGrant {
			keys = append(keys, s.Key)
		}
	}
	slices.Sort(keys)
	return keys
}

func parseCeiling(key, value string) (string, error) {
	if !isLimit(key) {
		return "", fmt.Errorf("there is no ceiling %.60q: there are iops, bandwidth and burst", key)
	}
	return ParseDiskSetting(key, value)
}

func parseDefault(key, value string) (string, error) {
	switch {
	case diskSetting(key).preset:
		return ParseDiskSetting(key, value)
	case key != "copies" && key != "code" && key != "class":
		return "", fmt.Errorf("there is no default %.60q: there are snapshots, backup, mirror, copies, code and class", key)
	case value == "":
		return "", nil
	case key == "class":
		return value, CheckClassName(value)
	case key == "code":
		code, err := ParseCoding(value)
		return code.Erasure(), err
	}
	n, err := strconv.ParseUint(value, 10, 8)
	if err != nil || n == 0 {
		return "", fmt.Errorf("%.60q is not a number of copies", value)
	}
	return strconv.FormatUint(n, 10), nil
}

// merged returns the values after some changes. An empty value removes its key.
func merged(values, changes map[string]string, parse func(key, value string) (string, error)) (map[string]string, *Error) {
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		value, err := parse(key, changes[key])
		if err != nil {
			return nil, refuse(Invalid, "%v", err)
		}
		values = withSetting(values, key, value)
	}
	return values, nil
}

// changeTerms applies the terms that a command has.
func (t *Tenant) changeTerms(c *SetTenant) (err *Error) {
	if t.Ceilings, err = merged(t.Ceilings, c.Ceilings, parseCeiling); err != nil {
		return err
	}
	if t.Defaults, err = merged(t.Defaults, c.Defaults, parseDefault); err != nil {
		return err
	}
	if t.Defaults["copies"] != "" && t.Defaults["code"] != "" {
		return refuse(Invalid, "a tenant has either default copies or a default code: remove one of them")
	}
	if c.MaySet == nil {
		return nil
	}
	for _, key := range *c.MaySet {
		if diskSetting(key).tenant != byGrant {
			return refuse(Invalid, "%.60q is not among %s; a tenant may always lower iops, bandwidth and burst", key, strings.Join(grantable(), ", "))
		}
	}
	t.MaySet = slices.Compact(slices.Sorted(slices.Values(*c.MaySet)))
	return nil
}

// admitTerms refuses a default pool that the cluster cannot hold.
func (m *Map) admitTerms(c *SetTenant) error {
	var t Tenant
	if old := m.Tenant(c.Tenant); old != nil {
		t = *old
	}
	if c.Defaults["copies"]+c.Defaults["code"]+c.Defaults["class"] == "" || t.changeTerms(c) != nil { // Apply refuses that
		return nil
	}
	return m.CheckNew(t.pool())
}

// pool returns the tenant's default pool, as changes to the cluster's.
func (t *Tenant) pool() (copies int, code *Coding, class string) {
	copies, _ = strconv.Atoi(t.Defaults["copies"])
	if c, err := ParseCoding(t.Defaults["code"]); err == nil {
		code = &c
	}
	return copies, code, t.Defaults["class"]
}

// DefaultLayout is the layout of a new VDI of this name that asks for none. The cluster must be
// formatted.
func (m *Map) DefaultLayout(name string) Layout {
	l := m.Pools[m.DefaultPool].Layout()
	if t := m.Tenant(TenantOf(name)); t != nil {
		return l.With(t.pool())
	}
	return l
}

// ImportSuffix ends the name of a VDI until its import from the original Sheepdog is complete.
const ImportSuffix = ".import-unfinished"

// incomplete reports whether a VDI has this name only while it is being filled.
func incomplete(name string) bool {
	return strings.HasPrefix(name, restoringPrefix) || strings.HasSuffix(name, ImportSuffix)
}

// giveDefaults gives a working VDI that is new to its tenant the settings that it lacks: the mirror
// set that goes with its name, and then the tenant's defaults. A staging VDI gets them with its
// name. If only the default mirror set has no room, the VDI gets the others.
func (e *edit) giveDefaults(name string) (refused *Error) {
	e.succeedMember(name)
	t, was := e.m.Tenant(TenantOf(name)), e.m.Working(name)
	if t == nil || t.Defaults == nil || incomplete(name) || was.BackupHelper() {
		return nil
	}
	v := e.vdi(was.Vid)
	for _, s := range DiskSettings {
		if s.preset {
			v.Settings = withSetting(v.Settings, s.Key, cmp.Or(v.Settings[s.Key], t.Defaults[s.Key]))
		}
	}
	if err := e.changeSet(was, v); err != nil {
		// A standby site has the same defaults, for the day when it is promoted.
		if !e.m.Standby(v) {
			refused = refuse(err.Code, "new VDIs of tenant %s are mirrored, but %s: an operator can choose another set with `sheep tenant set`", t.Name, err.Text)
		}
		v.Settings = withSetting(v.Settings, MirrorSetting, "")
	}
	e.putVDI(v)
	return refused
}

// checkSettings refuses the settings that the tenant may not change (T8). t may be nil.
func (t *Tenant) checkSettings(c *SetVDI) error {
	t = cmp.Or(t, &Tenant{})
	for _, key := range slices.Sorted(maps.Keys(c.Settings)) {
		switch value := c.Settings[key]; {
		case isLimit(key):
		case !slices.Contains(t.MaySet, key):
			return refuse(Denied, "a tenant may set %s, bandwidth and burst, but not %.60q: ask an operator", strings.Join(append(slices.Clone(t.MaySet), "iops"), ", "), key)
		case (key == GuestSetting || key == MirrorSetting) && value != "" && !strings.HasPrefix(value, t.Prefix()):
			return refuse(Denied, "tenant %s may set %s only to a name that begins with %q, not to %.60q", t.Name, key, t.Prefix(), value)
		}
	}
	return nil
}

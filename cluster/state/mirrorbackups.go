package state

import (
	"maps"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
)

// A mirror and the backups of its two sites work on the same VDIs. This file keeps them apart.

// MirroredWith reports whether the set of a working VDI has a cluster as its other site. cluster
// may have the part that a rescue adds. v may be nil.
func (m *Map) MirroredWith(v *VDI, cluster string) bool {
	s := m.MirrorOf(v)
	return s != nil && s.Peer != "" && s.Peer == BaseIdentity(cluster)
}

// admitRestore keeps a backup run of the other site from writing to a VDI of a set (M7). Older
// programs take the original for the backup of its copy.
func (m *Map) admitRestore(c *RestoreVDI) error {
	from, _, _ := strings.Cut(c.Origin, "/")
	if v := m.Working(c.Name); runTag().MatchString(c.Tag) && m.MirroredWith(v, from) {
		return refuse(Invalid, "VDI %s belongs to mirror set %s, so no backup from the set's other site is written to it", c.Name, v.Settings[MirrorSetting])
	}
	return nil
}

// IsSiteSetting reports whether each site of a mirror set has its own value of a VDI setting, from
// level 4 on (M8).
func IsSiteSetting(key string) bool { return diskSetting(key).site }

// setsOwnSetting reports whether a command changes only settings of this site, so that a standby
// accepts it.
func (m *Map) setsOwnSetting(c *SetVDI) bool {
	for key := range c.Settings {
		if !IsSiteSetting(key) {
			return false
		}
	}
	return m.AtLevel(4) && len(c.Settings) > 0 && len(c.Attributes)+len(c.Remove) == 0
}

// keepOwnSetting gives the next working VDI of a copy this site's settings of the last one,
// whatever the round says (M8). old may be nil.
func (e *edit) keepOwnSetting(work, old *VDI) {
	if !e.m.AtLevel(4) {
		return
	}
	var own map[string]string
	if old != nil {
		own = old.Settings
	}
	for _, s := range DiskSettings {
		if s.site {
			work.Settings = withSetting(work.Settings, s.Key, own[s.Key])
		}
	}
	// No round carries minutely snapshots. A former primary keeps its own for its return.
	if old != nil && retain.Minutely(old.Settings[SnapshotsSetting]) > 0 {
		rule, _ := retain.ParseSchedule(work.Settings[SnapshotsSetting])
		rule.Minutely = retain.Minutely(old.Settings[SnapshotsSetting])
		work.Settings = withSetting(work.Settings, SnapshotsSetting, rule.String())
	}
}

// dropInheritedExemptions runs when the cluster reaches level 4. Until then a copy could have the
// setting backup only from its original, and it must not pass for this site's choice.
func (e *edit) dropInheritedExemptions() {
	for _, v := range e.old.VDIs {
		if s := e.m.MirrorOf(v); s != nil && s.Role == MirrorStandby && v.Settings[BackupSetting] != "" {
			v = e.vdi(v.Vid)
			v.Settings = withSetting(v.Settings, BackupSetting, "")
			e.putVDI(v)
		}
	}
}

// withSetting returns a copy of a VDI's settings in which one has another value; "" removes it.
func withSetting(settings map[string]string, key, value string) map[string]string {
	changed := map[string]string{}
	maps.Copy(changed, settings)
	if changed[key] = value; value == "" {
		delete(changed, key)
	}
	if len(changed) == 0 {
		return nil
	}
	return changed
}

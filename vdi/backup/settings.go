package backup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// restoredAttribute is set by package archive, and describes only the VDI that has it.
const restoredAttribute = "sheep-backup-restored"

// describe records what belongs to the VDI of a snapshot. Snapshots have no settings of their own.
func (h *Head) describe(m *state.Map, snap *state.VDI) {
	h.VDI, h.Quiesced = Identity(m, snap), snap.Quiesced
	if p, usual := m.Pool(snap.Pool), m.Pool(m.DefaultPool); p.Copies != usual.Copies || p.Code != usual.Code {
		h.Copies, h.Code = p.Copies, p.Code
	}
	if h.Class = m.Destination(snap).Class; h.Class == "" && m.Pool(m.DefaultPool).Class != "" {
		h.Class = state.AnyClass
	}
	work := m.Working(snap.Name)
	if work == nil {
		return
	}
	h.Shared, h.Settings, h.Mirror = work.Shared, maps.Clone(work.Settings), work.Settings[state.MirrorSetting]
	delete(h.Settings, state.MirrorSetting)
	for _, a := range work.Attributes {
		if key := string(a.Key); key != CopyAttribute && key != progressAttribute && key != restoredAttribute {
			h.Attributes = append(h.Attributes, a)
		}
	}
}

// class is the drive class of a new VDI: the caller's choice, or else that of the original if the
// cluster can hold the VDI on such drives. A copy at another site follows that site's default.
func (s *staged) class() string {
	m := s.Client.Map()
	if s.t.Class != "" || s.transfer != nil || !m.Formatted() {
		return s.t.Class
	}
	usual := m.Pool(m.DefaultPool).Layout()
	l := usual.With(s.t.Copies, s.t.Code, s.head.Class)
	if l.Class == usual.Class {
		return ""
	}
	if err := cmp.Or(m.CheckClass(s.head.Class, l.Copies), m.CheckLayout(l)); err != nil {
		s.warn("%s gets the default drive class instead of %s: %v", s.Name, s.head.Class, err)
		return ""
	}
	return s.head.Class
}

func (s *staged) warn(format string, args ...any) {
	if s.t.Warn != nil {
		s.t.Warn(fmt.Sprintf(format, args...))
	}
}

// omit reports a setting of the backup that the restored VDI lacks.
func (s *staged) omit(format string, args ...any) {
	if s.t.Omitted == nil {
		s.warn(format, args...)
		return
	}
	s.t.Omitted(fmt.Sprintf(format, args...))
}

// configure gives the restored VDI the settings and attributes of its backup. Others that it has
// stay, except for deletedAttributes. This comes last, because a limit would slow the restore down,
// and a rule would take snapshots of an incomplete VDI.
func (s *staged) configure(ctx context.Context) error {
	m := s.Client.Map()
	work := m.Working(s.Name)
	if work == nil {
		return nil
	}
	if s.over == nil && !s.update && !work.BackupHelper() {
		s.rejoin(ctx, m, work) // while an interrupted restore would still be continued
	}
	if s.head.Shared && !work.Shared && s.over == nil {
		s.omit("%s is not shared, unlike its original", s.Name)
	}
	if s.update && len(m.SessionsOf(work.Vid)) == 0 { // on its own, in case the other attributes leave no room
		mark := state.Attribute{Key: []byte(CopyAttribute), Value: []byte(copyMark(s.head.VDI, work))}
		if r, err := s.Do(ctx, state.Command{SetVDI: &state.SetVDI{Name: s.Name, Attributes: []state.Attribute{mark}}}); err != nil && r.Code != state.Invalid {
			return fmt.Errorf("%s is restored, but not marked as a copy: %w", s.Name, err)
		}
	}
	set := &state.SetVDI{Name: s.Name, Settings: s.settings(work), Attributes: s.head.Attributes}
	set.Restored = m.Tenant(state.TenantOf(s.Name)) != nil
	if Unfinished(work) { // in the same step, since the other attributes may need its room
		set.Remove = [][]byte{[]byte(progressAttribute)}
	}
	set.Remove = append(set.Remove, s.deletedAttributes(m, work)...)
	if len(set.Settings)+len(set.Attributes)+len(set.Remove) == 0 {
		return nil
	}
	r, err := s.Do(ctx, state.Command{SetVDI: set})
	if r.Code == state.Invalid {
		s.omit("%s is restored without its settings and attributes: %v", s.Name, err)
		if err = nil; set.Remove != nil {
			_, err = s.Do(ctx, state.Command{SetVDI: &state.SetVDI{Name: s.Name, Remove: set.Remove}})
		}
	}
	if err != nil {
		return fmt.Errorf("%s is restored, but without its settings and attributes: %w", s.Name, err)
	}
	return nil
}

// deletedAttributes are those that a copy in a second cluster has, and its original no longer. A
// restore would bring them back. Our own marks stay, and so does everything of a copy in use.
func (s *staged) deletedAttributes(m *state.Map, work *state.VDI) (keys [][]byte) {
	if !s.update || s.transfer == nil || len(m.SessionsOf(work.Vid)) > 0 {
		return nil
	}
	for _, a := range work.Attributes {
		ours := string(a.Key) == progressAttribute || bytes.HasPrefix(a.Key, []byte("sheep-backup-"))
		if !ours && !slices.ContainsFunc(s.head.Attributes, func(b state.Attribute) bool { return bytes.Equal(a.Key, b.Key) }) {
			keys = append(keys, a.Key)
		}
	}
	return keys
}

// isDefault reports whether a VDI has the value of a setting that its tenant gives to new VDIs.
func isDefault(m *state.Map, v *state.VDI, key string) bool {
	t := m.Tenant(state.TenantOf(v.Name))
	return t != nil && v.Settings[key] != "" && v.Settings[key] == t.Defaults[key]
}

// settings are those of the backup that the VDI lacks and can have.
func (s *staged) settings(work *state.VDI) map[string]string {
	set := map[string]string{}
	if key := state.BackupSetting; s.over == nil && !s.update && s.head.Settings[key] == "" && isDefault(s.Client.Map(), work, key) {
		set[key] = "" // its original was backed up
	}
	for _, key := range slices.Sorted(maps.Keys(s.head.Settings)) {
		value := s.head.Settings[key]
		if key == state.SnapshotsSetting && retain.Minutely(value) > 0 && s.update {
			value = retain.WithoutMinutely(value) // a copy in another cluster needs none
		}
		switch _, err := state.ParseDiskSetting(key, value); {
		case work.Settings[key] == value, key == state.MirrorSetting:
		case state.IsSiteSetting(key) && s.update: // the copy's cluster decides for itself
		case key == state.GuestSetting && s.Name != s.head.Disk: // that guest uses the original
		case err != nil:
			s.omit("%s is restored without the setting %q: %v", s.Name, key, err)
		default:
			set[key] = value
		}
	}
	return set
}

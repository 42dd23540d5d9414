package manage

import (
	"bytes"
	"context"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// SettingsRequest changes some settings of a VDI, or the setting protected of a snapshot.
type SettingsRequest struct {
	Name     string            `path:"name" json:"-"`
	Snapshot string            `path:"snapshot" json:"-"` // a tag or a number; "": the VDI
	Settings map[string]string `json:"settings" required:"true" description:"by key; an empty value removes a setting"`
}

// ConfigureVDI changes all the settings or none. They apply at once, also while the VDI is in use.
func (m *Manager) ConfigureVDI(ctx context.Context, r SettingsRequest) (VDI, error) {
	if len(r.Settings) == 0 {
		return VDI{}, Malformed("name at least one setting")
	}
	cmd := state.Command{SetVDI: &state.SetVDI{Name: r.Name, Snap: r.Snapshot, Settings: maps.Clone(r.Settings)}}
	Normalize(&cmd)
	for key, value := range cmd.SetVDI.Settings {
		if _, err := state.ParseDiskSetting(key, value); err != nil {
			return VDI{}, malformed(err)
		}
	}
	rule := cmd.SetVDI.Settings[state.SnapshotsSetting]
	if rule == "" || r.Snapshot != "" {
		return m.changeVDI(ctx, nil, r.Name, cmd)
	}
	return Decide(ctx, m, []string{r.Name}, func(m *Manager, now *state.Map) (VDI, error) {
		if err := m.confirmShorterRule(now, r.Name, rule); err != nil {
			return VDI{}, err
		}
		return m.changeVDI(ctx, now, r.Name, cmd)
	})
}

// confirmShorterRule names the snapshots that a VDI's new rule would delete.
func (m *Manager) confirmShorterRule(now *state.Map, name, rule string) error {
	next, err := retain.ParseSchedule(rule)
	v := now.Working(name)
	if err != nil || v == nil {
		return nil // the change itself reports it
	}
	was, _ := retain.ParseSchedule(v.Settings[state.SnapshotsSetting])
	own := slices.DeleteFunc(now.Snapshots(name), func(s *state.VDI) bool { return !s.ByRule || s.Minutely })
	expired := slices.DeleteFunc(expiredBy(was.Rule, next.Rule, own), func(s *state.VDI) bool { return now.ExportOf(s) != nil || s.Protected() })
	if len(expired) == 0 {
		return nil
	}
	return m.confirm("", "This rule replaces the previous one, and will permanently delete %s (%s).", Snapshots(len(expired)), addressesOf(expired))
}

// expiredBy returns the snapshots that a change of the rule deletes at once, or as soon as new ones
// have taken their places. The newest one always stays.
func expiredBy(was, next retain.Rule, snapshots []*state.VDI) (expired []*state.VDI) {
	times := make([]time.Time, len(snapshots))
	for i, s := range snapshots {
		times[i] = s.Frozen
	}
	shorter := next.Span() > 0 && next.Span() < was.Span()
	for i, keep := range next.Keep(time.Now(), times) {
		if (!keep || shorter && time.Since(times[i]).Hours() > next.Span()) && i < len(times)-1 {
			expired = append(expired, snapshots[i])
		}
	}
	return expired
}

// Normalize rewrites the settings in a command with SettingValue.
func Normalize(cmd *state.Command) {
	if set := cmd.Set; set != nil {
		set.Value = SettingValue(set.Key, set.Value)
	}
	if set := cmd.SetVDI; set != nil {
		for key, value := range set.Settings {
			set.Settings[key] = SettingValue(key, value)
		}
	}
}

// AttributeRequest names a custom attribute of a VDI.
type AttributeRequest struct {
	Name string `path:"name" json:"-"`
	Key  string `path:"key" json:"-"`
}

// SetAttributeRequest sets a custom attribute of a VDI.
type SetAttributeRequest struct {
	Name      string  `path:"name" json:"-"`
	Key       string  `path:"key" json:"-"`
	Value     *string `json:"value,omitempty" description:"required unless base64 is given; may be empty"`
	Base64    []byte  `json:"base64,omitzero" description:"in place of value, for bytes that are not UTF-8"`
	Exclusive bool    `json:"exclusive,omitempty" description:"fail if the VDI has the attribute already"`
}

// Attribute is the value of a custom attribute.
type Attribute struct {
	Value  string `json:"value"`
	Base64 []byte `json:"base64,omitempty" description:"the exact bytes"`
}

// GetAttribute returns a custom attribute.
func (m *Manager) GetAttribute(ctx context.Context, r AttributeRequest) (Attribute, error) {
	now, v, err := m.Find(ctx, r.Name, "")
	if err != nil {
		return Attribute{}, err
	}
	if now.Hides(r.Name) {
		return Attribute{}, Refuse(fs.ErrPermission, "", "user %s needs a grant for %s to read its attributes", now.Access.Viewer, r.Name)
	}
	value, ok := v.Attribute([]byte(r.Key))
	if !ok {
		return Attribute{}, state.NoAttribute([]byte(r.Key))
	}
	return Attribute{string(value), value}, nil
}

// SetAttribute sets a custom attribute.
func (m *Manager) SetAttribute(ctx context.Context, r SetAttributeRequest) (VDI, error) {
	if (r.Value == nil) == (r.Base64 == nil) {
		return VDI{}, Malformed("give either value or base64")
	}
	value := bytes.Clone(r.Base64)
	if r.Value != nil {
		value = []byte(*r.Value)
	}
	list := []state.Attribute{{Key: []byte(r.Key), Value: value}}
	if err := state.CheckAttributes(list); err != nil {
		return VDI{}, malformed(err)
	}
	return m.changeVDI(ctx, nil, r.Name, state.Command{SetVDI: &state.SetVDI{Name: r.Name, Attributes: list, Create: r.Exclusive}})
}

// DeleteAttribute deletes a custom attribute.
func (m *Manager) DeleteAttribute(ctx context.Context, r AttributeRequest) (VDI, error) {
	return m.changeVDI(ctx, nil, r.Name, state.Command{SetVDI: &state.SetVDI{Name: r.Name, Remove: [][]byte{[]byte(r.Key)}}})
}

// AttributesOf returns the custom attributes of a VDI; nil if it has none.
func AttributesOf(v *state.VDI) (all map[string]string) {
	if len(v.Attributes) > 0 {
		all = map[string]string{}
	}
	for _, a := range v.Attributes {
		all[string(a.Key)] = string(a.Value)
	}
	return all
}

// ChangeKeyRequest gives an encrypted VDI and its snapshots another key. It holds no secret.
type ChangeKeyRequest struct {
	Name       string           `path:"name" json:"-"`
	Encryption state.Encryption `json:"encryption" required:"true" description:"the same data key, wrapped with the new key, with the next serial"`
}

// ChangeKey replaces the wrapped data key, also while the VDI is in use. It warns of the VDIs that
// share the data key and keep the old key.
func (m *Manager) ChangeKey(ctx context.Context, r ChangeKeyRequest) (VDI, error) {
	if err := r.Encryption.Check(); err != nil {
		return VDI{}, malformed(err)
	}
	now, err := m.Cluster.Family(ctx, r.Name)
	if err != nil {
		return VDI{}, err
	}
	changed, err := m.pinned(now, r.Name, "").changeVDI(ctx, now, r.Name, state.Command{ChangeKey: &state.ChangeKey{Name: r.Name, To: r.Encryption}})
	v := now.Newest(r.Name)
	if err != nil || v == nil || v.Encryption == nil {
		return changed, err
	}
	m.warn("", "%s has key %s now. Keep key %s for earlier backups.", r.Name, r.Encryption.Key, v.Encryption.Key)
	stale := func(w *state.VDI) bool {
		return v.Encryption.SameBlocks(w.Encryption) && w.Encryption.Key == v.Encryption.Key
	}
	for _, other := range Living(now) {
		if other.Name != r.Name && other == now.Newest(other.Name) && stale(other) {
			m.warn("", "%s shares its data key and still has the old key.", other.Name)
		}
	}
	for _, it := range now.Trash() {
		// Deleted snapshots and rollbacks get their key with their VDI, which is named above.
		home := it.Last().Trash.Home
		if home != r.Name && (it.Kind == state.TrashedVDI || now.Newest(home) == nil) && stale(it.Last()) {
			m.warn("", "%s (item %d of the trash) shares its data key and still has the old key.", it.Name, it.ID)
		}
	}
	return changed, nil
}

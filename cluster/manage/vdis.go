package manage

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rewind"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// VDI is a virtual disk with its snapshots.
type VDI struct {
	Name      string            `json:"name"`
	UID       string            `json:"uid,omitempty" description:"tells it from every other VDI, through snapshots, rollbacks and renames; absent below level 12"`
	ETag      string            `json:"etag,omitempty" description:"the uid with a revision that every change renews; If-Match takes either"`
	Size      uint64            `json:"size" description:"bytes"`
	Used      *uint64           `json:"used,omitempty" description:"bytes of one copy, with the snapshots; only in answers to GET, while all primaries answer"`
	Copies    int               `json:"copies"`
	Deleted   bool              `json:"deleted,omitempty" description:"only its snapshots are left"`
	From      string            `json:"from,omitempty" description:"NAME:SNAPSHOT that it is a clone of"`
	Writers   []string          `json:"writers" description:"the nodes and programs that have it open for writing"`
	Settings  map[string]string `json:"settings,omitempty"`
	Snapshots []Snapshot        `json:"snapshots" description:"oldest first, without the minutely ones"`
	Minutely  int               `json:"minutely,omitempty" description:"how many minutely snapshots it has; its history lists them"`

	Encryption *Encryption `json:"encryption,omitempty"`
	LastBackup time.Time   `json:"lastBackup,omitzero" description:"the time of the snapshot that its last good backup holds; absent if it has none"`

	Vid         string            `json:"vid,omitempty" description:"the VDI id, six hexadecimal digits"`
	MultiWriter bool              `json:"multiWriter" description:"several clients may write it at once"`
	Attributes  map[string]string `json:"attributes,omitempty"`
	Handover    string            `json:"handover,omitempty" description:"who may take it over"`
	NextCopies  int               `json:"nextCopies,omitempty" description:"only while the number of copies changes"`
	FromCopies  int               `json:"fromCopies,omitempty" description:"likewise; copies is then the smaller of the two"`
	Class       string            `json:"class,omitempty" description:"the class of the drives that keep it; absent: all drives"`
	NextClass   string            `json:"nextClass,omitempty" description:"only while the class changes; any: all drives"`
	Standby     bool              `json:"standby,omitempty" description:"it is read-only, because this cluster is not the primary site of its mirror set"`

	Ceilings map[string]string `json:"ceilings,omitempty" description:"the I/O limits that an operator has set on a tenant's VDI; they replace the tenant's ceilings"`

	Encoding
	NextEncoding *Encoding `json:"nextEncoding,omitempty" description:"only while the code or the compression changes"`
	Stored       *uint64   `json:"stored,omitempty" description:"what used takes on all drives: with copies and parity, after compression"`
	ToEncode     uint64    `json:"toEncode,omitempty" description:"the part of used that waits to be encoded"`

	Health string `json:"health,omitempty" enum:"healthy,moving,degraded,full,paused,damaged,unknown" description:"only in answers to GET"`
}

// Encryption describes an encrypted VDI.
type Encryption struct {
	Cipher string `json:"cipher"`
	Key    string `json:"key" description:"the fingerprint of the key that opens it"`
}

// EncryptionOf describes how v is encrypted; nil if it is not.
func EncryptionOf(v *state.VDI) *Encryption {
	if v.Encryption == nil {
		return nil
	}
	return &Encryption{Cipher: v.Encryption.Cipher, Key: v.Encryption.Key}
}

// Snapshot is a snapshot of a VDI.
type Snapshot struct {
	ID     uint32    `json:"id"`
	Tag    string    `json:"tag"`
	Export string    `json:"export" description:"its name for NBD clients"`
	Size   uint64    `json:"size" description:"bytes"`
	Taken  time.Time `json:"taken"`

	Quiesced bool `json:"quiesced,omitempty" description:"its guest was frozen while it was taken"`
	Minutely bool `json:"minutely,omitempty" description:"a rule took it as a minutely one"`
	Altered  bool `json:"altered,omitempty" description:"a forced recovery, a rescue or an abandoned fill may have changed its content"`

	Protected bool `json:"protected,omitempty" description:"it cannot be deleted"`
}

// VDIsOf lists the VDIs of m by name. usage may be nil.
func VDIsOf(m *state.Map, usage Usage) []VDI {
	living := Living(m)
	list := []VDI{}
	for i, v := range living {
		if i == 0 || living[i-1].Name != v.Name {
			list = append(list, VDI{Name: v.Name, UID: m.UID(v.Name), ETag: m.ETag(v.Name), From: sourceOf(m, v), Writers: []string{}, Snapshots: []Snapshot{}})
		}
		d := &list[len(list)-1]
		d.Size, d.Deleted = v.Size, m.Outlived(v)
		d.Copies, d.NextCopies, d.Encryption, d.MultiWriter = m.CopiesOf(v), NextCopies(m, v), EncryptionOf(v), v.Shared
		d.LastBackup, d.Class, d.NextClass = v.LastBackup, m.ClassOf(v), NextClass(m, v)
		d.Encoding, d.NextEncoding, d.FromCopies = EncodingOf(m.Pool(v.Pool).Code), NextEncoding(m, v), FromCopies(m, v)
		if usage != nil {
			d.Used = cmp.Or(d.Used, new(uint64))
			*d.Used += usage[v.Vid]
		}
		if m.Transient(v) {
			d.Minutely++
			continue
		}
		if v.State == state.Frozen {
			d.Snapshots = append(d.Snapshots, SnapshotOf(v))
			continue
		}
		d.Vid, d.Attributes, d.Handover = fmt.Sprintf("%06x", v.Vid), AttributesOf(v), HandoverOf(m, v)
		d.Standby, d.Settings, d.Ceilings = m.Standby(v), v.Settings, v.Ceilings
		for _, s := range m.SessionsOf(v.Vid) {
			d.Writers = append(d.Writers, s.Owner)
		}
	}
	return list
}

// SnapshotOf describes a snapshot of the cluster map.
func SnapshotOf(v *state.VDI) Snapshot {
	return Snapshot{ID: v.SnapID, Tag: v.Tag, Export: v.Address(), Size: v.Size, Taken: v.Frozen, Quiesced: v.Quiesced, Minutely: v.Minutely,
		Altered: rewind.IsAltered(v), Protected: v.Protected()}
}

// sourceOf names the nearest living snapshot of another VDI beneath v; "": there is none.
func sourceOf(m *state.Map, v *state.VDI) string {
	for p := m.VDI(v.Parent); p != nil; p = m.VDI(p.Parent) {
		if p.State == state.Frozen && p.Name != v.Name {
			return p.Address()
		}
	}
	return ""
}

// Living returns the VDIs and snapshots that can be opened, by name. The snapshots of a name come
// in their order, before the working VDI.
func Living(m *state.Map) []*state.VDI {
	list := slices.DeleteFunc(slices.Clone(m.VDIs), func(v *state.VDI) bool { return v.State == state.Deleted })
	slices.SortFunc(list, func(a, b *state.VDI) int {
		// The working VDI's number 0 wraps around, so it follows its snapshots.
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.SnapID-1, b.SnapID-1))
	})
	return list
}

// VDIRequest names a VDI.
type VDIRequest struct {
	Name string `path:"name" json:"-"`
}

// ListVDIs returns all VDIs that the caller may see.
func (m *Manager) ListVDIs(ctx context.Context, _ struct{}) ([]VDI, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return nil, err
	}
	usage := m.KnownUsage(ctx, now)
	list := m.KnownFootprints(ctx, now, usage).AddTo(now, VDIsOf(now, usage))
	return m.KnownHealth(ctx, "").AddTo(now, list), nil
}

// GetVDI returns one VDI, or the snapshots that a deleted VDI has left.
func (m *Manager) GetVDI(ctx context.Context, r VDIRequest) (VDI, error) {
	now, err := m.Cluster.Family(ctx, r.Name)
	if err != nil {
		return VDI{}, err
	}
	if now.Newest(r.Name) == nil {
		return VDI{}, Refuse(fs.ErrNotExist, "", "there is no VDI %.255q", r.Name)
	}
	usage := m.KnownUsage(ctx, now)
	list := m.KnownFootprints(ctx, now, usage).AddTo(now, []VDI{describe(now, r.Name, usage)})
	return m.KnownHealth(ctx, r.Name).AddTo(now, list)[0], nil
}

// usageTimeout is how long an operation waits for a usage that it can do without.
const usageTimeout = 10 * time.Second

// KnownUsage is the usage of the whole cluster, or nil if a part of it is missing.
func (m *Manager) KnownUsage(ctx context.Context, now *state.Map) Usage {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	if u, err := m.Reports.Usage(ctx, true); err == nil && HealthOf(now).Waiting == 0 {
		return u
	}
	return nil
}

func describe(m *state.Map, name string, usage Usage) VDI {
	for _, v := range VDIsOf(m.Family(name), usage) {
		if v.Name == name {
			return v
		}
	}
	return VDI{Name: name, Deleted: true, Writers: []string{}, Snapshots: []Snapshot{}} // a moment ago
}

// changeVDI proposes a command, and returns the VDI that has the name afterwards. now may be nil.
func (m *Manager) changeVDI(ctx context.Context, now *state.Map, name string, cmd state.Command) (_ VDI, err error) {
	// A command that every release takes, and whose request was fully checked, saves fetching a
	// map.
	if _, newer := state.New().EncodeCommand(&cmd); now == nil && (newer != nil || cmd.CreateVDI != nil && cmd.CreateVDI.Copies > 0) {
		now, err = m.Cluster.Family(ctx, "")
	}
	if err == nil {
		_, now, err = m.change(ctx, now, name, cmd)
	}
	if err != nil {
		return VDI{}, err
	}
	return describe(now, name, nil), nil
}

// CannotOpen is the reason of Lookup's errors.
const CannotOpen Reason = "cannot-open"

// Lookup finds a VDI, or one of its snapshots. Its errors have the words of the original Sheepdog,
// which scripts match.
func Lookup(m *state.Map, name, snap string) (*state.VDI, error) {
	v, err := m.Lookup(name, snap)
	if !m.Formatted() {
		err, snap = state.ErrUnformatted, ""
	}
	if err == nil {
		return v, nil
	}
	detail := ""
	if snap != "" {
		for _, v := range m.VDIs {
			if disk, _ := state.CutOutlived(v.Name); v.State == state.Frozen && disk == name && (v.Tag == snap || fmt.Sprint(v.SnapID) == snap) {
				detail += "; a deleted VDI has " + v.Address()
			}
		}
		detail = " (snapshot: " + snap + detail + ")"
	}
	return nil, Refuse(err, CannotOpen, "Failed to open VDI %s%s: %v", name, detail, err)
}

// Find is Lookup in the newest map of the name's family. It also returns that map, if it got one.
func (m *Manager) Find(ctx context.Context, name, snap string) (*state.Map, *state.VDI, error) {
	now, err := m.Cluster.Family(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	v, err := Lookup(now, name, snap)
	return now, v, err
}

package manage

import (
	"cmp"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// VDI is a virtual disk with its snapshots.
type VDI struct {
	Name      string            `json:"name"`
	Size      uint64            `json:"size" description:"bytes"`
	Used      *uint64           `json:"used,omitempty" description:"bytes of one copy, with the snapshots; only in answers to GET, while all primaries answer"`
	Copies    int               `json:"copies"`
	Shared    bool              `json:"shared" description:"it may have several writers"`
	Deleted   bool              `json:"deleted,omitempty" description:"only its snapshots are left"`
	From      string            `json:"from,omitempty" description:"NAME:SNAPSHOT that it is a clone of"`
	Writers   []string          `json:"writers" description:"the nodes and programs that have it open for writing"`
	Settings  map[string]string `json:"settings,omitempty"`
	Snapshots []Snapshot        `json:"snapshots" description:"oldest first"`

	Encryption *Encryption `json:"encryption,omitempty"`
	LastBackup time.Time   `json:"lastBackup,omitzero" description:"the time of the snapshot that its last good backup holds; absent if it has none"`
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
}

// VDIsOf lists the VDIs of m by name. usage may be nil.
func VDIsOf(m *state.Map, usage Usage) []VDI {
	living := slices.DeleteFunc(slices.Clone(m.VDIs), func(v *state.VDI) bool { return v.State == state.Deleted })
	slices.SortFunc(living, func(a, b *state.VDI) int {
		// The working VDI's number 0 wraps around, so it follows its snapshots.
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.SnapID-1, b.SnapID-1))
	})
	list := []VDI{}
	for i, v := range living {
		if i == 0 || living[i-1].Name != v.Name {
			list = append(list, VDI{Name: v.Name, From: sourceOf(m, v), Writers: []string{}, Snapshots: []Snapshot{}})
		}
		d := &list[len(list)-1]
		d.Size, d.Shared, d.Settings, d.Deleted = v.Size, v.Shared, v.Settings, v.State == state.Frozen
		d.Copies, d.Encryption, d.LastBackup = m.CopiesOf(v), EncryptionOf(v), v.LastBackup
		if usage != nil {
			d.Used = cmp.Or(d.Used, new(uint64))
			*d.Used += usage[v.Vid]
		}
		if v.State == state.Frozen {
			d.Snapshots = append(d.Snapshots, SnapshotOf(v))
			continue
		}
		for _, s := range m.SessionsOf(v.Vid) {
			d.Writers = append(d.Writers, s.Owner)
		}
	}
	return list
}

// SnapshotOf describes a snapshot.
func SnapshotOf(v *state.VDI) Snapshot {
	return Snapshot{ID: v.SnapID, Tag: v.Tag, Export: v.Address(), Size: v.Size, Taken: v.Frozen}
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

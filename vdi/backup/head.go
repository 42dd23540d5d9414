package backup

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	magic  = "sheepbak"
	format = 1

	headMax  = 2 << 20 // bytes of a head, as JSON: room for state.AttributesMax in the shortest keys
	extraMax = 256     // bytes beside each block
)

// Head says which snapshot a stream holds, and what it builds on.
type Head struct {
	Disk   string    `json:"disk"`          // the VDI's name
	Tag    string    `json:"tag,omitempty"` // of the snapshot
	Number uint32    `json:"number"`        // of the snapshot
	Size   uint64    `json:"size"`          // bytes
	Taken  time.Time `json:"taken"`         // when the snapshot was taken
	// Origin tells the snapshot from all others (state.Map.OriginOf).
	Origin string `json:"origin"`
	// Base is the origin of the snapshot since which the stream holds what changed; "": it holds
	// everything. BaseName is what that was called, for people.
	Base     string `json:"base,omitempty"`
	BaseName string `json:"baseName,omitempty"`
	BaseSize uint64 `json:"baseSize,omitempty"` // bytes

	// Parent is the origin of a snapshot that the VDI shares with clones. An archive stores it
	// once, apart from the VDI's backups. The first of these has it as its Base.
	Parent string `json:"parent,omitempty"`

	// Encryption, if not nil, says that the blocks are ciphertext, and holds the wrapped data key.
	Encryption *state.Encryption `json:"encryption,omitempty"`

	// VDI tells the snapshot's VDI from others, whatever they are called (see Identity). Sequence
	// orders the backups of an archive even if clocks are wrong. Older backups have neither.
	VDI      string `json:"vdi,omitempty"`
	Sequence uint64 `json:"sequence,omitempty"`

	// Catalog names the note in which the run recorded its cluster and the retention rules, so that
	// the loss of that note is noticed. Backups by releases up to 0.7 have none.
	Catalog string `json:"catalog,omitempty"`

	// Shared, Settings and Attributes are those of the working VDI when the backup was made.
	Shared     bool              `json:"shared,omitempty"`
	Settings   map[string]string `json:"settings,omitempty"`
	Attributes []state.Attribute `json:"attributes,omitempty"`

	// Mirror is the VDI's mirror set. It is not among the Settings, because older programs would
	// put every restored VDI into the set.
	Mirror string `json:"mirror,omitempty"`

	// Copies and Code are those of the VDI's pool, unless both are its cluster's default.
	Copies int          `json:"copies,omitempty"`
	Code   state.Coding `json:"code,omitzero"`

	// Class is the VDI's drive class, or state.AnyClass if it declined its cluster's default.
	Class string `json:"class,omitempty"`

	// Quiesced says that the guest was frozen for the snapshot.
	Quiesced bool `json:"quiesced,omitempty"`

	// From is the first object of a transfer stream (send.go).
	From uint64 `json:"from,omitempty"`

	Extra int      `json:"extra,omitempty"` // bytes beside each block
	Needs []string `json:"needs,omitempty"` // what a reader has to know to make sense of the stream
}

// known are the words in Head.Needs that this package understands.
var known = []string{needsEncryption}

// needsEncryption keeps out readers that would restore ciphertext as a plain disk.
const needsEncryption = "encryption"

// First reports whether the stream builds on no earlier backup of its VDI.
func (h *Head) First() bool { return h.Base == h.Parent }

// Continues reports whether h holds the changes since the backup base. The origin alone does not
// tell: after a parent is lost, a snapshot may be stored a second time without it.
func (h *Head) Continues(base *Head) bool { return h.Base == base.Origin && h.Parent == base.Parent }

func (h *Head) transfer() bool { return slices.Contains(h.Needs, needsTransfer) }

// storedSize is how many bytes of the disk's blocks count.
func (h *Head) storedSize() uint64 { return client.StoredSize(h.Size, h.Encryption) }

// Name is what the snapshot was called.
func (h *Head) Name() string {
	v := state.VDI{Name: h.Disk, Tag: h.Tag, SnapID: h.Number}
	return v.Address()
}

// same says that two heads begin streams of the same blocks.
func (h *Head) same(other *Head) bool {
	blocks := func(h Head) string {
		h.VDI, h.Sequence, h.Shared, h.Settings, h.Attributes, h.Copies = "", 0, false, nil, nil, 0
		h.Code, h.Mirror, h.Class, h.Quiesced, h.Catalog = state.Coding{}, "", "", false, ""
		b, _ := json.Marshal(h)
		return string(b)
	}
	return blocks(*h) == blocks(*other)
}

// Identity names a VDI in backups: CLUSTER/NUMBER. It survives a rename and a rescue of the
// cluster. A rollback gives the working VDI a new one, while its snapshots keep theirs.
func Identity(m *state.Map, v *state.VDI) string {
	return fmt.Sprintf("%s/%d", ClusterOf(m.Cluster), v.Disk)
}

// ClusterOf returns the cluster in an origin, an identity or a cluster's ID, without the part after
// "+" that a rescue adds.
func ClusterOf(id string) string {
	cluster, _, _ := strings.Cut(id, "/")
	return state.BaseIdentity(cluster)
}

// parseHead accepts the needs in known, and those in also.
func parseHead(b []byte, also ...string) (*Head, error) {
	h := new(Head)
	if err := json.Unmarshal(b, h); err != nil {
		return nil, fmt.Errorf("%w: invalid header: %w", ErrDamaged, err)
	}
	for _, need := range h.Needs {
		if !slices.Contains(known, need) && !slices.Contains(also, need) {
			return nil, fmt.Errorf("%w: it needs %q", ErrNewer, need)
		}
	}
	size, err := state.RoundSize(h.Size)
	if err == nil {
		err = cmp.Or(state.CheckTag(h.Tag), h.Encryption.Check())
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: invalid header: %w", ErrDamaged, err)
	case slices.Contains(h.Needs, needsEncryption) != (h.Encryption != nil):
		return nil, fmt.Errorf("%w: its header is inconsistent about encryption", ErrDamaged)
	case h.From != 0 && !h.transfer():
		return nil, fmt.Errorf("%w: it begins at object %d", ErrDamaged, h.From)
	case size != h.Size || h.Origin == "" || h.Extra < 0 || h.Extra > extraMax:
		return nil, fmt.Errorf("%w: its header has size %d, origin %q, %d extra bytes", ErrDamaged, h.Size, h.Origin, h.Extra)
	}
	return h, nil
}

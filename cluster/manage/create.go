package manage

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// CreateRequest creates an empty VDI, a clone, or a full copy of a snapshot.
type CreateRequest struct {
	Name   string `json:"name" required:"true"`
	Size   uint64 `json:"size,omitempty" description:"bytes of an empty VDI"`
	Copies int    `json:"copies,omitempty" description:"absent: the cluster's default"`
	From   string `json:"from,omitempty" description:"NAME:SNAPSHOT to clone, in place of size and copies"`

	MultiWriter bool   `json:"multiWriter,omitempty" description:"several clients may write it at once"`
	Prealloc    bool   `json:"prealloc,omitempty" description:"allocate all space by writing zeros"`
	FullCopy    bool   `json:"fullCopy,omitempty" description:"with from: copy all data, and share none"`
	Class       string `json:"class,omitempty" description:"the class of the drives that keep it, or any; absent: the cluster's default, or that of the snapshot"`
	Code        string `json:"code,omitempty" description:"an erasure code such as 4:2, in place of copies"`
	Compress    *bool  `json:"compress,omitempty" description:"compress data at rest; absent: true with code, false with copies, otherwise the cluster's default"`
	// Encryption comes from crypt.Key.Wrap. It holds no secret.
	Encryption *state.Encryption `json:"encryption,omitempty" description:"a data key that the caller has wrapped"`
}

// CreateVDI creates a VDI. A preallocated VDI or a full copy appears only when it is complete.
func (m *Manager) CreateVDI(ctx context.Context, r CreateRequest) (VDI, error) {
	source, snap, _ := strings.Cut(r.From, ":")
	if err := r.check(snap); err != nil {
		return VDI{}, err
	}
	switch {
	case r.FullCopy && len(m.preconditions) > 0:
		return VDI{}, Malformed("a full copy takes no precondition")
	case r.FullCopy && r.MultiWriter:
		return m.createSharedCopy(ctx, r)
	case r.Prealloc || r.FullCopy:
		return m.createFilled(ctx, r)
	case r.From != "":
		v, err := m.changeVDI(ctx, nil, r.Name, state.Command{CloneVDI: &state.CloneVDI{Name: source, Snap: snap, New: r.Name, Shared: r.MultiWriter}})
		m.warnOfSectors(v)
		return v, err
	}
	create := &state.CreateVDI{Name: r.Name, Size: r.Size, Copies: r.Copies, Code: r.Coding(), Class: r.Class, Shared: r.MultiWriter, Encryption: r.Encryption}
	v, err := m.changeVDI(ctx, nil, r.Name, state.Command{CreateVDI: create})
	m.warnOfSectors(v)
	if create.Code != nil {
		m.warnOfCiphertext(v.layout(v.Copies), r.Encryption)
	}
	return v, err
}

// Coding is the Code of the command for a valid request.
func (r *CreateRequest) Coding() *state.Coding {
	code, _ := CodingOf(r.Copies, r.Code, r.Compress)
	return code
}

func (r *CreateRequest) check(snap string) error {
	_, invalid := CodingOf(r.Copies, r.Code, r.Compress)
	switch err := cmp.Or(state.CheckNewName(r.Name), r.Encryption.Check(), invalid); {
	case err != nil:
		return malformed(err)
	case r.Copies < 0:
		return Malformed("Invalid number of copies %d: use at least 1", r.Copies)
	case r.Class != "" && state.CheckClassName(r.Class) != nil:
		return malformed(state.CheckClassName(r.Class))
	case r.Class != "" && r.From != "" && !r.FullCopy:
		return Malformed("a clone has the class of its snapshot: only a full copy can have another")
	case r.From == "" && (r.Size == 0 || r.FullCopy):
		return Malformed("a new VDI needs a size, and a clone or a copy needs a snapshot")
	case r.Prealloc && (r.MultiWriter || r.From != ""):
		return Malformed("a shared VDI or a clone cannot be preallocated")
	case r.From == "":
		_, err := state.RoundSize(r.Size)
		return malformed(err)
	case snap == "":
		return Malformed("%.255q is not a snapshot: use NAME:SNAPSHOT", r.From)
	case r.Size != 0 || r.Copies != 0:
		return Malformed("a clone takes its properties from its snapshot: leave out size and copies")
	case r.Code != "" || r.Compress != nil:
		return Malformed("a clone takes its properties from its snapshot: leave out code and compress")
	case r.Encryption != nil && !r.FullCopy:
		return Malformed("a clone shares the key of its snapshot: only a full copy has its own")
	}
	return nil
}

func (m *Manager) createFilled(ctx context.Context, r CreateRequest) (VDI, error) {
	if source, snap, _ := strings.Cut(r.From, ":"); r.FullCopy {
		if _, _, err := m.Find(ctx, source, snap); err != nil {
			return VDI{}, err
		}
	}
	err := m.CheckVacant(ctx, r.Name, r.Copies)
	if err == nil && r.Prealloc {
		err = m.warnOfPrealloc(ctx, r)
	}
	if err == nil {
		err = m.mover().Fill(ctx, m, r)
	}
	if err != nil {
		return VDI{}, err
	}
	now, err := m.Cluster.Family(ctx, r.Name)
	if err != nil {
		return VDI{}, fmt.Errorf("the VDI was created, but cannot be shown: %w", err)
	}
	return describe(now, r.Name, nil), nil
}

// warnOfPrealloc says that compression and codes keep no reservation. A node that does the work
// warns by itself.
func (m *Manager) warnOfPrealloc(ctx context.Context, r CreateRequest) error {
	if _, remote := m.Data.(nodeMover); remote {
		return nil
	}
	now, err := m.Cluster.Family(ctx, r.Name)
	if err != nil {
		return err
	}
	l := now.DefaultLayout(r.Name).With(r.Copies, r.Coding(), r.Class)
	why := "the zeros are compressed at rest, which frees their space again"
	switch compresses := l.Code.Compress && r.Encryption == nil; {
	case l.Code.Data > 1 && !compresses:
		why = fmt.Sprintf("each write takes %d new copies until it is encoded, besides the shards of the zeros", l.Copies)
	case !compresses:
		return nil
	}
	m.warn("", "Warning: preallocation cannot reserve space with %s: %s. Only plain copies keep a reservation.", l.Redundancy(), why)
	return nil
}

// ErrNameTaken says that a VDI with the wanted name exists.
var ErrNameTaken error = &state.Error{Code: state.Exists, Text: "a VDI of that name already exists"}

// CheckVacant refuses early what the cluster would refuse after long work: a name that is taken, or
// too many copies.
func (m *Manager) CheckVacant(ctx context.Context, name string, copies int) error {
	now, err := m.Cluster.Family(ctx, name)
	switch {
	case err != nil:
		return err
	case !now.Formatted():
		return state.ErrUnformatted
	case now.Working(name) != nil:
		return ErrNameTaken
	}
	return now.CheckCopies(copies)
}

// RenameRequest gives a VDI and its snapshots another name.
type RenameRequest struct {
	Name string `path:"name" json:"-"`
	To   string `json:"to" required:"true" description:"the new name"`
}

// RenameVDI renames a VDI and its snapshots, also while they are in use.
func (m *Manager) RenameVDI(ctx context.Context, r RenameRequest) (VDI, error) {
	if err := state.CheckNewName(r.To); err != nil {
		return VDI{}, malformed(err)
	}
	now, err := m.Cluster.Family(ctx, r.Name)
	if err != nil {
		return VDI{}, err
	}
	m = m.pinned(now, r.Name, "")
	if remember := now.BeforeRename(r.Name); remember != nil {
		if _, err := m.Do(ctx, state.Command{SetVDI: remember}); err != nil {
			return VDI{}, err
		}
	}
	return m.changeVDI(ctx, now, r.To, state.Command{RenameVDI: &state.RenameVDI{Name: r.Name, New: r.To}})
}

package manage

import (
	"context"
	"strings"
	"unicode"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// RenameRequest gives a VDI and its snapshots another name.
type RenameRequest struct {
	Name string `path:"name" json:"-"`
	To   string `json:"to" required:"true" description:"the new name"`
}

// RenameVDI renames a VDI and its snapshots, also while they are in use.
func (m *Manager) RenameVDI(ctx context.Context, r RenameRequest) (VDI, error) {
	if err := CheckNewName(r.To); err != nil {
		return VDI{}, err
	}
	return m.changeVDI(ctx, r.To, state.Command{RenameVDI: &state.RenameVDI{Name: r.Name, New: r.To}})
}

// CheckNewName refuses a name for a new VDI. Older VDIs may have spaces in theirs.
func CheckNewName(name string) error {
	if strings.ContainsFunc(name, unicode.IsSpace) {
		return Malformed("Invalid VDI name %.255q: it may not hold spaces", name)
	}
	return malformed(state.CheckName(name))
}

// changeVDI proposes a command, and returns the VDI that has the name afterwards.
func (m *Manager) changeVDI(ctx context.Context, name string, cmd state.Command) (VDI, error) {
	now, err := m.Cluster.Family(ctx, "")
	if err == nil {
		_, now, err = m.change(ctx, now, name, cmd)
	}
	if err != nil {
		return VDI{}, err
	}
	for _, v := range VDIsOf(now.Family(name), nil) {
		if v.Name == name {
			return v, nil
		}
	}
	return VDI{Name: name, Deleted: true}, nil // somebody else has deleted or renamed it since
}

package manage

import (
	"context"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// DriveRequest names a drive of the node that the caller is connected to.
type DriveRequest struct {
	Drive string `query:"disk" json:"-" description:"the drive's directory or id"`
}

// Drive returns the node's drive that has this directory or id, or nil.
func (n *Node) Drive(name string) *Disk {
	if n.Self != nil {
		if i := slices.IndexFunc(n.Self.Disks, func(d Disk) bool { return d.Path == name || d.ID == name }); i >= 0 {
			return &n.Self.Disks[i]
		}
	}
	return nil
}

// AwaitDriveRemoval reports the progress of [Client.RemoveDisk], and returns when the node does not
// have the drive.
func (m *Manager) AwaitDriveRemoval(ctx context.Context, r DriveRequest) (Done, error) {
	if r.Drive == "" {
		return Done{}, Malformed("name the drive's directory or id")
	}
	for wait.Sleep(ctx, watchEvery) == nil {
		once, cancel := context.WithTimeout(ctx, proposeTimeout)
		n, err := m.Reports.Node(once)
		cancel()
		switch d := n.Drive(r.Drive); {
		case err != nil:
			return Done{}, err
		case d == nil:
			return Done{OK: true}, nil
		case d.State == "removing":
			m.progress(Step{What: "Groups moved", Done: int64(d.Total - d.Groups), Total: int64(d.Total)})
		case d.Fault != "":
			return Done{}, fmt.Errorf("drive %s failed during its removal: %s", d.Path, d.Fault)
		default:
			return Done{}, fmt.Errorf("drive %s is not being removed", d.Path)
		}
	}
	return Done{}, context.Cause(ctx)
}

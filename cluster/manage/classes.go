package manage

import (
	"cmp"
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// NextClass is the class that a VDI is changing to, or "".
func NextClass(m *state.Map, v *state.VDI) string {
	if class := m.Destination(v).Class; class != m.ClassOf(v) {
		return cmp.Or(class, state.AnyClass)
	}
	return ""
}

// OnDrives completes a number of copies with their class, if they have one.
func OnDrives(class string) string {
	if class == "" {
		return ""
	}
	return " on " + class + " drives"
}

// checkChange checks the arguments of a change of layout, of which one must be present. It returns
// the Code of the command.
func checkChange(copies int, code string, compress *bool, class string) (*state.Coding, error) {
	coding, err := CodingOf(copies, code, compress)
	switch {
	case err != nil:
	case copies < 0 || copies == 0 && class == "" && coding == nil:
		err = Malformed("Invalid number of copies %d: use at least 1", copies)
	case class != "":
		err = malformed(state.CheckClassName(class))
	}
	return coding, err
}

// DriveClassRequest gives a drive a class.
type DriveClassRequest struct {
	Drive string `path:"drive" json:"-"` // its id
	Class string `json:"class" required:"true" description:"such as ssd or hdd; default restores the detected class"`
}

// SetDriveClass changes the class of a drive. Data of VDIs with another class then moves off it.
func (m *Manager) SetDriveClass(ctx context.Context, r DriveClassRequest) (Done, error) {
	if err := state.CheckDriveClass(r.Class); err != nil {
		return Done{}, malformed(err)
	}
	cmd := state.Command{SetClass: &state.SetClass{Disk: r.Drive, Class: r.Class}}
	if r.Class == "default" {
		cmd.SetClass.Class = ""
	}
	now, err := m.Cluster.Family(ctx, "")
	if err == nil {
		err = supported(now, &cmd)
	}
	if err == nil {
		_, _, err = m.change(ctx, now, "", cmd)
	}
	return Done{OK: err == nil}, err
}

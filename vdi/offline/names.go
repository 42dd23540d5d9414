package offline

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Entry is a VDI or a snapshot that can be read.
type Entry struct {
	// Name is what Lookup and Open take. A snapshot also needs its tag or number.
	Name string
	VDI  *state.VDI
}

// List returns all that can be read, by name. The snapshots of a name come before its working VDI.
func (v *View) List() (list []Entry) {
	for _, x := range v.m.VDIs {
		if x.State != state.Deleted {
			list = append(list, Entry{x.Name, x})
		}
	}
	for _, item := range v.m.Trash() {
		for _, x := range item.VDIs {
			list = append(list, Entry{trashName(item), x})
		}
	}
	slices.SortFunc(list, func(a, b Entry) int {
		// The working VDI's number 0 wraps around to the end.
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.VDI.SnapID-1, b.VDI.SnapID-1))
	})
	return list
}

// Lookup finds a VDI, or with snap its snapshot of that tag or number.
func (v *View) Lookup(name, snap string) (*state.VDI, error) {
	if !strings.HasPrefix(name, trashPrefix) {
		return v.m.Lookup(name, snap)
	}
	for _, item := range v.m.Trash() {
		x := item.Snapshot(snap)
		if snap == "" && item.Last().SnapID == 0 {
			x = item.Last()
		}
		if x != nil && trashName(item) == name {
			return x, nil
		}
	}
	return nil, fmt.Errorf("it is not in the trash (`sheep disk list` shows what is): %w", fs.ErrNotExist)
}

// A VDI in the trash has no name in the map. Here it is trash/NAME/ID, which no other VDI can be.
const trashPrefix = "trash/"

func trashName(item state.TrashItem) string {
	return fmt.Sprintf("%s%s/%d", trashPrefix, item.Name, item.ID)
}

package health

import (
	"fmt"
	"path"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Aside is a directory with older versions of blocks that no copy can read (R34).
type Aside struct {
	Dir   string   `json:"dir"`
	Roots []uint32 `json:"roots" description:"the first vids of the families that the blocks belong to"`
}

// AsideWarning is for the removal of a drive or a node, which ends the finding about its directory.
func AsideWarning(dir string) string {
	return dir + " has the only copy of blocks that were set aside. Keep it until you have recovered them, or given them up."
}

// findAside lasts until a person removes the files.
func (v *View) findAside(id state.NodeID, addr string, a Aside) {
	var names []string
	for _, d := range v.Map.VDIs {
		if slices.Contains(a.Roots, d.Root) && v.Map.Working(d.Name) == d {
			names = append(names, d.Name)
		}
	}
	names = sortedSet(names)
	whose, remove := "VDIs that were deleted", fmt.Sprintf("`rm -r %s` on that machine gives the older blocks up", Quote(a.Dir))
	next := remove
	if len(names) > 0 {
		whose = Some(names)
		next = fmt.Sprintf("unless a backup or a mirror has the data, stop the guest and run `sheep vdi recover %s %s` on that machine",
			Quote(names[0]), Quote(a.Dir))
		if len(names) > 1 {
			next += ", and likewise for each VDI with read errors"
		}
		next += "; afterwards " + remove
	}
	v.observe(Finding{Key: Key{BlocksSetAside, OfDrive(id, path.Dir(a.Dir))}, VDIs: names, Remedies: Advice(next),
		Text: fmt.Sprintf("%s keeps older versions of unreadable blocks of %s, which may be outdated", addr, whose)})
}

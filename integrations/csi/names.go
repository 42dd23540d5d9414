package main

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Ids are Sheepdog's own addresses. Orchestrators store them, so their form must never change.
//
//	volume          csi-NAME         a VDI
//	snapshot        VOLUME:csi-NAME  a VDI and a tag
//	group snapshot  csigroup-NAME    the tag of all its snapshots
//	node            NAME@CLUSTER     a machine, and the name of the cluster
const (
	namePrefix  = "csi-"
	groupPrefix = "csigroup-"
	clonePrefix = "for-" // and a volume's id: the snapshot that exists while that clone is made
)

// plainName is short enough that a snapshot's id stays within CSI's 128 bytes.
var plainName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,56}$`)

// safeName turns any name into a part of a VDI's name or of a tag.
func safeName(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	return fmt.Sprintf("+%.20x", sha256.Sum256([]byte(name)))
}

// sourceVolume is the id of the volume that a snapshot was taken of. The cluster moves a snapshot
// to deleted/NAME/N when a new disk takes the name, but our snapshots must keep their ids.
func (v vdi) sourceVolume() string {
	if parts := strings.Split(v.Name, "/"); len(parts) == 3 && parts[0] == "deleted" && v.isOurSnapshot() {
		return parts[1]
	}
	return v.Name
}

func (v vdi) snapshotID() string { return v.sourceVolume() + ":" + v.Tag }

func (v vdi) isOurSnapshot() bool {
	return strings.HasPrefix(v.Tag, namePrefix) || strings.HasPrefix(v.Tag, groupPrefix)
}

// isOurVolume includes disks that were made by hand, while they are published.
func (v vdi) isOurVolume() bool {
	return !v.isSnapshot() && (strings.HasPrefix(v.Name, namePrefix) || len(v.nodes()) > 0)
}

func (v vdi) volumeID() string { return v.Name }

// pageRequest is any request for a list.
type pageRequest interface {
	GetStartingToken() string
	GetMaxEntries() int32
}

// page cuts one page out of a list. A token names the last id of the page before, so it stays valid
// while rows come and go.
func page(rows []vdi, id func(vdi) string, req pageRequest) (_ []vdi, next string, _ error) {
	const tokenPrefix = "after:"
	last, ok := strings.CutPrefix(req.GetStartingToken(), tokenPrefix)
	if !ok && last != "" {
		return nil, "", status.Errorf(codes.Aborted, "invalid token %q: start the list again", last)
	}
	most := int(req.GetMaxEntries())
	if most < 0 {
		return nil, "", invalid("max_entries is negative")
	}
	rows = slices.DeleteFunc(rows, func(v vdi) bool { return id(v) <= last })
	slices.SortFunc(rows, func(a, b vdi) int { return strings.Compare(id(a), id(b)) })
	if most == 0 || len(rows) <= most {
		return rows, "", nil
	}
	return rows[:most], tokenPrefix + id(rows[most-1]), nil
}

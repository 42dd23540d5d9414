package main

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Ids are Sheepdog's own addresses. Orchestrators store them, so their form must never change.
//
//	volume          [PREFIX]csi-NAME  a VDI
//	snapshot        VOLUME:csi-NAME   a VDI and a tag
//	group snapshot  csigroup-NAME     the tag of all its snapshots
//	node            NAME@CLUSTER      a machine, and the name of the cluster
const (
	namePrefix  = "csi-"
	groupPrefix = "csigroup-"
	clonePrefix = "for-" // and a volume's id: the snapshot that exists while that clone is made
)

// notInVolumeID are the characters that would make an id name something other than a VDI.
const notInVolumeID = ":/\x00"

// nameBytesMax keeps a snapshot's id within CSI's 128 bytes.
const nameBytesMax = 56

var plainName = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// safeName turns any name into a part of a file's name or of a tag.
func safeName(name string) string { return nameWithin(nameBytesMax, name) }

// nameWithin hashes a name that is not plain or too long. A hash has 41 bytes.
func nameWithin(bytes int, name string) string {
	if len(name) <= bytes && plainName.MatchString(name) {
		return name
	}
	return fmt.Sprintf("+%.20x", sha256.Sum256([]byte(name)))
}

// prefix stands before the names of new volumes. It is empty, or a tenant's name and a dot.
type prefix string

func (p prefix) check() error {
	if tenant, ok := strings.CutSuffix(string(p), "."); p != "" && (!ok || state.CheckTenantName(tenant) != nil) {
		return fmt.Errorf("invalid prefix %q: use a tenant's name and a dot, such as \"acme.\"", p)
	}
	return nil
}

// volumeID is the id of the volume with a name.
func (p prefix) volumeID(name string) string {
	return string(p) + namePrefix + nameWithin(nameBytesMax-len(p), name)
}

// hasVolume includes volumes from before the prefix was set, and disks that were made by hand while
// they are published.
func (p prefix) hasVolume(v vdi) bool {
	return !v.isSnapshot() && (strings.HasPrefix(strings.TrimPrefix(v.Name, string(p)), namePrefix) || len(v.nodes()) > 0)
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

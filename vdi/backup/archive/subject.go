package archive

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Locator is a Target that knows VDIs by their identity. A Target without it keeps backups under
// the VDIs' names.
type Locator interface {
	// Place says where the archive is kept, in eight hexadecimal digits.
	Place() string
	// Locate finds the backups of each VDI, or a place for its first one. It sets Key or Err.
	Locate(ctx context.Context, vdis []*Subject, warn func(string)) error
	// Bases are the backups that the next one may continue.
	Bases(ctx context.Context, v *Subject, report Report) ([]*Point, error)
	// Pin marks the points that must stay, whatever the rule says.
	Pin(v *Subject, points []*Point, keep []bool)
}

// Subject is a VDI that a run backs up, as it was when the run began.
type Subject struct {
	Name     string
	Key      string // what the Target's methods take as the disk
	Sequence uint64 // its next backup has a greater one
	Err      error  // why it cannot be backed up

	m     *state.Map
	work  *state.VDI
	snaps []*state.VDI
}

func newSubject(m *state.Map, name string) *Subject {
	v := &Subject{Name: name, Key: name, m: m}
	if v.work, v.Err = m.Lookup(name, ""); v.Err == nil {
		// At level 1 a name also has the snapshots of deleted VDIs.
		v.snaps = slices.DeleteFunc(m.Snapshots(name), func(s *state.VDI) bool { return s.Root != v.work.Root || s.RootGen != v.work.RootGen })
	}
	return v
}

// identities are all that the VDI is known to have had, the newest first.
func (v *Subject) identities() []string {
	list := []string{backup.Identity(v.m, v.work)}
	for _, s := range slices.Backward(v.snaps) {
		if id := backup.Identity(v.m, s); !slices.Contains(list, id) {
			list = append(list, id)
		}
	}
	for _, id := range formerIdentities(v.m, v.work) {
		if !slices.Contains(list, id) {
			list = append(list, id)
		}
	}
	return list
}

// formerIdentities are those that a working VDI had before restores in place.
func formerIdentities(m *state.Map, work *state.VDI) (list []string) {
	for _, disk := range work.Former {
		list = append(list, backup.Identity(m, &state.VDI{Disk: disk}))
	}
	return list
}

// snapshotOf returns the VDI's snapshot that a backup holds, or nil. The time tells snapshots apart
// whose origins are equal (state.Map.OriginOf).
func (v *Subject) snapshotOf(h *backup.Head) *state.VDI {
	for _, s := range v.snaps {
		if s.Frozen.Equal(h.Taken) && v.m.OriginOf(s) == h.Origin {
			return s
		}
	}
	return nil
}

// confirms reports whether a backup with one of the VDI's identities really is its own. A rescued
// cluster may give a new VDI the number of one that was lost. So after a rescue the VDI must have
// the backup's snapshot, or be older than the backup.
func (v *Subject) confirms(h *backup.Head) bool {
	cluster, _ := splitOrigin(h.Origin)
	older := func(s *state.VDI) bool { return s.Created.Before(h.Taken) }
	return v.snapshotOf(h) != nil || !v.sharesIdentity(h.Disk) && (cluster == v.m.Cluster || older(v.work) || slices.ContainsFunc(v.snaps, older))
}

// sharesIdentity reports whether another VDI, given by its name, has one of this one's identities.
// A mirror set that returns to a round gives the same identity to all its VDIs.
func (v *Subject) sharesIdentity(name string) bool {
	if name == v.Name || v.m.Working(name) == nil {
		return false
	}
	own := v.identities()
	return slices.ContainsFunc(newSubject(v.m, name).identities(), func(id string) bool { return slices.Contains(own, id) })
}

// firstIndex is the earliest place in the cluster's log at which the VDI is known to have existed.
func (v *Subject) firstIndex() uint64 {
	first := v.work.Disk
	for _, s := range v.snaps {
		first = min(first, s.Disk)
	}
	return first
}

// lives reports whether the VDI of a backup still exists in the cluster, under any name.
func lives(m *state.Map, h *backup.Head) bool {
	return slices.ContainsFunc(m.VDIs, func(v *state.VDI) bool {
		if v.State == state.Deleted || m.Outlived(v) {
			return false
		}
		if backup.Identity(m, v) == h.VDI || slices.Contains(formerIdentities(m, v), h.VDI) {
			return true
		}
		return v.Origin == "" && v.Frozen.Equal(h.Taken) && m.OriginOf(v) == h.Origin
	})
}

// splitOrigin returns the cluster of an origin, with what a rescue added, and the snapshot's Gen.
func splitOrigin(origin string) (cluster string, gen uint64) {
	cluster, rest, _ := strings.Cut(origin, "/")
	digits, _, _ := strings.Cut(rest, "/")
	gen, _ = strconv.ParseUint(digits, 10, 64)
	return cluster, gen
}

// pinOtherClusters keeps the last backup that each other cluster made. The VDI was restored from
// there, and its original may still be in use.
func (v *Subject) pinOtherClusters(points []*Point, keep []bool) {
	seen := map[string]bool{backup.ClusterOf(v.m.Cluster): true}
	for i, p := range slices.Backward(points) {
		if cluster := backup.ClusterOf(p.Head.Origin); !seen[cluster] {
			seen[cluster], keep[i] = true, true
		}
	}
}

// nameBytesMax leaves room in a VDI's or a folder's name for a number.
const nameBytesMax = 248

// numbered returns the n-th choice of a name: vm, vm.2, vm.3.
func numbered(name string, n int) string {
	if n == 1 {
		return name
	}
	return fmt.Sprintf("%s.%d", strings.ToValidUTF8(name[:min(len(name), nameBytesMax)], ""), n)
}

package mirror

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// standbyKeeps is how many rounds a standby keeps until the next transfer begins. The second one
// gives a person time to clone a snapshot that they have just listed.
const standbyKeeps = 2

// snapshotsOf returns the mirror snapshots of a working VDI, newest first.
func snapshotsOf(m *state.Map, set *state.MirrorSet, v *state.VDI) (list []*state.VDI) {
	for _, s := range slices.Backward(m.Snapshots(v.Name)) {
		if s.Mirror == set.Name {
			list = append(list, s)
		}
	}
	return list
}

// snapshotWith returns a working VDI's mirror snapshot with this origin, or nil.
func snapshotWith(m *state.Map, set *state.MirrorSet, v *state.VDI, origin string) *state.VDI {
	for _, s := range snapshotsOf(m, set, v) {
		if m.OriginOf(s) == origin {
			return s
		}
	}
	return nil
}

// carried returns the settings that a round takes from one site to the other. Each site decides on
// its own backups and guests (M8), and a standby takes no minutely snapshots.
func carried(settings map[string]string) map[string]string {
	settings = maps.Clone(settings)
	maps.DeleteFunc(settings, func(key, _ string) bool { return state.IsSiteSetting(key) })
	if rule := retain.WithoutMinutely(settings[state.SnapshotsSetting]); rule != "" {
		settings[state.SnapshotsSetting] = rule
	} else {
		delete(settings, state.SnapshotsSetting)
	}
	return settings
}

// digest summarizes what a round carries of a working VDI besides its blocks.
func digest(m *state.Map, v *state.VDI) string {
	h := backup.HeadOf(m, v, nil)
	sum := sha256.New()
	out := json.NewEncoder(sum)
	out.Encode(backup.Head{Disk: h.Disk, Size: h.Size, Shared: h.Shared, Encryption: h.Encryption, Settings: carried(h.Settings), Attributes: h.Attributes})
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}

// heldCopies describes a standby's VDIs to the other site.
func heldCopies(m *state.Map, set *state.MirrorSet) (list []manage.HeldCopy) {
	for _, v := range m.Members(set.Name) {
		pool := m.Destination(v)
		c := manage.HeldCopy{ID: v.MirrorID, Holds: m.Holds(v), Digest: digest(m, v), Copies: pool.Copies, Code: pool.Code}
		for _, s := range snapshotsOf(m, set, v) {
			c.Origins = append(c.Origins, m.OriginOf(s))
		}
		list = append(list, c)
	}
	return list
}

// surplus lists the mirror snapshots of a standby beyond the newest few of each copy, except those
// on which the next transfers build.
func surplus(m *state.Map, set *state.MirrorSet, keep int, next []*backup.Head) (list []state.VidGen) {
	for _, v := range m.Members(set.Name) {
		for i, s := range snapshotsOf(m, set, v) {
			needs := func(h *backup.Head) bool { return h.Base == m.OriginOf(s) || h.Origin == m.OriginOf(s) }
			if i >= keep && !m.MirrorKeeps(s) && !slices.ContainsFunc(next, needs) {
				list = append(list, state.VidGen{Vid: s.Vid, Gen: s.Gen})
			}
		}
	}
	return list
}

// told returns the part of a standby's record that the other site needs.
func told(set *state.MirrorSet) state.MirrorSet {
	t := *set
	t.Keep, t.Verified, t.Differs = "", time.Time{}, nil
	return t
}

// lostInRescue reports whether a copy holds a snapshot that the other cluster has lost in a rescue.
// cluster is that cluster's present identity, and h heads the copy's next stream.
func lostInRescue(held, cluster string, h *backup.Head) bool {
	then, _, _ := strings.Cut(held, "/")
	return then != cluster && backup.ClusterOf(then) == backup.ClusterOf(cluster) && held != h.Base && held != h.Origin
}

// layoutFor returns the layout for the copy of a VDI: that of the original, on drives of a class.
// If this cluster cannot hold that, it returns the cluster's default, and the error says why.
func layoutFor(m *state.Map, o manage.OfferedVDI, class string) (state.Layout, error) {
	l := state.Layout{Copies: max(1, o.Copies), Code: o.Code, Class: class}
	if err := cmp.Or(m.CheckLayout(l), m.CheckCopies(l.Copies), m.CheckClass(class, l.Copies)); err != nil {
		return m.Pool(m.DefaultPool).Layout(), err
	}
	return l, nil
}

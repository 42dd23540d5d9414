package archive

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Locate gives each VDI its folder.
func (d *Dir) Locate(_ context.Context, vdis []*Subject, warn func(string)) error {
	folders, err := d.Folders()
	if err != nil {
		return err
	}
	sequence, owned := lastSequence(folders), match(folders, vdis)
	for _, v := range vdis { // first, because this frees names
		if f := owned[v]; f != nil {
			v.Key = d.follow(f, v.Name)
			f.Key = v.Key
		}
	}
	if err := d.updateMarks(folders); err != nil {
		warn(fmt.Sprintf("could not record which backups the archive has: %v", err))
	}
	warnOfMissing(d, folders, warn)
	for _, v := range vdis {
		if v.Sequence = sequence; owned[v] != nil {
			continue
		}
		if v.Key, v.Err = d.newFolder(v.Name); v.Err == nil && v.Key != v.Name && !d.isRemoved(v.Name) {
			warn(fmt.Sprintf("%s holds the backups of another VDI, which stay. Those of %s go to %s", d.folder(v.Name), v.Name, d.folder(v.Key)))
		}
	}
	return nil
}

// lastSequence returns a number that no backup exceeds. The clock stands in for those that are
// missing or unreadable, which would otherwise count as the newest once they are put back.
func lastSequence(folders []*Folder) uint64 {
	sequence := uint64(max(time.Now().UnixMilli(), 0))
	for _, f := range folders {
		for _, p := range f.heads {
			sequence = max(sequence, p.Head.Sequence)
		}
	}
	return sequence
}

// match finds the folders that VDIs own.
func match(folders []*Folder, vdis []*Subject) map[*Subject]*Folder {
	owned, taken := map[*Subject]*Folder{}, map[*Folder]bool{}
	byIdentity, byOrigin := map[string][]*Folder{}, map[string][]*Folder{}
	for _, f := range slices.Backward(folders) {
		if h := f.latest(); h != nil && !f.isParent() {
			byIdentity[h.VDI], byOrigin[h.Origin] = append(byIdentity[h.VDI], f), append(byOrigin[h.Origin], f)
		}
	}
	for _, list := range byIdentity { // a folder that the VDI has left may have another name
		slices.SortStableFunc(list, func(a, b *Folder) int { return order(b.latest(), a.latest()) })
	}
	claim := func(v *Subject, list []*Folder, owns func(*backup.Head) bool) {
		for _, f := range list {
			if owned[v] == nil && !taken[f] && owns(f.latest()) {
				owned[v], taken[f] = f, true
			}
		}
	}
	for _, v := range vdis {
		for _, id := range v.identities() {
			claim(v, byIdentity[id], func(h *backup.Head) bool { return v.snapshotOf(h) != nil }) // see sharesIdentity
			claim(v, byIdentity[id], v.confirms)
		}
	}
	// Older backups have no identity, and a restored VDI has a new one. Either VDI has the snapshot
	// of the latest backup. A restored one continues only if it has taken the original's place.
	for _, v := range vdis {
		for _, s := range v.snaps {
			claim(v, byOrigin[v.m.OriginOf(s)], func(h *backup.Head) bool {
				return v.snapshotOf(h) == s && (s.Origin == "" || h.Disk == v.Name && !lives(v.m, h))
			})
		}
	}
	for _, f := range slices.Backward(folders) { // a VDI takes its folder back after a drill
		if len(vdis) == 0 || f.isParent() {
			continue
		}
		if h := f.forkedFrom(backup.ClusterOf(vdis[0].m.Cluster)); h != nil {
			for _, v := range vdis {
				claim(v, []*Folder{f}, func(*backup.Head) bool { return slices.Contains(v.identities(), h.VDI) && v.confirms(h) })
			}
		}
	}
	return owned
}

// follow renames the folder of a renamed VDI, and returns its key. The name is only for people, so
// a folder that cannot be renamed stays.
func (d *Dir) follow(f *Folder, name string) string {
	if f.Name == name || f.Key == name {
		return f.Key
	}
	for n := 1; numbered(name, n) != f.Key; n++ {
		key := numbered(name, n)
		if _, err := os.Lstat(d.folder(key)); err == nil || d.isRemoved(key) {
			continue
		}
		if os.Rename(d.folder(f.Key), d.folder(key)) != nil {
			break
		}
		os.Rename(marksOf(d.folder(f.Key)), marksOf(d.folder(key))) // or else updateMarks moves them
		durable.SyncDir(d.path)
		return key
	}
	return f.Key
}

// newFolder makes the folder for a VDI's first backup, or finds the one that an earlier run made.
func (d *Dir) newFolder(name string) (key string, err error) {
	stem := name
	for len(filepath.Base(d.folder(stem))) > 255 { // escaping has made it too long for a file name
		stem = strings.ToValidUTF8(stem[:len(stem)*3/4], "")
	}
	for n := 1; ; n++ {
		key = numbered(stem, n)
		f, err := d.read(key)
		if errors.Is(err, syscall.ENOTDIR) || d.isRemoved(key) || err == nil && (len(f.heads) > 0 || f.waiting && f.Name != name) {
			continue
		}
		if err == nil {
			err = os.MkdirAll(d.folder(key), 0o700)
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(d.folder(key), waitingFile), []byte(name), 0o600)
		}
		if err == nil {
			err = durable.SyncDir(d.path)
		}
		return key, fullDisk(d.path, err)
	}
}

// Bases are the backups that can be restored. It first verifies files that have changed.
func (d *Dir) Bases(ctx context.Context, v *Subject, report Report) ([]*Point, error) {
	f, err := d.read(v.Key)
	if err == nil {
		err = f.Verify(ctx, report)
	}
	return f.Points, err
}

// Pin keeps what may be the last backup of another VDI. Older releases put all VDIs of one name
// into one folder.
func (d *Dir) Pin(v *Subject, points []*Point, keep []bool) {
	v.pinOtherClusters(points, keep)
	if slices.Contains(keep, false) {
		d.pinBasesOfLost(v.Key, points, keep)
	}
	for i, p := range points {
		cluster, gen := splitOrigin(p.Head.Origin)
		continued := slices.ContainsFunc(points, func(q *Point) bool { return q.Head.Base == p.Head.Origin })
		if p.Head.VDI == "" && !continued && (cluster != v.m.Cluster || gen < v.firstIndex()) {
			keep[i] = true
		}
	}
}

// Place is a hash of the directory's path, followed by one of the mount point that it lies under.
func (d *Dir) Place() string { return place(d.path) }

func place(path string) string {
	abs, _ := filepath.Abs(path)
	mount, _ := filepath.EvalSymlinks(abs)
	for mount != filepath.Dir(mount) && device(filepath.Dir(mount)) == device(mount) {
		mount = filepath.Dir(mount)
	}
	a, b := sha256.Sum256([]byte(abs)), sha256.Sum256([]byte(mount))
	return fmt.Sprintf("%x%x", a[:2], b[:2])
}

func device(path string) uint64 {
	var st syscall.Stat_t
	syscall.Stat(path, &st)
	return uint64(st.Dev)
}

// ErrUnmounted says that a directory is probably a mount point without its file system.
var ErrUnmounted = missingf("it holds no archive, and earlier runs found another file system there")

// CheckNew is called before Write. If the directory holds no archive yet, it looks in the cluster
// for snapshots of earlier runs to this path. It returns ErrUnmounted if these found the path under
// another mount point, and a warning if it cannot tell.
func CheckNew(path string, m *state.Map) (warning string, err error) {
	if _, err := os.Stat(path); err != nil {
		return "", err
	}
	if info, err := os.Stat(filepath.Join(path, idFile)); err == nil && info.Size() > 0 {
		return "", nil
	}
	here, doubt, moved := place(path), false, false
	for _, v := range m.VDIs {
		parts := ownTag.FindStringSubmatch(v.Tag)
		if parts == nil || v.State != state.Frozen || backup.ClusterOf(m.OriginOf(v)) != backup.ClusterOf(m.Cluster) {
			continue
		}
		there := parts[1] // "": of an older release
		samePath := strings.HasPrefix(there, here[:4])
		doubt, moved = doubt || samePath || there == "", moved || samePath && there != here
	}
	if moved {
		return "", ErrUnmounted
	}
	if doubt {
		warning = fmt.Sprintf("%s holds no archive, so this run begins a new one. If there should be one, check that its file system is mounted", path)
	}
	return warning, nil
}

package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// After a rescue or a force a cluster may lack its last changes, and then a backup holds the only
// copy of them. Only the first run afterwards can tell, because it deletes the snapshot that shows
// it. So that run marks the backup, and the rule spares marked backups.

const (
	// keptSuffix ends the name of a marked file.
	keptSuffix = "-kept" + fileSuffix
	// keptAttribute of a copy lists the origins of its marked snapshots, separated by spaces.
	keptAttribute = "sheep-backup-kept"
)

// marker is a Target that can mark backups.
type marker interface {
	marked(v *Subject, p *Point) bool
	// mark returns the command that restores the backup.
	mark(ctx context.Context, v *Subject, p *Point) (command string, err error)
}

// keepLost marks a VDI's newest backup if it was made before a rescue, and the rescued cluster
// lacks its snapshot, or if that snapshot was altered since.
func (r *Run) keepLost(ctx context.Context, v *Subject, points []*Point) error {
	to, ok := r.To.(marker)
	if !ok || len(points) == 0 {
		return nil
	}
	p := points[len(points)-1]
	cluster, _ := splitOrigin(p.Head.Origin)
	what, next := "writes that the rescue lost", ""
	altered := slices.ContainsFunc(v.snaps, func(s *state.VDI) bool {
		return s.Altered != 0 && s.Frozen.Equal(p.Head.Taken) && state.Unaltered(v.m.OriginOf(s)) == state.Unaltered(p.Head.Origin)
	})
	if altered {
		what, next = "data that the cluster has lost since", ". Its snapshot may have changed, so no later backup builds on it"
	}
	if !altered && state.RescueFrom(v.m.Rescues, cluster) == nil || v.snapshotOf(p.Head) != nil || to.marked(v, p) {
		return nil
	}
	command, err := to.mark(ctx, v, p)
	if err != nil {
		return fmt.Errorf("keep the last backup from before the loss: %w", err)
	}
	r.warn(fmt.Sprintf("%s: the backup of %s may hold %s. It stays until you remove it, and %s restores it%s",
		v.Name, stamp(p.Head.Taken), what, command, next))
	return nil
}

// pinMarked keeps the backups that keepLost has marked.
func (r *Run) pinMarked(v *Subject, points []*Point, keep []bool) {
	if to, ok := r.To.(marker); ok {
		for i, p := range points {
			keep[i] = keep[i] || to.marked(v, p)
		}
	}
}

func (d *Dir) marked(_ *Subject, p *Point) bool { return strings.HasSuffix(p.File, keptSuffix) }

func (d *Dir) mark(_ context.Context, v *Subject, p *Point) (string, error) {
	stem := strings.TrimSuffix(p.File, fileSuffix)
	for { // two backups have one time if a clock was set back
		if _, err := os.Lstat(stem + keptSuffix); err != nil {
			break
		}
		stem += "-2"
	}
	if err := os.Rename(p.File, stem+keptSuffix); err != nil {
		return "", err
	}
	os.Rename(verdictFile(p.File), verdictFile(stem+keptSuffix)) // without it the file is verified again
	command := backup.Suggest("backup restore", []string{d.path, v.Key + "/", lostName(v)}, "--at", stamp(p.Head.Taken))
	return command, durable.SyncDir(filepath.Dir(p.File))
}

// keptOrigins are those of a copy's marked snapshots.
func (c *Cluster) keptOrigins(v *Subject) []string {
	work := c.To.Client.Map().Working(v.Key)
	if work == nil {
		return nil
	}
	list, _ := work.Attribute([]byte(keptAttribute))
	return strings.Fields(string(list))
}

func (c *Cluster) marked(v *Subject, p *Point) bool {
	return slices.Contains(c.keptOrigins(v), p.Head.Origin)
}

func (c *Cluster) mark(ctx context.Context, v *Subject, p *Point) (string, error) {
	list := strings.Join(append(c.keptOrigins(v), p.Head.Origin), " ")
	set := &state.SetVDI{Name: v.Key, Attributes: []state.Attribute{{Key: []byte(keptAttribute), Value: []byte(list)}}}
	r, err := c.admin().Do(ctx, state.Command{SetVDI: set})
	if err == nil {
		_, err = c.To.Client.WaitMap(ctx, r.Index)
	}
	command := backup.Suggest("vdi clone", []string{v.Key, lostName(v)}, "-s", cmp.Or(p.Head.Tag, fmt.Sprint(p.Head.Number)))
	return c.Access.Direct(errors.New(command)).Error(), c.Access.Direct(err)
}

// lostName is the name that a message suggests for the restored backup.
func lostName(v *Subject) string {
	name := strings.Join(strings.Fields(v.Name), "-") // a new name has no spaces
	return strings.ToValidUTF8(name[:min(len(name), nameBytesMax)], "") + "-lost"
}

package archive

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Cluster keeps backups as snapshots in another cluster. Its disks have the same names.
type Cluster struct {
	To     backup.Target
	Access backup.Access // for the commands that errors suggest
	id     string
}

// NewCluster returns a target. It refuses the cluster that the disks are in.
func NewCluster(to backup.Target, from *state.Map) (*Cluster, error) {
	m := to.Client.Map()
	if !m.Formatted() {
		return nil, state.ErrUnformatted
	}
	if m.Cluster == from.Cluster {
		return nil, errors.New("the source and the target are the same cluster: `sheep vdi set NAME snapshots=RULE` keeps snapshots within a cluster")
	}
	return &Cluster{To: to, id: fmt.Sprintf("%x", sha256.Sum256([]byte(backup.ClusterOf(m.Cluster))))[:6]}, nil
}

func (c *Cluster) ID() string { return c.id }

func (c *Cluster) admin() staging.Cluster {
	return staging.On(c.To.Client, c.To.Propose)
}

// Points are the restored snapshots of a copy. Those that were taken of it there are no backups.
func (c *Cluster) Points(ctx context.Context, disk string) (list []*Point, err error) {
	_, m, err := c.To.Client.Lookup(ctx, disk, "")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, c.Access.Direct(err)
	}
	for _, v := range m.Snapshots(disk) {
		if v.Origin != "" {
			list = append(list, pointOf(m, v))
		}
	}
	return list, nil
}

func pointOf(m *state.Map, v *state.VDI) *Point {
	h := &backup.Head{Disk: v.Name, Tag: v.Tag, Number: v.SnapID, Size: v.Size, Taken: v.Frozen, Origin: m.OriginOf(v)}
	if parent := parentIn(m, v); parent != nil {
		h.Base, h.Parent = parent.Origin, parent.Origin
	}
	return &Point{Head: h}
}

// Put transfers a snapshot, or continues the transfer that an earlier run began.
func (c *Cluster) Put(ctx context.Context, disk string, src *backup.Source, report Report) (*Point, error) {
	to := c.To
	to.Report, to.Parent = report, c.parent(src.Head.Parent)
	if isParentKey(disk) {
		src.Head.Attributes = []state.Attribute{{Key: []byte(parentAttribute), Value: []byte(src.Head.VDI + " " + src.Head.Disk)}}
	}
	x := &backup.Transfer{Head: src.Head, Open: src.Stream}
	err := to.Receive(ctx, disk, x, !isParentKey(disk))
	if errors.Is(err, backup.ErrThere) {
		err = nil
	}
	if err != nil && !errors.Is(err, backup.ErrSnapshotOnly) {
		return nil, c.Access.Direct(err)
	}
	return &Point{Head: src.Head, Bytes: x.Bytes}, c.Access.Direct(err)
}

// Thin deletes snapshots that runs for this cluster sent. The cluster merges what others need.
func (c *Cluster) Thin(ctx context.Context, disk string, points []*Point, keep []bool) (left int, err error) {
	if isParentKey(disk) && !slices.Contains(keep, true) {
		return 0, c.Access.Direct(purge(ctx, &c.To, staging.Newest(ctx, c.To.Client), disk))
	}
	left = len(points)
	for i, p := range points {
		v, _ := c.To.Client.Map().Lookup(disk, p.Head.Tag)
		stays := keep[i] || v.Protected()
		if stays || v == nil || !c.sent(v) {
			continue
		}
		if err := c.admin().Discard(ctx, v); err != nil {
			return left, c.Access.Direct(err)
		}
		left--
	}
	return left, nil
}

package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// A Cluster keeps each parent as the snapshot of a VDI that is named by its key, and the copies of
// clones are clones of that. Each note is a VDI too, padded with zeros.

// parentAttribute of a parent's VDI holds "IDENTITY NAME" of the VDI that it was taken of.
const parentAttribute = "sheep-backup-parent-of"

// noteBytesMax bounds what is read of a VDI that has a note's name.
const noteBytesMax = 1 << 30

var errAlteredCopy = errors.New("a forced recovery of the cluster that keeps the backups may have changed it")

// parent returns the snapshot that holds a parent, or nil.
func (c *Cluster) parent(origin string) *state.VDI {
	for _, v := range c.To.Client.Map().Snapshots(ParentKey(origin)) {
		if v.Origin == origin && v.Altered == 0 {
			return v
		}
	}
	return nil
}

// parentIn returns the newest parent that a snapshot of a copy descends from, or nil.
func parentIn(m *state.Map, v *state.VDI) *state.VDI {
	for a := range ancestors(m, v) {
		if isParentKey(a.Name) && a.Origin != "" {
			return a
		}
	}
	return nil
}

// takesParent: a copy that exists cannot become the clone of another snapshot.
func (c *Cluster) takesParent(key, origin string) bool {
	m := c.To.Client.Map()
	work := m.Working(key)
	if work == nil {
		return true
	}
	parent := parentIn(m, work)
	return parent != nil && parent.Origin == origin && parent.Altered == 0
}

// Folders has one folder for each copy, with the snapshots that runs have sent.
func (c *Cluster) Folders() (list []*Folder, err error) {
	m := c.To.Client.Map()
	for _, w := range m.VDIs {
		if m.Working(w.Name) != w {
			continue
		}
		f := &Folder{Key: w.Name, Name: w.Name}
		id, name := backup.Original(w), w.Name
		if f.isParent() {
			of, _ := w.Attribute([]byte(parentAttribute))
			id, name, _ = strings.Cut(string(of), " ")
		}
		for _, v := range m.Snapshots(w.Name) {
			if v.Origin != "" && (c.sent(v) || f.isParent()) {
				p := pointOf(m, v)
				if p.Head.Disk = name; f.isParent() || backup.ClusterOf(id) == p.Cluster() { // the copy may have followed another
					p.Head.VDI = id
				}
				if f.heads = append(f.heads, p); v.Altered != 0 {
					f.lost = append(f.lost, loss{point: p, taken: v.Frozen, err: fmt.Errorf("%s: %w", v.Address(), errAlteredCopy)})
					continue
				}
				f.Points = append(f.Points, p)
			}
		}
		if len(f.heads) > 0 {
			list = append(list, f)
		}
	}
	slices.SortFunc(list, func(a, b *Folder) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// Stream reads a snapshot of a copy. The stream has the settings that the copy has now.
func (c *Cluster) Stream(ctx context.Context, w io.Writer, f *Folder, p *Point) error {
	snaps := staging.Newest(ctx, c.To.Client).Snapshots(f.Key)
	i := slices.IndexFunc(snaps, func(v *state.VDI) bool { return v.Origin == p.Head.Origin && v.Altered == 0 })
	if i < 0 {
		return fmt.Errorf("%s: %w", p.Head.Name(), errChanged)
	}
	src, err := backup.OpenSince(ctx, c.To.Client, snaps[i], c.parent(p.Head.Parent))
	if err != nil {
		return c.Access.Direct(err)
	}
	defer src.Close(context.WithoutCancel(ctx))
	h := src.Head
	h.Parent, h.Disk, h.VDI = h.Base, p.Head.Disk, p.Head.VDI
	h.Attributes = slices.DeleteFunc(h.Attributes, func(a state.Attribute) bool {
		return string(a.Key) == keptAttribute || string(a.Key) == parentAttribute
	})
	out, err := backup.NewWriter(w, h)
	if err != nil {
		return err
	}
	return src.Save(ctx, out, func(uint64, uint64) {})
}

func (c *Cluster) NoteNames(ctx context.Context) (names []string, err error) {
	m := staging.Newest(ctx, c.To.Client)
	for _, v := range m.VDIs {
		if name, ok := strings.CutPrefix(v.Name, state.BackupNotePrefix); ok && m.Working(v.Name) == v {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

func (c *Cluster) ReadNote(ctx context.Context, name string) ([]byte, error) {
	d, err := c.To.Client.Open(ctx, state.BackupNotePrefix+name, "", client.OpenOptions{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer staging.Close(ctx, d)
	b := make([]byte, min(d.Size(), noteBytesMax))
	if _, err := vdi.NewStream(ctx, d).ReadAt(b, 0); err != nil {
		return nil, err
	}
	return bytes.TrimRight(b, "\x00"), nil
}

// WriteNote stores a note, whose body is text.
func (c *Cluster) WriteNote(ctx context.Context, name string, body []byte) error {
	note := &staging.Disk{Cluster: c.admin(), Name: state.BackupNotePrefix + name}
	return note.Make(ctx, uint64(len(body)), 0, func(ctx context.Context, d *client.Disk) error {
		_, err := vdi.NewStream(ctx, d).WriteAt(body, 0)
		return err
	})
}

func (c *Cluster) DeleteNote(ctx context.Context, name string) error {
	return purge(ctx, &c.To, c.To.Client.Map(), state.BackupNotePrefix+name)
}

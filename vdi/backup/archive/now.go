package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// beginsMax is how many VDIs Plan.Restore creates at a time if their data follows later.
const beginsMax = 16

// Now restores VDIs that can be used before their data has arrived (docs/design/fills.md). Its
// methods create the VDIs, and Filler.Wait completes them.
type Now struct {
	From Archive
	// Source and Options are how a command line names and opens the archive.
	Source  string
	Options []string
	Filler  *fill.Filler
	// Ended is told the outcome of each fill. It may be called concurrently.
	Ended func(layer *state.VDI, err error)

	mu    sync.Mutex
	added map[state.VidGen]bool
	all   []*Folder // nil: they have to be listed
	// unheld reports, once, that the archive cannot be written.
	unheld sync.Once
}

// Restore is like the function Restore. If the VDI exists and is incomplete, it continues that.
func (n *Now) Restore(ctx context.Context, to *backup.Target, disk string, at time.Time, name string) (*backup.Head, error) {
	m, err := staging.On(to.Client, to.Propose).Fillable(ctx)
	if err != nil {
		return nil, err
	}
	if fills := m.FillsOf(name); len(fills) > 0 {
		l, err := n.top(fills)
		if err != nil {
			return nil, err
		}
		parent := func(v *state.VDI) bool { return v.Fill.Backup == disk && at.Equal(Latest) } // as the status names it
		if h := l.Point.Head; !l.Folder.IsParent() && !means(n.From, disk, at, l) && !slices.ContainsFunc(fills, parent) {
			return nil, refusef("%s is being restored from another backup, that of %s taken at %s: %s continues it",
				name, h.Disk, stamp(h.Taken), "`"+fills[0].Fill.Command(name)+"`")
		}
		return l.Point.Head, n.resume(ctx, to, name)
	}
	f, p, err := Choose(n.From, disk, at, backup.ClusterOf(m.Cluster))
	if err != nil {
		return nil, err
	}
	if err = n.begin(ctx, to, Link{f, p}, name); err == nil && to.Warn != nil {
		warnOfRedundancy(to, p.Head, name)
	}
	return p.Head, err
}

// top returns the backup of the newest of a VDI's fills. The others are those of its parents.
func (n *Now) top(fills []*state.VDI) (Link, error) {
	return n.find(slices.MaxFunc(fills, func(a, b *state.VDI) int { return cmp.Compare(a.Gen, b.Gen) }))
}

func refusef(format string, args ...any) error {
	return &kindError{fmt.Errorf(format, args...), fs.ErrExist}
}

// means reports whether a name and a time may stand for a backup. Without a time they stand for any
// of the VDI's backups, since runs may have added newer ones.
func means(a Archive, disk string, at time.Time, l Link) bool {
	if !at.Equal(Latest) {
		_, p, err := Choose(a, disk, at, l.Folder.cluster())
		return err == nil && p.Head.Origin == l.Point.Head.Origin
	}
	return disk == l.Point.Head.Disk || disk == l.Folder.Name || disk == l.Folder.Key+"/"
}

// find returns the backup from which a fill was begun, even if damage has been found in it since.
func (n *Now) find(layer *state.VDI) (Link, error) {
	for try := 0; try < 2 && layer.Fill.Backup != ""; try++ {
		all, err := n.folders(try > 0)
		if err != nil {
			return Link{}, err
		}
		var found []Link
		for _, f := range all {
			for _, p := range f.Points {
				if p.Head.Origin == layer.Fill.Identity {
					found = append(found, Link{f, p})
				}
			}
		}
		if len(found) > 0 { // a parent may be a VDI's own backup too
			own := slices.IndexFunc(found, func(l Link) bool { return !l.Folder.IsParent() })
			return found[max(own, 0)], nil
		}
	}
	return Link{}, refusef("%s is being filled from %s, and this archive does not have that data", layer.Name, layer.Fill.Source)
}

// folders lists the archive once for all VDIs, and again to include the damaged backups.
func (n *Now) folders(damaged bool) (_ []*Folder, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if damaged {
		n.From.TryDamaged()
	}
	if n.all == nil || damaged {
		n.all, err = n.From.Folders()
	}
	return n.all, err
}

// open opens a backup. It follows files that a run merges meanwhile.
func (n *Now) open(ctx context.Context, l Link) (*Image, error) {
	for {
		all, err := n.folders(false)
		if err != nil {
			return nil, err
		}
		if im, err := openLink(ctx, n.From, all, l); !errors.Is(err, errChanged) {
			return im, err
		}
		n.mu.Lock()
		again, err := reread(n.From, []Link{l})
		n.all = nil
		n.mu.Unlock()
		if err = cmp.Or(err, wait.Sleep(ctx, busyPause)); err != nil {
			return nil, err
		}
		l = again[0]
	}
}

// resume continues the fills of a VDI.
func (n *Now) resume(ctx context.Context, to *backup.Target, name string) error {
	m := to.Client.Map()
	for _, layer := range m.FillsOf(name) {
		if !n.claim(layer) {
			continue
		}
		l, err := n.find(layer)
		if err != nil {
			return err
		}
		if work := m.Working(name); backup.Unfinished(work) && work.Parent == layer.Vid {
			if _, err := to.BeginFill(ctx, name, l.Point.Head, state.Fill{}); !errors.Is(err, backup.ErrThere) {
				return err
			}
		}
		im, err := n.open(ctx, l)
		if err != nil {
			return err
		}
		parent := m.VDI(layer.Parent)
		src, err := n.source(ctx, im, parent != nil && m.OriginOf(parent) == im.Head.Parent && im.Inherits())
		if err != nil {
			im.Close()
			return err
		}
		if parent != nil && src.Changes == nil { // the backup was stored again without that parent
			src.Data = layer.Fill.Pending
		}
		if err := n.add(ctx, to, layer, src, im); err != nil {
			return err
		}
	}
	return nil
}

// claim reports whether a layer is new to n. Clones share the fill of their parent.
func (n *Now) claim(layer *state.VDI) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	key := state.VidGen{Vid: layer.Vid, Gen: layer.Gen}
	if n.added == nil {
		n.added = map[state.VidGen]bool{}
	}
	fresh := !n.added[key]
	n.added[key] = true
	return fresh
}

// begin creates a VDI. It becomes a clone of to.Parent if it can.
func (n *Now) begin(ctx context.Context, to *backup.Target, l Link, name string) error {
	im, err := n.open(ctx, l)
	if err != nil {
		return err
	}
	target, m := *to, to.Client.Map()
	if target.Final = true; target.Parent != nil && (!im.Inherits() || m.TransferOf(target.Parent.Root) != nil) {
		target.Parent, target.Adopt = nil, nil
	}
	var layer *state.VDI
	src, err := n.source(ctx, im, target.Parent != nil)
	if err == nil {
		n.hold(ctx, to, src.Identity)
		layer, err = target.BeginFill(ctx, name, im.Head, state.Fill{Source: n.Source, Backup: im.Head.Disk, Options: n.Options, Identity: src.Identity, Pending: src.Pending()})
	}
	if layer == nil {
		im.Close()
		if n.release(ctx, to, im.Head.Origin); err != nil {
			return err
		}
		return n.resume(ctx, to, name)
	}
	n.claim(layer)
	return errors.Join(err, n.add(ctx, to, layer, src, im), n.resume(ctx, to, name)) // an earlier command may have begun its parent
}

// add hands a fill to the Filler, and with it the image.
func (n *Now) add(ctx context.Context, to *backup.Target, layer *state.VDI, src *fill.Source, im *Image) error {
	n.hold(ctx, to, src.Identity) // again: a run may have found it before the fill existed
	err := n.Filler.Add(layer, src, func(err error) {
		im.Close()
		n.release(ctx, to, src.Identity)
		n.Ended(layer, err)
	})
	if err != nil {
		im.Close()
	}
	return err
}

func (n *Now) hold(ctx context.Context, to *backup.Target, origin string) {
	if err := placeHold(ctx, n.From, to.Client.Map(), origin); err != nil && ctx.Err() == nil && to.Warn != nil {
		n.unheld.Do(func() {
			to.Warn(fmt.Sprintf("the backups cannot be marked as in use, so let no backup run delete them until the restore is complete: %v", err))
		})
	}
}

// release ends the hold unless a fill needs it. If that fails, the cluster's next run does it.
func (n *Now) release(ctx context.Context, to *backup.Target, origin string) {
	if ctx.Err() == nil {
		m := staging.Newest(ctx, to.Client)
		releaseHold(ctx, n.From, m, holdName(m, origin))
	}
}

// source describes an image for the Filler. With clone, the fill lies on the image's parent.
func (n *Now) source(ctx context.Context, im *Image, clone bool) (*fill.Source, error) {
	data, err := im.Data(ctx, clone)
	src := &fill.Source{Name: n.Source, Identity: im.Head.Origin, Options: n.Options, Data: data}
	src.Open.Ciphertext = true
	src.Read = func(ctx context.Context, object uint32) ([]byte, error) {
		data, err := im.Object(ctx, object)
		return data, forFiller(err)
	}
	if clone {
		src.Changes = func(ctx context.Context, object uint32) ([]byte, []bool, error) {
			data, inherited, err := im.Changes(ctx, object)
			return data, inherited, forFiller(err)
		}
	}
	return src, err
}

func forFiller(err error) error {
	if errors.Is(err, backup.ErrDamaged) {
		return &kindError{err, fill.ErrDamaged}
	}
	return err
}

// resumeAll continues the fills of a plan's VDIs, and returns the outcome for each that has any.
func (n *Now) resumeAll(ctx context.Context, to *backup.Target, items []*Item) map[*Item]error {
	outcomes := map[*Item]error{}
	var running errgroup.Group
	running.SetLimit(beginsMax)
	for _, it := range items {
		fills := to.Client.Map().FillsOf(it.Name)
		if slices.ContainsFunc(fills, func(v *state.VDI) bool { return v.Fill.Backup != "" }) {
			running.Go(func() error {
				err := n.resume(ctx, to, it.Name)
				if l, missing := n.top(fills); missing == nil && it.Folder != nil && l.Folder.Key == it.Folder.Key {
					it.Link = l // the plan may have chosen another backup
				}
				n.mu.Lock()
				defer n.mu.Unlock()
				outcomes[it] = err
				return nil
			})
		}
	}
	running.Wait()
	return outcomes
}

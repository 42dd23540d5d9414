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
	continued, snapshots := CutSnapshots(name)
	if Incomplete(m, name) {
		l, err := n.admit(to, m, continued, request{disk: disk, at: at})
		if err != nil {
			return nil, err
		}
		return l.Point.Head, n.resume(ctx, to, continued)
	}
	if snapshots {
		return nil, missingf("%s is not being restored", name)
	}
	links, err := chooseLinks(ctx, n.From, disk, at, backup.ClusterOf(m.Cluster), m, to.Warn)
	if err != nil {
		return nil, err
	}
	f, p := links[len(links)-1].Folder, links[len(links)-1].Point
	defer holdFor(ctx, n.From, nil, p.Head.Origin)() // until the fill has its own
	if err = n.begin(ctx, to, Link{f, p}, name, !at.Equal(Latest)); err != nil {
		return p.Head, err
	}
	if to.Warn != nil {
		warnOfRedundancy(to, p.Head, name)
	}
	recordRestored(ctx, to, p.Head, name)
	for _, left := range m.FillsOf(name) { // those of a deleted VDI's snapshots
		if now := to.Client.Map().VDI(left.Vid); now != nil && left.Fill.Identity == p.Head.Origin {
			err = errors.Join(err, n.resume(ctx, to, now.Name))
		}
	}
	return p.Head, err
}

func byGen(a, b *state.VDI) int { return cmp.Compare(a.Gen, b.Gen) }

func refusef(format string, args ...any) error {
	return &kindError{fmt.Errorf(format, args...), fs.ErrExist}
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
			own := slices.IndexFunc(found, func(l Link) bool { return !l.Folder.isParent() })
			return found[max(own, 0)], nil
		}
	}
	return Link{}, refusef("%s is being filled from %s, and this archive does not have that backup; if one here has the same data, "+
		"export it with `sheep backup serve`, and run `sheep vdi import --now --same-data EXPORT %s`; or, %s",
		layer.Name, layer.Fill.Source, backup.Quote(layer.Name), ToReplace(layer.Name))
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
	all, err := n.folders(false)
	if err != nil {
		return nil, err
	}
	links, err := Lineage(all, l.Folder, l.Point)
	if err != nil {
		return nil, err
	}
	return openLinks(ctx, serialized{n.From, &n.mu}, links)
}

// serialized is an archive whose listing waits for a concurrent TryDamaged.
type serialized struct {
	Archive
	mu *sync.Mutex
}

func (s serialized) Folders() ([]*Folder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Archive.Folders()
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
		im, err := n.openWithin(ctx, l)
		if err != nil {
			return err
		}
		parent := m.VDI(layer.Parent)
		src, h, err := n.source(ctx, l, im, parent != nil && m.OriginOf(parent) == im.Head.Parent && im.Inherits())
		if err != nil {
			h.Close()
			return err
		}
		src.Options = n.optionsWith(pinOf(layer.Fill))
		if parent != nil && src.Changes == nil { // the backup was stored again without that parent
			src.Data = layer.Fill.Pending
		}
		if err := n.add(ctx, to, layer, src, h); err != nil {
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

// begin creates a VDI. It becomes a clone of to.Parent if it can. timed says that the command
// names a time.
func (n *Now) begin(ctx context.Context, to *backup.Target, l Link, name string, timed bool) error {
	im, err := n.openWithin(ctx, l)
	if err != nil {
		return err
	}
	target, m := *to, to.Client.Map()
	if target.Parent != nil && (!im.Inherits() || m.TransferOf(target.Parent.Root) != nil) {
		target.Parent, target.Adopt = nil, nil
	}
	var layer *state.VDI
	src, h, err := n.source(ctx, l, im, target.Parent != nil)
	if timed {
		src.Options = n.optionsWith(pinFor(im.Head.Taken))
	}
	if err == nil {
		n.hold(ctx, to, src.Identity)
		layer, err = target.BeginFill(ctx, name, im.Head, state.Fill{Source: n.Source, Backup: im.Head.Disk, Options: src.Options, Identity: src.Identity, Pending: src.Pending()})
	}
	if layer == nil {
		h.Close()
		if n.release(ctx, to, im.Head.Origin); err != nil {
			return err
		}
		return n.resume(ctx, to, name)
	}
	n.claim(layer)
	return errors.Join(err, n.add(ctx, to, layer, src, h), n.resume(ctx, to, name)) // an earlier command may have begun its parent
}

// add hands a fill to the Filler, and with it the image.
func (n *Now) add(ctx context.Context, to *backup.Target, layer *state.VDI, src *fill.Source, h *fill.Handle[*Image]) error {
	n.hold(ctx, to, src.Identity) // again: a run may have found it before the fill existed
	err := n.Filler.Add(layer, src, func(err error) {
		h.Close()
		n.release(ctx, to, src.Identity)
		n.Ended(layer, err)
	})
	if err != nil {
		h.Close()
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

// resumeAll continues the fills of a plan's VDIs, and returns the outcome for each that has any.
func (n *Now) resumeAll(ctx context.Context, to *backup.Target, p *Plan) map[*Item]error {
	outcomes, m := map[*Item]error{}, to.Client.Map()
	var running errgroup.Group
	running.SetLimit(beginsMax)
	notes, _ := n.From.NoteNames(ctx)
	for _, it := range p.Items {
		restores := slices.ContainsFunc(m.FillsOf(it.Name), func(v *state.VDI) bool { return v.Fill.Backup != "" })
		if !restores || !Incomplete(m, it.Name) {
			// The last command may have died between the end of this fill and that of its hold.
			if it.Point != nil && m.Working(it.Name) != nil && hasHold(notes, it.Point.Head.Origin) {
				n.release(ctx, to, it.Point.Head.Origin)
			}
			continue
		}
		running.Go(func() error {
			q := request{disk: it.Name, at: p.at}
			if it.Folder != nil {
				q.disk = it.Folder.Key + "/"
			}
			if it.Point != nil {
				q.head = it.Point.Head
			}
			l, err := n.admit(to, m, it.Name, q)
			if err == nil {
				if err = n.resume(ctx, to, it.Name); it.Folder != nil && l.Folder.Key == it.Folder.Key {
					it.Link = l // the plan may have chosen a newer backup
				}
			}
			n.mu.Lock()
			defer n.mu.Unlock()
			outcomes[it] = err
			return nil
		})
	}
	running.Wait()
	return outcomes
}

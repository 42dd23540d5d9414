package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// disk is all that the source has under one name.
type disk struct {
	name      string           // here
	snapshots []sheepdog.Inode // oldest first
	working   *sheepdog.Inode  // nil: it was deleted
	problem   error            // why it cannot be imported
}

// unfinished is the disk's name until it is whole.
func (d *disk) unfinished() string { return d.name + state.ImportSuffix }

// catalog has the source's inodes by vid. Those of deleted VDIs still name their parents.
type catalog map[uint32]sheepdog.Inode

// readCatalog also returns the errors of inodes that the source has lost.
func readCatalog(ctx context.Context, from *sheepdog.Client) (c catalog, lost []error, err error) {
	vids, err := from.Vids(ctx)
	if err != nil {
		return nil, nil, err
	}
	c = catalog{}
	for _, vid := range vids {
		switch n, err := from.Inode(ctx, vid); {
		case errors.Is(err, sheepdog.NoObject), errors.Is(err, sheepdog.IOError):
			lost = append(lost, fmt.Errorf("the inode of VDI %06x: %w", vid, err))
		case err != nil:
			return nil, nil, err
		case n.Vid == vid:
			c[vid] = n
		case n.Name != "" && (n.Frozen == 0 || !slices.Contains(vids, n.Vid)): // our server lists some snapshots twice
			lost = append(lost, fmt.Errorf("the inode of VDI %06x is damaged", vid))
		}
	}
	return c, lost, nil
}

// parent is the nearest snapshot beneath a VDI that is not deleted.
func (c catalog) parent(n sheepdog.Inode) (sheepdog.Inode, bool) {
	for range len(c) { // damaged inodes may form a circle
		var ok bool
		if n, ok = c[n.Parent]; !ok || n.Name != "" && n.Frozen != 0 {
			return n, ok
		}
	}
	return n, false
}

// disks lists the disks. A clone comes after the disk of its snapshot.
func (c catalog) disks() []*disk {
	states := map[string][]sheepdog.Inode{}
	for _, n := range c {
		if n.Name != "" {
			states[n.Name] = append(states[n.Name], n)
		}
	}
	names := slices.Sorted(maps.Keys(states))
	taken := map[string]int{}
	for _, name := range names {
		taken[localName(name)]++
	}
	var list []*disk
	var add func(name string)
	add = func(name string) {
		all, waiting := states[name]
		if !waiting {
			return
		}
		delete(states, name)
		d := newDisk(all)
		if d.name != name && taken[d.name] > 1 {
			d.problem = fmt.Errorf("%q would get the name of another VDI: give it one with `sheep vdi import`", name)
		}
		if parent, ok := c.parent(all[0]); ok {
			add(parent.Name)
		}
		list = append(list, d)
	}
	for _, name := range names {
		add(name)
	}
	return list
}

// newDisk sorts the states of one name.
func newDisk(all []sheepdog.Inode) *disk {
	slices.SortFunc(all, func(a, b sheepdog.Inode) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Vid, b.Vid))
	})
	d := &disk{name: localName(all[0].Name)}
	for _, n := range all {
		switch {
		case n.Frozen != 0:
			d.snapshots = append(d.snapshots, n)
		case d.working != nil:
			d.problem = fmt.Errorf("the source has two working VDIs of this name, %06x and %06x", d.working.Vid, n.Vid)
		default:
			d.working = &n
		}
	}
	return d
}

// origin tells a snapshot of the source from all others.
func origin(n sheepdog.Inode) string {
	return fmt.Sprintf("sheepdog/%06x/%x/%x", n.Vid, n.Created, n.Frozen)
}

// localName replaces the characters that a name cannot have here.
func localName(name string) string {
	return strings.Map(func(r rune) rune {
		if r == '/' || r == ':' || r == unicode.ReplacementChar || unicode.IsSpace(r) || unicode.IsControl(r) {
			return '_'
		}
		return r
	}, name)
}

// localTag is a snapshot's tag if the disk can take it, or else a similar one.
func localTag(m *state.Map, name string, n sheepdog.Inode) string {
	for _, tag := range []string{n.Tag, localName(n.Tag), fmt.Sprintf("%s_%d", localName(n.Tag), n.Number)} {
		if _, missing := m.Lookup(name, tag); tag == "" || missing != nil && state.CheckTag(tag) == nil {
			return tag
		}
	}
	return ""
}

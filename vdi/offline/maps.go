package offline

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// errNoMap means that none of the directories has a readable cluster map.
var errNoMap = errors.New("no cluster map was found")

// source is a cluster map that a directory holds.
type source struct {
	m     *state.Map
	drive *drive
	log   *consensus.Stored // nil: it is the copy that the node saved on this drive
	saved time.Time
}

// MapSource says where a View's map comes from.
type MapSource struct {
	Dir string
	// Saved is when the node saved its copy of the map in Dir. It is zero if the map comes from the
	// raft log in Dir.
	Saved time.Time
}

// MapSource says where the View's map comes from.
func (v *View) MapSource() MapSource { return MapSource{v.maps[0].drive.Path, v.maps[0].saved} }

// readMaps reads a directory's raft log and its saved map. Only a map that this program is too old
// or not allowed to read is an error, since an older one would silently take its place.
func (v *View) readMaps(d *drive) error {
	var stored *consensus.Stored
	logErr := fs.ErrNotExist
	if d.Log != nil {
		stored, logErr = consensus.ReadMedium(d.Log)
	} else if _, ok := d.FS.(vfs.OS); ok {
		stored, logErr = consensus.Read(nodedir.RaftDir(d.Path))
	}
	if logErr == nil {
		v.addMap(&source{m: stored.Map, drive: d, log: stored})
	}
	m, at, savedErr := nodedir.ReadSavedMap(d.Path, d.FS)
	if savedErr == nil {
		v.addMap(&source{m: m, drive: d, saved: at})
	}
	return errors.Join(v.tolerate(d, "raft log", logErr), v.tolerate(d, "saved cluster map", savedErr))
}

func (v *View) tolerate(d *drive, what string, err error) error {
	switch {
	case errors.Is(err, state.ErrNewer), errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("read the %s: %w", what, err)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		v.warnf("the %s in %s cannot be read: %v", what, d.Path, err)
	}
	return nil
}

func (v *View) addMap(s *source) {
	if !s.m.Formatted() {
		return
	}
	for _, o := range v.maps { // saved maps are committed, so equal indexes are equal maps
		if s.log == nil && o.log == nil && o.m.Index == s.m.Index && o.m.Cluster == s.m.Cluster {
			s.m = o.m
		}
	}
	v.maps = append(v.maps, s)
}

func (v *View) hasMapOf(d *drive) bool {
	return slices.ContainsFunc(v.maps, func(s *source) bool { return s.drive == d })
}

// chooseMap takes the raft log that ends last, as an election would. A saved map takes its place
// only if it is newer.
func (v *View) chooseMap() error {
	v.findOwners()
	if err := v.checkOneCluster(); err != nil {
		return err
	}
	if len(v.maps) == 0 {
		why := strings.Join(append(v.warnings, "name the first directory of a node, which holds epoch/raft"), "; ")
		return fmt.Errorf("%w: %s", errNoMap, why)
	}
	// A rescue raises the index by 2^32, so the first map is of the latest history.
	slices.SortStableFunc(v.maps, func(a, b *source) int { return cmp.Compare(b.m.Index, a.m.Index) })
	cluster := v.maps[0].m.Cluster
	var log, saved *source
	for _, s := range v.maps {
		switch {
		case s.m.Cluster != cluster:
		case s.log == nil:
			saved = cmp.Or(saved, s)
		case log == nil || s.log.Newer(log.log):
			log = s
		}
	}
	best := log
	if log == nil || saved != nil && saved.m.Index > log.m.Index {
		best = saved
		v.warnf("the cluster map is the copy that was saved in %s at %s: it may lack the last second of changes",
			best.drive.Path, best.saved.Local().Format(time.DateTime))
	}
	v.maps = slices.Insert(slices.DeleteFunc(v.maps, func(s *source) bool { return s == best }), 0, best)
	v.m = best.m
	v.findHistories()
	return nil
}

// checkOneCluster refuses directories of different clusters.
func (v *View) checkOneCluster() error {
	var first *drive
	var cluster string
	check := func(d *drive, id string) error {
		if id = state.BaseIdentity(id); first == nil && id != "" {
			first, cluster = d, id
		}
		if id != "" && id != cluster {
			return fmt.Errorf("%s belongs to cluster %s, and %s to cluster %s: name the directories of one cluster", first.Path, cluster, d.Path, id)
		}
		return nil
	}
	for _, d := range v.drives {
		if err := check(d, d.id.Cluster); err != nil {
			return err
		}
	}
	for _, s := range v.maps {
		if err := check(s.drive, s.m.Cluster); err != nil {
			return err
		}
	}
	return nil
}

// findHistories finds each drive's side of a rescue. A store's own identity does not change in a
// rescue, so the node's record or its maps have to tell.
func (v *View) findHistories() {
	for _, d := range v.drives {
		own := v.mapsOf(d)
		switch {
		case d.owner != nil:
			d.cluster = d.owner.Cluster
		case len(own) > 0:
			d.cluster = own[0].m.Cluster
		}
		if d.store != nil && v.foreign(d) {
			v.warnf("the copies in %s count as stale, because it did not take part in the rescue: it belongs to %s, the map to %s",
				d.Path, d.cluster, v.m.Cluster)
		}
	}
}

// foreign reports that a drive is from the other side of a rescue.
func (v *View) foreign(d *drive) bool { return d.cluster != "" && d.cluster != v.m.Cluster }

// mapsOf returns the maps that a drive's node has left.
func (v *View) mapsOf(d *drive) (list []*source) {
	for _, s := range v.maps {
		if s.drive.sameNode(d) {
			list = append(list, s)
		}
	}
	return list
}

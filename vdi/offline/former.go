package offline

import (
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/objstore"
)

// The file of an object that was written off may be back (store rule 36). It supplies the blocks
// that no entry has changed since.

var errChangedSince = errors.New("the block has changed since the object was written off")

func (im *Image) formerIn(r replica, key objstore.Key) (o object, ok bool) {
	later := r.data
	if later == nil || later.Former() == nil || !later.Former().Exists(key) {
		return o, false
	}
	r.data = later.Former()
	o, err := im.objectIn(r, key)
	o.later = later
	return o, err == nil
}

// checkUnchanged returns nil if some blocks of a former file are current, and for any other object.
func (o object) checkUnchanged(first, count int) error {
	if o.later == nil {
		return nil
	}
	until := o.data.VersionOf(o.key).LSN
	if o.later.VersionOf(o.key).LSN <= until {
		return nil
	}
	layers, err := o.later.Layers(o.key)
	for _, layer := range layers {
		ages, err := o.later.Ages(o.key, layer.Vid)
		if err != nil {
			return err
		}
		if slices.Max(ages.Written[first:first+count]) > until {
			return errChangedSince
		}
	}
	return err
}

package replica

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// An orphan is a layer of a VDI that has left the directory. Only a force brings one back, with a
// copy from the time before the VDI was collected. Nobody can read it, and it would block the next
// VDI that gets its vid (R24). A forced copy can also hold layers of a VDI that is in another pool
// now (R25). The collector would never look for those here, so they are orphans too.

// isOrphan says that by this map a layer does not belong in a group, and never will.
func isOrphan(m *state.Map, id state.GroupID, vid objstore.Vid, gen uint64) bool {
	if v := m.VDI(vid); v != nil && v.Gen == gen {
		return !slices.Contains(m.PoolsOf(v), id.Pool())
	}
	return gen <= m.Index && !m.Preserved(vid, gen)
}

// freeOrphans looks for them once a grant, in our groups that have resumed: a force is a resume.
func (c *collector) freeOrphans(m *state.Map) {
	self := c.e.self()
	for _, sg := range m.Groups {
		if sg.Resumes > 0 && sg.Primary == self && c.swept[sg.ID] != sg.Granted && c.ridOfOrphans(m, sg) {
			c.swept[sg.ID] = sg.Granted
		}
	}
}

// ridOfOrphans frees those of one group; false: it has to be looked at again.
func (c *collector) ridOfOrphans(m *state.Map, sg *state.Group) bool {
	d, used := c.open(sg)
	if d == nil {
		return false
	}
	var some, more bool
	for vid, u := range used {
		some = some || isOrphan(m, sg.ID, vid, u.Gen)
		// What the group reported before the force is about to leave the directory, or the pool.
		if v := m.VDI(vid); v != nil && (m.CollectedIn(v, sg.ID) || m.TransferOf(v.Root) != nil) {
			more = true
		}
	}
	return (!some || c.sweep(m, d)) && !more
}

// sweep frees a group's orphans, and says whether it came to the end.
func (c *collector) sweep(m *state.Map, d *doomed) bool {
	here, _, err := d.l.object(c.e.ctx, 0)
	if err != nil {
		return false
	}
	checked := checkedDrops{}
	free := func(o *objectHere, v objstore.UnitVersion) error {
		if !isOrphan(m, d.sg.ID, v.Vid, v.Gen) {
			return nil
		}
		var b wire.Batch
		defer b.End()
		step := step{VDI: &state.VDI{Vid: v.Vid, Gen: v.Gen}}
		if err := checked.check(c.e.ctx, d.l, entryOf(step, o.key)); err != nil {
			return err
		}
		if !c.mayFree(&b) || d.freeOne(o.key, step, &b) == 0 {
			return errLater
		}
		c.e.Stats.Orphans.Add(1)
		return nil
	}
	listErr := here.data.Objects(0, func(info objstore.ObjectInfo) bool {
		if !info.Damaged {
			err = d.l.eachLayerOf(&objectHere{key: info.Key, store: here.store, data: here.data}, free)
		}
		return err == nil
	})
	return listErr == nil && err == nil
}

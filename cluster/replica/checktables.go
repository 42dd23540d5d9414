package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// tablesRest is between two looks for groups whose turn has come.
const tablesRest = 30 * time.Second

// checkTables is the part of the scrub that a disk cannot do alone (store rule 14). Slowly and
// for ever it compares the tables of every object on all in-sync replicas (invariant 11), in the
// groups that we lead. The same setting gives it as much time for an object as the scrub takes. It
// reports what differs and repairs nothing: only a person can say which replica is right.
func (e *Engine) checkTables() {
	for since := time.Now(); ; {
		now, period, groups := time.Now(), e.ScrubPeriod(), len(e.agreed().Groups)
		e.eachGroup(func(g *group) {
			if !hadTurn(int(g.id), groups, period, since, now) {
				return
			}
			if l := g.served(); l != nil && e.ctx.Err() == nil {
				c := check{worker: l.tenure.worker()}
				c.tables()
			}
		})
		since = now
		if !e.rest(tablesRest) {
			return
		}
	}
}

// hadTurn says whether the turn of a group came between two times. Turns are spread evenly and
// follow the calendar, so restarts and new primaries do not set them back. They come a little more
// often than the period, so that a group's turn moves through the hours of the day.
func hadTurn(group, groups int, period time.Duration, since, now time.Time) bool {
	if period <= 0 || groups == 0 {
		return true
	}
	period -= period / 50
	offset := period / time.Duration(groups) * time.Duration(group)
	return now.Add(-offset).Truncate(period).After(since.Add(-offset))
}

// rest waits; false when the engine ends.
func (e *Engine) rest(d time.Duration) bool {
	return wait.Sleep(e.ctx, d) == nil
}

// tables compares one group's objects, as long as we stay its primary.
func (c *check) tables() {
	rate := c.e.agreed().Settings.ScrubSpeed
	var data *objstore.Group
	var ok bool
	c.t.Inspect(func(v View) { data, ok = v.Data, v.Serves && !v.isAlone() })
	if !ok || rate <= 0 {
		return
	}
	var keys []objstore.Key
	if data.Objects(0, func(o objstore.ObjectInfo) bool { keys = append(keys, o.Key); return true }) != nil {
		return
	}
	for _, key := range keys {
		var differ []*member
		for r, more := c.e.layers(copyPart), true; more && len(differ) == 0; {
			var mine *objstore.Unit
			var err error
			if mine, more, differ, err = c.tablesDiffer(key, r); err != nil {
				return // the group moved on; the next round has it
			}
			if !c.e.rest(time.Duration(float64(max(presentBytes(mine), objstore.BlockSize)) / float64(rate) * float64(time.Second))) {
				return
			}
			r = behind(r, mine)
		}
		c.e.Stats.Compared.Add(1)
		if len(differ) > 0 {
			c.e.Stats.Differ.Add(1)
			c.e.log.Error("replicas differ", "group", c.id, "object", key.String(), "finding", c.differs(key, differ[0]),
				"next", "run `sheep cluster check`")
		}
	}
}

// behind is what is left of a range behind a part.
func behind(r objstore.Range, part *objstore.Unit) objstore.Range {
	if part != nil && len(part.Versions) > 0 {
		r.After = part.Versions[len(part.Versions)-1].Vid
	}
	return r
}

// tablesDiffer says what the next part of an object is here, and which replicas have another, also
// at a quiet moment.
func (c *check) tablesDiffer(key objstore.Key, r objstore.Range) (mine *objstore.Unit, more bool, differ []*member, err error) {
	mine, more, differ, err = c.partDiffers(key, r)
	for try := 0; err == nil && len(differ) > 0 && try < differTries; try++ {
		if try > 0 && !c.e.rest(checkPause) {
			return nil, false, nil, c.e.ctx.Err()
		}
		var resume func()
		if resume, err = c.t.pause(c.e.ctx, key); err == nil {
			mine, more, differ, err = c.partDiffers(key, r)
			resume()
		}
	}
	return mine, more, differ, err
}

// partDiffers looks once. It leaves out replicas that have lost the object's tables: that is their
// scrub's affair.
func (c *check) partDiffers(key objstore.Key, r objstore.Range) (mine *objstore.Unit, more bool, differ []*member, err error) {
	here, there, err := c.t.object(c.e.ctx, key)
	if err != nil {
		return nil, false, nil, err
	}
	mine, more, err = here.Part(r)
	if errors.Is(err, objstore.ErrDamaged) {
		return nil, false, nil, nil
	}
	if err != nil {
		return nil, false, nil, err
	}
	for _, o := range there {
		theirs, others, err := o.Part(upTo(r, mine, more))
		if errors.Is(err, objstore.ErrDamaged) {
			continue
		}
		if err != nil {
			return nil, false, nil, err
		}
		if others || !alike(theirs, mine) {
			differ = append(differ, o.m)
		}
	}
	return mine, more, differ, nil
}

// upTo is the range that a part has described.
func upTo(r objstore.Range, part *objstore.Unit, more bool) objstore.Range {
	if more {
		r.To = behind(r, part).After
	}
	return r
}

// alike says that two replicas have the same object, but for blocks that one of them knows to be
// bad.
func alike(a, b *objstore.Unit) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Version == b.Version && slices.EqualFunc(a.Versions, b.Versions, func(a, b objstore.UnitVersion) bool {
		return a.Vid == b.Vid && a.Gen == b.Gen && slices.EqualFunc(a.Blocks, b.Blocks, func(x, y objstore.UnitBlock) bool {
			return x == y || x.Block == y.Block && (x.State == objstore.Bad || y.State == objstore.Bad)
		})
	})
}

// differs is what a person is told of an object that is another on a replica.
func (c *check) differs(key objstore.Key, m *member) string {
	return fmt.Sprintf("object %v (group %d): node %d and node %d differ", key, c.id, c.e.self().Node, m.Node)
}

// presentBytes is how much an object holds.
func presentBytes(u *objstore.Unit) (n int64) {
	if u != nil {
		eachPresent(u, func(versionBlock, uint32) { n += objstore.BlockSize })
	}
	return n
}

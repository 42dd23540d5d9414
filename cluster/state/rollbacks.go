package state

import (
	"cmp"
	"slices"
	"time"
)

// A rollback gives its VDI a new identity, and puts an item into the trash. Both are named by a map
// index, of which a command has only one. So each VDI of a GroupRollback first gets an index of its
// own from a PrepareRollback. That changes nothing else, and needs no undoing.

// PrepareRollback sets VDI.Prepared. It refuses a VDI that cannot be rolled back now.
type PrepareRollback struct{ Name string }

// GroupRollback carries out all its rollbacks, or none.
type GroupRollback struct{ VDIs []Rollback }

func (e *edit) prepareRollback(c *PrepareRollback) *Error {
	v, err := e.memberOfRollback(c.Name)
	if err != nil {
		return err
	}
	v = e.vdi(v.Vid)
	v.Prepared = e.index
	e.putVDI(v)
	return nil
}

// memberOfRollback returns a working VDI that may be rolled back.
func (e *edit) memberOfRollback(name string) (*VDI, *Error) {
	v, one := e.m.Working(name), &Command{Rollback: &Rollback{Name: name}}
	if v == nil {
		return nil, refuse(Missing, "there is no VDI %.255q", name)
	}
	return v, cmp.Or(asError(e.m.CheckMirrors(one)), asError(e.m.CheckExports(one)), e.mayRollBack(v))
}

func (e *edit) groupRollback(c *GroupRollback) *Error {
	if len(c.VDIs) == 0 {
		return refuse(Invalid, "name at least one VDI")
	}
	repeated := e.m.repeats(c.VDIs...)
	for i, r := range c.VDIs {
		if slices.ContainsFunc(c.VDIs[:i], func(o Rollback) bool { return o.Name == r.Name }) {
			return refuse(Invalid, "a rollback names %s twice", r.Name)
		}
		v, err := e.memberOfRollback(r.Name)
		if err != nil {
			return err
		}
		if v.Prepared == 0 {
			return refuse(Stale, "%s has changed since its rollback was prepared: try again", r.Name)
		}
		if repeated {
			continue
		}
		if err := e.rollbackAs(&r, v.Prepared); err != nil {
			return err.after(r.Name + ": ")
		}
	}
	return nil
}

// rollbacks returns those that a command orders.
func (c *Command) rollbacks() []Rollback {
	switch {
	case c.Rollback != nil:
		return []Rollback{*c.Rollback}
	case c.GroupRollback != nil:
		return c.GroupRollback.VDIs
	}
	return nil
}

// Absence is a time for which a VDI did not descend from one of its snapshots, because a rollback
// had gone back beyond it (W5).
type Absence struct {
	From  time.Time `json:"from"`
	Until time.Time `json:"until,omitzero"` // zero: it lasts
}

// absencesMax bounds VDI.Absences. The oldest two become one, which only rules out more times.
const absencesMax = 8

// noteAbsences updates the snapshots of a VDI that was just rolled back. was is its former vid.
func (e *edit) noteAbsences(name string, was uint32) {
	if !e.m.AtLevel(5) {
		return
	}
	before, after := setOf(e.m.Chain(was)), setOf(e.m.Chain(e.m.Working(name).Vid))
	for _, s := range e.m.Snapshots(name) {
		id, list := VidGen{s.Vid, s.Gen}, slices.Clone(s.Absences)
		switch last := len(list) - 1; {
		case before[id] && !after[id]:
			list = append(list, Absence{From: e.now})
		case after[id] && last >= 0 && list[last].Until.IsZero():
			list[last].Until = e.now
		default:
			continue
		}
		if len(list) > absencesMax {
			list[1].From, list = list[0].From, list[1:]
		}
		s = e.vdi(s.Vid)
		s.Absences = list
		e.putVDI(s)
	}
}

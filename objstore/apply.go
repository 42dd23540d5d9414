package objstore

import "fmt"

// check holds the refusals that depend on what the object has: nothing that
// an entry does may touch another generation of its vids (rule 11).
func (o *object) check(e *Entry) error {
	if v := o.t.find(e.Vid); v != nil && v.gen != e.Gen {
		return fmt.Errorf("%v entry %v object %v: vid %06x has generation %d, not %d: %w",
			e.Kind, e.Number, e.Key, e.Vid, v.gen, e.Gen, ErrGeneration)
	}
	if !e.Kind.merges() {
		return nil
	}
	if v := o.t.find(e.Into); v != nil && v.gen != e.IntoGen {
		return fmt.Errorf("%v entry %v object %v: vid %06x has generation %d, not %d: %w",
			e.Kind, e.Number, e.Key, e.Into, v.gen, e.IntoGen, ErrGeneration)
	}
	return nil
}

// creates says that the entry makes the version it is for.
func (k EntryKind) creates() bool { return k == KindWrite || k == KindZero }

// apply changes the tables as an entry says; the same in the running store
// and in replay. at gives a write's cells. Holds the group's mutex; check
// has passed.
func (o *object) apply(e *Entry, p pos, at func(i int) uint32) {
	v := o.t.find(e.Vid)
	if e.Kind == KindMergeDown {
		v = o.t.find(e.Into)
	}
	if v == nil {
		if !e.Kind.creates() {
			// others may have something, and whoever has this number has what was here
			if o.damaged {
				o.version = e.Number
			}
			return // nothing of it here: on every replica alike
		}
		v = o.add(e.Vid, e.Gen)
	}
	first, count := int(e.First), int(e.Count)
	v.stamped().set(first, count, e.Number.LSN)
	switch e.Kind {
	case KindWrite:
		for i := range count {
			o.set(v, first+i, cell{at(i), e.CRCs[i]}, p)
		}
	case KindZero:
		for i := range count {
			o.set(v, first+i, cell{at: cellZero}, p)
		}
	case KindTrim, KindFree:
		for i := range count {
			o.set(v, first+i, cell{}, p)
		}
		if v.vid == RecordVid && v.empty() {
			o.drop(v, p)
		}
	case KindEncoded:
		for i := range count {
			o.set(v, first+i, cell{uint32(e.Encoded) + uint32(i), e.CRCs[i]}, p)
		}
	case KindBad:
		for i := range count {
			o.set(v, first+i, badCell(), p)
		}
	case KindMerge:
		v = o.merge(v, e, p)
		v.stamped().merged = e.Number.LSN
	case KindMergeDown:
		v = o.mergeDown(v, e, p)
		v.stamped().merged = e.Number.LSN
	case KindDelete:
		o.drop(v, p)
	}
	v.noteChange(e)
	v.version, v.recent = e.Number, true
	o.version = e.Number
}

func badCell() cell { return cell{at: cellBad} }

// merge moves to Into what it lacks of v (rule 16). No data moves; where
// Into has no table yet, v's becomes its.
func (o *object) merge(v *table, e *Entry, p pos) *table {
	into := o.t.find(e.Into)
	if into == nil {
		return o.rename(v, e.Into, e.IntoGen)
	}
	for b := range v.cells {
		if into.cells[b].at == cellAbsent && v.cells[b].at != cellAbsent {
			o.move(v, into, b)
		}
	}
	o.drop(v, p)
	return into
}

// mergeDown moves all blocks of v, which is Into's table, to Vid, and frees those that they
// replace (rule 16).
func (o *object) mergeDown(v *table, e *Entry, p pos) *table {
	base := o.t.find(e.Vid)
	if base == nil {
		return o.rename(v, e.Vid, e.Gen)
	}
	for b := range v.cells {
		if v.cells[b].at != cellAbsent {
			o.set(base, b, cell{}, p)
			o.move(v, base, b)
		}
	}
	o.drop(v, p)
	return base
}

// rename gives a table to a version that has none.
func (o *object) rename(v *table, vid Vid, gen uint64) *table {
	for b, c := range v.cells {
		if c.at != cellAbsent {
			v.stamped().setSource(b, v.source(b))
		}
	}
	v.stamped().traced = true
	u := o.g.usageOf(vid, gen)
	moveUsage(v, u)
	o.t.remove(v)
	v.vid, v.gen, v.u = vid, gen, u
	o.t.insert(v)
	o.t.resolved = nil
	return v
}

// move hands a block's cell from one version to another without giving up
// its slot.
func (o *object) move(from, to *table, block int) {
	c := from.cells[block]
	o.t.resolved = nil
	from.cells[block], to.cells[block] = cell{}, c
	to.stamped().set(block, 1, from.written(block))
	to.stamps.setSource(block, from.source(block))
	o.count(from, c, -1)
	o.count(to, c, 1)
}

// moveUsage accounts all of v's blocks to u.
func moveUsage(v *table, u *Usage) {
	v.u.Objects--
	u.Objects++
	for _, c := range v.cells {
		v.u.add(c, -1)
		u.add(c, 1)
	}
}

package objstore

import (
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
)

// Dump explains a stopped store in words: whose it is, what each group has
// and how far it is.
func Dump(cfg Config, w io.Writer) error {
	s, unlock, err := openOffline(cfg)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.loadCatalog(); err != nil {
		return err
	}
	fmt.Fprintf(w, "cluster %s\ndisk %s\nnode %s\n", s.id.Cluster, s.id.Disk, s.id.Node)
	fmt.Fprintf(w, "checkpoint %d, journal replays from %v\n", s.checkpoints.done, s.checkpoints.doneCut)
	for _, id := range s.Groups() {
		g := s.groups.all[id]
		fmt.Fprintf(w, "group %x: %d objects, last entry %v", uint32(id), len(g.objects), g.last)
		if g.syncing {
			fmt.Fprint(w, ", being resynced")
		}
		if g.suspects > 0 {
			fmt.Fprintf(w, ", %d damaged objects", g.suspects)
		}
		fmt.Fprintln(w)
		vids := make([]Vid, 0, len(g.usage))
		for v := range g.usage {
			vids = append(vids, v)
		}
		slices.Sort(vids)
		for _, v := range vids {
			u := g.usage[v]
			if v == RecordVid {
				fmt.Fprintf(w, "  stripes: %d objects, %d records, %d bad\n", u.Objects, u.Present, u.Bad)
				continue
			}
			fmt.Fprintf(w, "  vid %06x generation %d: %d objects, %d blocks, %d zero, %d bad", v, u.Gen, u.Objects, u.Present, u.Zero, u.Bad)
			if u.Encoded > 0 {
				fmt.Fprintf(w, ", %d of the blocks encoded in %d bytes", u.Encoded, u.Packed)
			}
			fmt.Fprintln(w)
		}
	}
	return nil
}

// DumpObject explains one object of a stopped store in words, as the last
// checkpoint left it. What the journal has beyond that is said, not shown.
func DumpObject(cfg Config, key Key, w io.Writer) error {
	s, unlock, err := openOffline(cfg)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.loadCatalog(); err != nil {
		return err
	}
	found := false
	for _, id := range s.Groups() {
		if o := s.groups.all[id].objects[key]; o != nil {
			found = true
			if err := s.dumpObject(o, w); err != nil {
				return err
			}
		}
	}
	if !found {
		return fmt.Errorf("object %v: %w", key, fs.ErrNotExist)
	}
	return nil
}

func (s *Store) dumpObject(o *object, w io.Writer) error {
	rel, _ := filepath.Rel(s.cfg.Dir, s.objectName(o))
	fmt.Fprintf(w, "object %v: object %d of the family of vid %06x\n", o.key, o.key.Index(), o.key.Root())
	fmt.Fprintf(w, "  file %s, group %x, version %v, written by checkpoint %d\n", rel, uint32(o.g.id), o.version, o.checkpoint)
	if o.damaged {
		fmt.Fprintln(w, "  damaged: to be copied again from another replica")
	}
	o.annex.dump(w)
	t, keys, err := s.readTables(o, o.checkpoint, o.birth, false)
	if err != nil {
		return err
	}
	if t == nil {
		fmt.Fprintln(w, "  the file is lost, or its header is damaged")
		return nil
	}
	if sumOf(keys) != o.sum {
		fmt.Fprintln(w, "  a block table is damaged: what follows is not all, or not the newest")
	}
	f, err := s.acquire(o, false)
	if err != nil {
		return err
	}
	defer f.release()
	buf := make([]byte, BlockSize)
	for _, v := range t.ofVDIs() {
		fmt.Fprintf(w, "  vid %06x generation %d, changed by %v, table in chunk %d\n", v.vid, v.gen, v.version, v.chunk)
		for b := 0; b < BlocksPerObject; {
			c := v.cells[b]
			n := 1
			for b+n < BlocksPerObject && v.cells[b+n].kind() == c.kind() &&
				(c.state() != Present || v.cells[b+n].value() == c.value()+uint32(n)) {
				n++
			}
			if c.kind() != cellAbsent {
				fmt.Fprintf(w, "    blocks %d to %d: %s\n", b, b+n-1, s.dumpRun(f, v, b, n, buf))
			}
			b += n
		}
	}
	for i := range BlocksPerObject {
		if c := t.recordCell(i); c.at != cellAbsent {
			fmt.Fprintf(w, "  stripe %d: %s\n", i, describeRecord(f, c, buf))
		}
	}
	return nil
}

func (a *annex) dump(w io.Writer) {
	if a == nil {
		return
	}
	if a.hasIndex() {
		fmt.Fprintf(w, "  index of %d bytes in slot %d\n", a.index.length, indexSlot)
	}
	for _, p := range a.patches {
		fmt.Fprintf(w, "  the catalog patches %d entries of the table in chunk %d\n", len(p.cells), p.chunk)
	}
}

func (s *Store) dumpRun(f *objFile, v *table, b, n int, buf []byte) string {
	c := v.cells[b]
	if p := c.pointer(); p != 0 {
		return fmt.Sprintf("encoded in stripe %d, places %d to %d", p.Stripe(), p.Place(), p.Place()+n-1)
	}
	if c.kind() != cellSlot {
		return c.state().String()
	}
	bad := 0
	for k := range n {
		if _, err := f.f.ReadAt(buf, int64(c.value()+uint32(k))*BlockSize); err != nil || Checksum(buf) != v.cells[b+k].sum {
			bad++
		}
	}
	text := fmt.Sprintf("in slots %d to %d", c.value(), c.value()+uint32(n)-1)
	if bad > 0 {
		text += fmt.Sprintf(", %d of them BAD", bad)
	}
	return text
}

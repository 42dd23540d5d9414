package objstore

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// objectScrub is the scrub's look at one object.
type objectScrub struct {
	s     *Store
	o     *object
	birth uint64 // of its file
	found []flaw
	tell  []flaw // whoever repairs, when all of it is counted
	bytes int64  // read

	only func(Vid) bool // the versions whose blocks are read; nil: all
}

// CheckDrive is the scrub of one object, on demand: it reads the tables, and the blocks of the
// versions from first to last, past the page cache. It returns the blocks that are bad on the
// drive, although reads may still get them from the cache. Tables and headers are rewritten from
// memory. If the file is lost, reads fail with ErrDamaged from now on.
func (g *Group) CheckDrive(key Key, first, last Vid) (bad []*BlockError) {
	g.mu.Lock()
	o := g.objects[key]
	g.mu.Unlock()
	if o == nil {
		return nil
	}
	l := objectScrub{s: g.s, o: o, only: func(v Vid) bool { return first <= v && v <= last }}
	l.all()
	if g.s.Err() != nil { // that says nothing of the blocks
		return nil
	}
	for _, f := range l.found {
		switch f.block {
		case flawFile:
		case flawTable, flawHeader:
			g.s.mended(g.s.fileName(o, l.birth))
		default:
			bad = append(bad, &BlockError{Group: g.id, Key: key, Vid: f.vid, Block: f.block, Err: ErrChecksum})
		}
	}
	return bad
}

// scrubObject checks an object's tables and every block in its file, has what is bad repaired and
// gives back free slots. It says how many bytes it read.
func (s *Store) scrubObject(o *object) int64 {
	l := objectScrub{s: s, o: o}
	l.all()
	fresh := s.scrub.judge(visit{o.g.id, o.key}, l.found)
	defer l.tellAll(fresh)
	if len(fresh) == 0 {
		return l.bytes
	}
	s.counters.scrubBad.Add(int64(len(fresh)))
	for _, f := range fresh {
		if f.block == flawTable || f.block == flawHeader {
			s.counters.scrubMended.Add(1)
		}
	}
	s.log.Error("the scrub found bad blocks or tables", "dir", s.cfg.Dir, "object", o.key, "group", uint32(o.g.id), "found", len(fresh), "first", fresh[0].String(),
		"next", "run `sheep cluster check`; replace the drive if this repeats")
	return l.bytes
}

// spot is where a version has a block.
type spot struct {
	vid   Vid
	block int
	c     cell
}

func (l *objectScrub) all() {
	s, o, g := l.s, l.o, l.o.g
	o2, unlock, err := g.lockLoaded(o.key)
	if err != nil || o2 != o {
		if o2 != nil {
			unlock()
		}
		return
	}
	// lost: known to be bad, since they were copied so from a replica that could not read them
	var list, lost []spot
	for _, v := range o.t.list {
		if l.only != nil && !l.only(v.vid) {
			continue
		}
		for b, c := range v.cells {
			switch {
			case c.kind() == cellSlot:
				list = append(list, spot{v.vid, b, c})
			case c == cell{at: cellBad}:
				lost = append(lost, spot{v.vid, b, c})
			}
		}
	}
	damaged := o.damaged
	l.birth = o.birth
	o.t.pins++
	open := o.hold()
	unlock()
	defer func() {
		g.mu.Lock()
		o.t.pins--
		g.mu.Unlock()
	}()
	if open != nil { // the descriptor below does not wait for writes in flight (rule 31)
		err := open.f.await()
		if open.release(); err != nil {
			return
		}
	}
	if damaged {
		l.lost()
		return
	}
	for _, p := range lost {
		l.bad(p)
	}
	if l.birth == 0 {
		return
	}
	// of its own: a scrub must not fill the cache of open files
	f, err := s.fs.Open(s.fileName(o, l.birth))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		defer f.Close()
	}
	if err != nil || l.foreign(f) {
		switch s.fileLost(o, l.birth) {
		case fileIsLost:
			l.lost()
		case fileInUse:
			l.found = append(l.found, flaw{block: flawFile})
		}
		return
	}
	if !l.tables() {
		l.lost()
		return
	}
	l.header(f)
	l.blocks(f, list)
	if l.only == nil { // the scrub's own work
		s.punchFree(o)
		punchGaps(f)
	}
}

// lost says that the object has to be copied from another replica.
func (l *objectScrub) lost() {
	l.found = append(l.found, flaw{block: flawFile})
	l.tell = append(l.tell, flaw{block: flawFile})
}

// bad looks at a block again, as a reader would.
func (l *objectScrub) bad(p spot) {
	g := l.o.g
	g.mu.Lock()
	v := l.o.t.find(p.vid)
	same := v != nil && v.cells[p.block] == p.c
	g.mu.Unlock()
	if !same {
		return // written meanwhile
	}
	l.found = append(l.found, flaw(p))
	l.tell = append(l.tell, flaw(p))
}

// tellAll tells whoever repairs. fresh is what the look before this one had not found.
func (l *objectScrub) tellAll(fresh []flaw) {
	if l.s.cfg.OnBad == nil {
		return
	}
	isFresh := make(map[flaw]bool, len(fresh))
	for _, f := range fresh {
		isFresh[f] = true
	}
	for _, f := range l.tell {
		bad := &BlockError{Group: l.o.g.id, Key: l.o.key, Err: ErrDamaged}
		if f.block != flawFile {
			bad.Vid, bad.Block, bad.Err, bad.Again = f.vid, f.block, ErrChecksum, !isFresh[f]
		}
		l.s.cfg.OnBad(bad)
	}
}

// blocks reads every block that is in the file, in runs.
func (l *objectScrub) blocks(f vfs.File, list []spot) {
	slices.SortFunc(list, func(a, b spot) int { return cmp.Compare(a.c.at, b.c.at) })
	buf := alignedBuffer(scrubRun * BlockSize)
	for at := 0; at < len(list) && l.s.Err() == nil; {
		first, k := list[at].c.value(), 1
		for at+k < len(list) && list[at+k].c.value()-first < scrubRun && list[at+k].c.value()-list[at+k-1].c.value() <= scrubGap+1 {
			k++
		}
		some := list[at : at+k]
		b := buf[:(some[k-1].c.value()-first+1)*BlockSize]
		_, err := f.ReadDirect(b, int64(first)*BlockSize)
		l.bytes += int64(len(b))
		if l.only == nil {
			l.s.counters.scrubbed.Add(int64(k))
		}
		for _, p := range some {
			d := b[(p.c.value()-first)*BlockSize:][:BlockSize]
			bad := err != nil
			if bad && len(b) > BlockSize { // which of them is it, or is one between them?
				_, err := f.ReadDirect(d, int64(p.c.value())*BlockSize)
				bad = err != nil
			}
			if bad || Checksum(d) != p.c.sum {
				l.bad(p)
			}
		}
		at += k
	}
}

// tables reads the tables, past the page cache (rule 14), and compares their sum with the
// catalog's. If one has rotted the next checkpoint writes all anew, since memory has them whole;
// false says that the file is not to be had, and everything in it lost.
func (l *objectScrub) tables() bool {
	s, o, g := l.s, l.o, l.o.g
	g.mu.Lock()
	want, sum := o.checkpoint, o.sum
	g.mu.Unlock()
	if want == 0 {
		return true
	}
	t, keys, err := s.readTables(o, want, l.birth, true)
	if err != nil || t != nil && sumOf(keys) == sum {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if o.checkpoint != want || g.dropped { // a checkpoint wrote them meanwhile
		return true
	}
	if t == nil {
		g.markDamaged(o)
		return false
	}
	rotten := false
	for k := range o.t.chunks {
		c := &o.t.chunks[k]
		if k < len(keys) && keys[k] == c.key || c.stale {
			continue
		}
		// A changed table goes to the next checkpoint anyway, which must not just patch it.
		c.stale, rotten = true, rotten || c.owner == nil || !c.owner.dirty()
	}
	if rotten {
		l.found = append(l.found, flaw{block: flawTable, c: cell{sum: uint32(want)}})
		o.willChange()
		g.changed = true
	}
	return true
}

// foreign says that the file is another object's, or of an earlier life of this one.
func (l *objectScrub) foreign(f vfs.File) bool {
	h, ok := readHeader(f)
	return ok && h != fileHeader{l.o.key, l.birth, l.o.g.id}
}

// header writes the file's header anew if it has rotted: the tables say whose the file is, too.
func (l *objectScrub) header(f vfs.File) {
	if _, ok := readHeader(f); ok {
		return
	}
	s, o := l.s, l.o
	open, err := s.acquire(o, false)
	if err != nil {
		return
	}
	defer open.release()
	l.found = append(l.found, flaw{block: flawHeader, c: cell{sum: uint32(l.birth)}})
	if _, err := open.f.WriteAt(fileHeader{o.key, l.birth, o.g.id}.encode(), 0); err != nil {
		s.writeError("write header of object "+o.key.String(), err)
		return
	}
	s.written(open, BlockSize, BlockSize)
}

// readHeader reads a file's header from the disk.
func readHeader(f vfs.File) (h fileHeader, ok bool) {
	b := alignedBuffer(BlockSize)
	if _, err := f.ReadDirect(b, 0); err != nil {
		return h, false
	}
	return parseFileHeader(b)
}

type fileState uint8

const (
	fileIsThere fileState = iota // or the object is gone, too
	fileIsLost
	fileInUse // it is lost, and somebody works on what is open of it: the next look comes soon
)

// fileLost marks an object as damaged whose file has no name any more, or whose name is another
// file's, though nobody removed it.
func (s *Store) fileLost(o *object, birth uint64) fileState {
	stripe := s.stripe(o.key)
	stripe.Lock()
	defer stripe.Unlock()
	f, err := s.fs.Open(s.fileName(o, birth))
	if err == nil {
		h, ok := readHeader(f)
		f.Close()
		if !ok || h.birth == birth {
			return fileIsThere
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fileIsThere
	}
	g := o.g
	g.mu.Lock()
	open, is := o.file, g.objects[o.key] == o && o.birth == birth && o.exists() && !g.dropped
	g.mu.Unlock()
	if !is {
		return fileIsThere
	}
	if open != nil && !s.closeFile(open) {
		return fileInUse
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.markDamaged(o)
	return fileIsLost
}

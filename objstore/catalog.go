package objstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// The catalog is what a checkpoint commits: with one synced write all tables
// it wrote count, and the journal before its cut does not any more. It is a
// file of batches, each a checkpoint's, each starting on a multiple of 4 KiB;
// the first one says everything, the others what changed.
//
//	 0  magic      u32 "SCT1"
//	 4  crc        u32   CRC-32C of bytes 8..len, seeded with the batch's offset
//	 8  len        u64   header and records; zeros up to the next 4 KiB follow
//	16  checkpoint u64
//	24  cut        u64   position in the journal; replay starts there
//	32  flags      u32   1: says everything; 2: the store is in doubt (doubt.go)
//	36  tag        u32   the store's, once it has a reach (reach.go); 0 before
//	40  records
const (
	catalogMagic  = 0x31544353
	catalogHeader = 40
	catalogAll    = 1
	catalogDoubt  = 2
)

// Records of the catalog. All are multiples of 8 bytes long.
const (
	catObject     = 1
	catObjectGone = 2
	catGroup      = 3
	catGroupGone  = 4
	catAnnex      = 5 // from level 3 on (annex.go)
	catEncoded    = 6 // likewise (encodedusage.go)
	catFlushed    = 7 // from level 7 on (flushed.go)
	catHinted     = 8 // from level 8 on: catObject, followed by a hint (hint.go)

	catObjectSize = 56
	catGoneSize   = 16
	catGroupSize  = 40
	catUsageSize  = 48
)

// objectRecord:
//
//	kind u8 | flags u8 (1 damaged, 2 chores are known) | chores u8 | zero u8 | group u32
//	key u64 | term u64 | lsn u64 | checkpoint u64 | birth u64
//	sum u32 | zero u32
//
// Programs before level 3 ignore the chores, and write records without them.
type objectRecord struct {
	group      GroupID
	key        Key
	version    Number
	checkpoint uint64
	birth      uint64
	sum        uint32
	damaged    bool
	chores     chores
	annex      *annex
	hint       layerHint
}

func (r objectRecord) append(b []byte) []byte {
	flags := byte(2)
	if r.damaged {
		flags |= 1
	}
	start := len(b)
	b = append(b, catObject, flags, byte(r.chores), 0)
	b = binary.LittleEndian.AppendUint32(b, uint32(r.group))
	b = binary.LittleEndian.AppendUint64(b, uint64(r.key))
	b = binary.LittleEndian.AppendUint64(b, r.version.Term)
	b = binary.LittleEndian.AppendUint64(b, r.version.LSN)
	b = binary.LittleEndian.AppendUint64(b, r.checkpoint)
	b = binary.LittleEndian.AppendUint64(b, r.birth)
	b = binary.LittleEndian.AppendUint32(b, r.sum)
	b = append(b, 0, 0, 0, 0)
	if r.hint.known() {
		b[start] = catHinted
		b = r.hint.append(b)
	}
	return r.annex.append(b, r.group, r.key)
}

func appendGone(b []byte, kind byte, group GroupID, key Key) []byte {
	b = append(b, kind, 0, 0, 0)
	b = binary.LittleEndian.AppendUint32(b, uint32(group))
	return binary.LittleEndian.AppendUint64(b, uint64(key))
}

// appendRecord appends the group's state:
//
//	kind u8 | flags u8 (1 syncing, 2 any number next, 4 miscounted, 8 hides changes)
//	terms u16 | group u32
//	term u64 | lsn u64 | usages u32 | zero u32 | zero u64
//	{ term u64 | lsn u64 } × terms
//	{ vid u32 | zero u32 | gen, objects, present, zero, bad u64 } × usages
//
// Holds mu.
func (g *Group) appendRecord(b []byte) []byte {
	invariant.Held(&g.mu)
	flags := byte(0)
	if g.syncing {
		flags |= 1
	}
	if g.anyNext {
		flags |= 2
	}
	if g.miscounted {
		flags |= 4
	}
	if g.hidesChanges {
		flags |= 8
	}
	used := 0
	for vid, u := range g.usage {
		if u.Objects <= 0 {
			delete(g.usage, vid)
			continue
		}
		used++
	}
	b = append(b, catGroup, flags)
	b = binary.LittleEndian.AppendUint16(b, uint16(len(g.terms)))
	b = binary.LittleEndian.AppendUint32(b, uint32(g.id))
	b = binary.LittleEndian.AppendUint64(b, g.last.Term)
	b = binary.LittleEndian.AppendUint64(b, g.last.LSN)
	b = binary.LittleEndian.AppendUint32(b, uint32(used))
	b = append(b, make([]byte, 12)...)
	for _, t := range g.terms {
		b = binary.LittleEndian.AppendUint64(b, t.Term)
		b = binary.LittleEndian.AppendUint64(b, t.LSN)
	}
	for vid, u := range g.usage {
		b = binary.LittleEndian.AppendUint32(b, vid)
		b = append(b, 0, 0, 0, 0)
		for _, v := range [...]uint64{u.Gen, uint64(u.Objects), uint64(u.Present), uint64(u.Zero), uint64(u.Bad)} {
			b = binary.LittleEndian.AppendUint64(b, v)
		}
	}
	return g.appendFlushed(g.appendEncodedUsage(b))
}

// catalogBatch is a decoded header.
type catalogBatch struct {
	checkpoint uint64
	cut        pos
	complete   bool
	doubt      bool
	tag        uint32
	records    []byte
	len        int64 // with the padding
}

func beginBatch(checkpoint uint64, cut pos, all bool) []byte {
	b := make([]byte, catalogHeader)
	binary.LittleEndian.PutUint32(b, catalogMagic)
	binary.LittleEndian.PutUint64(b[16:], checkpoint)
	binary.LittleEndian.PutUint64(b[24:], uint64(cut))
	if all {
		binary.LittleEndian.PutUint32(b[32:], catalogAll)
	}
	return b
}

// describeStore adds to a batch's header what level 7 has brought.
func (s *Store) describeStore(b []byte) {
	if s.doubt.records.Load() {
		b[32] |= catalogDoubt
	}
	if s.reach.exists.Load() {
		binary.LittleEndian.PutUint32(b[36:], s.tag)
	}
}

func endBatch(b []byte, off int64) []byte {
	binary.LittleEndian.PutUint64(b[8:], uint64(len(b)))
	binary.LittleEndian.PutUint32(b[4:], crcUpdate(uint32(off/BlockSize), b[8:]))
	return append(b, make([]byte, alignUp(int64(len(b)), BlockSize)-int64(len(b)))...)
}

func parseBatch(b []byte, off int64) (h catalogBatch, ok bool) {
	if off+catalogHeader > int64(len(b)) {
		return h, false
	}
	b = b[off:]
	n := binary.LittleEndian.Uint64(b[8:])
	if binary.LittleEndian.Uint32(b) != catalogMagic || n < catalogHeader || n > uint64(len(b)) {
		return h, false
	}
	if crcUpdate(uint32(off/BlockSize), b[8:n]) != binary.LittleEndian.Uint32(b[4:]) {
		return h, false
	}
	return catalogBatch{
		checkpoint: binary.LittleEndian.Uint64(b[16:]),
		cut:        pos(binary.LittleEndian.Uint64(b[24:])),
		complete:   binary.LittleEndian.Uint32(b[32:])&catalogAll != 0,
		doubt:      binary.LittleEndian.Uint32(b[32:])&catalogDoubt != 0,
		tag:        binary.LittleEndian.Uint32(b[36:]),
		records:    b[catalogHeader:n],
		len:        alignUp(int64(n), BlockSize),
	}, true
}

// catalog is the file.
type catalog struct {
	fs   vfs.FS
	dir  string
	disk *disk

	f    vfs.File
	end  int64 // where the next batch goes
	base int64 // size of the first batch

	tagged bool // Open found that it expects a reach
}

func (c *catalog) name() string { return filepath.Join(c.dir, "catalog") }

// ErrCatalog is a catalog in which something before the last batch is
// damaged, that is another store's, or that is not there.
var ErrCatalog = errors.New("catalog is damaged")

// readCatalog returns the catalog's valid batches. What follows the last
// valid one is a batch whose checkpoint never finished.
func readCatalog(f vfs.File) (list []catalogBatch, end int64, err error) {
	n, err := f.Size()
	if err != nil {
		return nil, 0, err
	}
	b := alignedBuffer(int(alignUp(n, BlockSize)))
	k, err := f.ReadDirect(b, 0) // after a sync that failed, memory may have what the disk has not
	if err != nil && err != io.EOF {
		return nil, 0, err
	}
	b = b[:min(int64(k), n)]
	for {
		h, ok := parseBatch(b, end)
		if !ok {
			break
		}
		if k := len(list); (k == 0) != h.complete || k > 0 && h.checkpoint <= list[k-1].checkpoint {
			return list, end, fmt.Errorf("batch at %d is out of order: %w", end, ErrCatalog)
		}
		list = append(list, h)
		end += h.len
	}
	if len(list) == 0 {
		return nil, 0, fmt.Errorf("no first batch: %w", ErrCatalog)
	}
	for off := end + BlockSize; off < n; off += BlockSize {
		if h, ok := parseBatch(b, off); ok && h.checkpoint > list[len(list)-1].checkpoint {
			return list, end, fmt.Errorf("bytes %d to %d: %w", end, off, ErrCatalog)
		}
	}
	return list, end, nil
}

// loadCatalog fills the store from the catalog, and reads how far that should reach.
func (s *Store) loadCatalog() error {
	f, err := s.fs.Open(s.checkpoints.catalog.name())
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: missing: %w", s.checkpoints.catalog.name(), ErrCatalog)
	}
	if err != nil {
		return err
	}
	list, end, err := readCatalog(f)
	for _, h := range list {
		if err == nil {
			err = s.loadBatch(h)
		}
	}
	if err != nil {
		f.Close()
		return fmt.Errorf("read %s: %w", s.checkpoints.catalog.name(), err)
	}
	for _, g := range s.groups.all {
		g.forgetIfAhead()
	}
	last := list[len(list)-1]
	c := &s.checkpoints.catalog
	c.f, c.end, c.base = f, end, list[0].len
	c.growAhead()
	s.checkpoints.done, s.checkpoints.doneCut = last.checkpoint, last.cut
	c.tagged = last.tag != 0
	s.doubt.records.Store(last.doubt)
	s.reach.wanted.Store(c.tagged || last.doubt)
	return s.loadReach()
}

// loadBatch applies a batch's records. They passed a checksum: what does not
// parse was written by something else than this program.
func (s *Store) loadBatch(h catalogBatch) error {
	if h.tag != 0 && h.tag != s.tag {
		return fmt.Errorf("it belongs to another drive: %w", ErrCatalog)
	}
	for b := h.records; len(b) > 0; {
		n, err := s.loadRecord(b)
		if err != nil {
			return fmt.Errorf("checkpoint %d: %w", h.checkpoint, err)
		}
		b = b[n:]
	}
	return nil
}

func (s *Store) loadRecord(b []byte) (int, error) {
	if len(b) < catGoneSize {
		return 0, ErrFormat
	}
	id := GroupID(binary.LittleEndian.Uint32(b[4:]))
	key := Key(binary.LittleEndian.Uint64(b[8:]))
	switch b[0] {
	case catObject, catHinted:
		size := catObjectSize
		if b[0] == catHinted {
			size += hintSize
		}
		if len(b) < size {
			return 0, ErrFormat
		}
		g := s.groupLocked(id)
		o := g.objects[key]
		if o == nil {
			o = &object{g: g, key: key}
			g.objects[key] = o
		}
		o.version = Number{binary.LittleEndian.Uint64(b[16:]), binary.LittleEndian.Uint64(b[24:])}
		o.checkpoint = binary.LittleEndian.Uint64(b[32:])
		o.birth = binary.LittleEndian.Uint64(b[40:])
		o.sum = binary.LittleEndian.Uint32(b[48:])
		if o.hint = (layerHint{}); b[0] == catHinted {
			o.hint = parseHint(b[catObjectSize:])
			s.hints.Store(true)
		}
		o.setAnnex(nil)
		if o.chores = 0; b[1]&2 != 0 {
			o.addChores(chores(b[2]) & choresAll)
		} else {
			o.addChores(choreSpace | choreOrder)
		}
		o.damagedInCatalog = b[1]&1 != 0
		if damaged := b[1]&1 != 0; damaged != o.damaged {
			o.damaged = damaged
			if damaged {
				g.suspects++
				s.counters.damaged.Add(1)
				s.revisit(o)
			} else {
				g.suspects--
				s.counters.damaged.Add(-1)
			}
		}
		return size, nil
	case catObjectGone:
		g := s.groupLocked(id)
		if o := g.objects[key]; o != nil && o.damaged {
			g.suspects--
			s.counters.damaged.Add(-1)
		}
		if o := g.objects[key]; o != nil {
			o.setAnnex(nil)
		}
		delete(g.objects, key)
		return catGoneSize, nil
	case catAnnex:
		return s.loadAnnex(s.groupLocked(id), key, b)
	case catGroup:
		return s.groupLocked(id).loadState(b)
	case catEncoded:
		return s.groupLocked(id).loadEncodedUsage(b)
	case catFlushed:
		return s.groupLocked(id).loadFlushed(b)
	case catGroupGone:
		s.groupLocked(id).forgetAnnexes()
		delete(s.groups.all, id)
		return catGoneSize, nil
	}
	return 0, ErrFormat
}

// loadState is appendRecord's inverse.
func (g *Group) loadState(b []byte) (int, error) {
	if len(b) < catGroupSize {
		return 0, ErrFormat
	}
	terms := int(binary.LittleEndian.Uint16(b[2:]))
	used := int(binary.LittleEndian.Uint32(b[24:]))
	n := catGroupSize + 16*terms + catUsageSize*used
	if len(b) < n {
		return 0, ErrFormat
	}
	g.syncing, g.anyNext, g.miscounted, g.hidesChanges = b[1]&1 != 0, b[1]&2 != 0, b[1]&4 != 0, b[1]&8 != 0
	g.last = Number{binary.LittleEndian.Uint64(b[8:]), binary.LittleEndian.Uint64(b[16:])}
	g.terms, g.flushed = nil, Number{}
	at := catGroupSize
	for range terms {
		g.terms = append(g.terms, Number{binary.LittleEndian.Uint64(b[at:]), binary.LittleEndian.Uint64(b[at+8:])})
		at += 16
	}
	g.usage = make(map[Vid]*Usage, used)
	for range used {
		g.usage[binary.LittleEndian.Uint32(b[at:])] = &Usage{
			Gen:     binary.LittleEndian.Uint64(b[at+8:]),
			Objects: int64(binary.LittleEndian.Uint64(b[at+16:])),
			Present: int64(binary.LittleEndian.Uint64(b[at+24:])),
			Zero:    int64(binary.LittleEndian.Uint64(b[at+32:])),
			Bad:     int64(binary.LittleEndian.Uint64(b[at+40:])),
		}
		at += catUsageSize
	}
	return n, nil
}

// append makes a checkpoint's batch durable. That is the checkpoint.
func (c *catalog) append(b []byte) error {
	b = endBatch(b, c.end)
	if _, err := c.f.WriteAt(b, c.end); err != nil {
		return err
	}
	if err := c.f.Datasync(); err != nil {
		return c.disk.fail("sync catalog", err)
	}
	c.end += int64(len(b))
	return nil
}

// replace puts a new first batch in the file's place.
func (c *catalog) replace(b []byte) error {
	tmp := c.name() + ".new"
	c.fs.Remove(tmp)
	f, err := c.fs.Create(tmp)
	if err != nil {
		return err
	}
	b = endBatch(b, 0)
	next := *c
	next.f, next.end, next.base = f, int64(len(b)), int64(len(b))
	vfs.WriteInPlace(f)
	if _, err = f.WriteAt(b, 0); err == nil {
		next.growAhead()
		err = f.Datasync()
	}
	if err == nil {
		err = c.fs.Rename(tmp, c.name())
	}
	if err != nil {
		f.Close()
		c.fs.Remove(tmp)
		return err
	}
	if err := c.fs.SyncDir(c.dir); err != nil {
		f.Close()
		return c.disk.fail("sync catalog's name", err)
	}
	if c.f != nil {
		c.f.Close()
	}
	*c = next
	return nil
}

// catalogSlack is how much a catalog grows before it is written anew.
const catalogSlack = 4 << 20

// isFull says that the file is to be written anew.
func (c *catalog) isFull() bool { return c.end > c.fullSize() }

func (c *catalog) fullSize() int64 { return 2*c.base + catalogSlack }

// growAhead gives the file the space that it will need, so that a checkpoint
// can still be committed when there is no room any more. Without that it
// grows as it is written.
func (c *catalog) growAhead() { _ = vfs.AllocateAhead(c.f, c.fullSize()) }

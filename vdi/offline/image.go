package offline

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	blockSize  = objstore.BlockSize
	objectSize = objstore.ObjectSize
)

// ErrMissing means that the directories do not hold some of a VDI's data.
var ErrMissing = errors.New("data is missing")

// Gap is a range of a VDI that cannot be read. As an error it is ErrMissing and syscall.EIO.
type Gap struct {
	Offset, Length int64
	Cause          error
}

func (g *Gap) Error() string {
	return fmt.Sprintf("%d bytes at offset %d are missing: %v", g.Length, g.Offset, g.Cause)
}

// Is hides the kind of the cause, so that a lost file is not taken for a VDI that does not exist.
func (g *Gap) Is(target error) bool { return target == ErrMissing || target == syscall.EIO }

// Options say how a VDI is read. With the zero value, a read returns what the cluster would have
// returned, or an error.
type Options struct {
	// Keys unlock an encrypted VDI.
	Keys client.Keys
	// Stale accepts data that may be out of date: stale copies, and a VDI without the layers that
	// are newer than the map. The image may then mix different times.
	Stale bool
	// Holes, if set, makes missing data read as zeros, and is told each such range. It may be
	// called concurrently. A VDI with stale groups also needs Stale.
	Holes func(Gap)
	// Layers are the vids of layers that the map does not know, to be read as parts of the VDI.
	Layers []uint32
}

// Image is a VDI or a snapshot that is open for reading. It is valid until its View is closed. Its
// methods may be called concurrently.
type Image struct {
	view    *View
	vdi     *state.VDI
	m       *state.Map
	size    int64
	options Options
	cipher  client.Cipher // nil: the VDI is not encrypted
	lineage *lineage
	fills   []*state.VDI // under the VDI, the nearest first
	groups  []group      // by their index in the pool
}

// group is where an Image finds the objects of one placement group.
type group struct {
	id     state.GroupID
	copies []replica
	// moved are current copies in other pools that have some of the VDI, while the map has not seen
	// the group switch (R25).
	moved []replica
}

// Open opens a VDI, or with snap one of its snapshots. Missing groups do not make it fail: they
// fail the reads that need them, and Health lists them beforehand.
func (v *View) Open(ctx context.Context, name, snap string, o Options) (*Image, error) {
	x, err := v.Lookup(name, snap)
	if err != nil {
		return nil, err
	}
	size, err := v.sizeWith(x, o.Layers)
	if err != nil {
		return nil, err
	}
	if newer := v.newerLayers(x); len(newer) > 0 && len(o.Layers) == 0 && !o.Stale {
		return nil, fmt.Errorf("%w: layer %06x is newer than the cluster map and may hold later writes; add it with --layer %06[2]x, or leave it out with --stale",
			ErrMissing, newer[0].Vid)
	}
	if v.mapLags && len(o.Layers) == 0 && !o.Stale {
		return nil, fmt.Errorf("%w: the cluster went on after its map in %s ends, so copies that seem current may lack writes; "+
			"add the first directory of the node that stopped last, or use --stale", ErrMissing, v.MapSource().Dir)
	}
	if h := v.Health(x); len(h.Stale) > 0 && o.Holes != nil && !o.Stale { // zeros would replace data that exists
		return nil, fmt.Errorf("%w: %d of its %d placement groups have only out-of-date copies: use --stale together with --holes", ErrMissing, len(h.Stale), h.Groups)
	}
	im := &Image{view: v, vdi: x, m: v.m, size: int64(size), options: o, lineage: v.lineageOf(x, o.Layers), fills: v.m.FillsUnder(x)}
	if o.Keys != nil {
		if im.cipher, err = o.Keys.Unlock(ctx, x); err != nil {
			return nil, &client.KeyError{Cause: err}
		}
	}
	if x.Encryption != nil && im.cipher == nil {
		return nil, &client.KeyError{Cause: fmt.Errorf("it is encrypted with key %s, and no key was given", x.Encryption.Key)}
	}
	for i := range v.m.Pool(x.Pool).PGs {
		id := v.m.Home(x, i)
		im.groups = append(im.groups, group{id: id, copies: v.copiesFor(x, id)})
	}
	im.findMoved(v)
	return im, nil
}

func (im *Image) findMoved(v *View) {
	for id, list := range v.copies {
		if id.Index() >= len(im.groups) || list[0].rating != current || list[0].data == nil {
			continue
		}
		if g := &im.groups[id.Index()]; id != g.id && g.id.Pool() == im.vdi.Pool {
			for vid, u := range list[0].data.UsedAll {
				if im.lineage.chain[objstore.VidGen{Vid: vid, Gen: u.Gen}] {
					g.moved = append(g.moved, list[0])
					break
				}
			}
		}
	}
}

// VDI is the image's entry in the map.
func (im *Image) VDI() *state.VDI { return im.vdi }

// Size is the image's size in bytes.
func (im *Image) Size() int64 { return im.size }

// object is one copy of an object, as an Image reads it.
type object struct {
	drive *drive
	data  *objstore.Group
	key   objstore.Key
	chain []objstore.VidGen // empty: the object reads as zeros
	// later is the copy in which the object was written off, if data has its former file.
	later *objstore.Group
}

func (im *Image) read(o object, first int, dst []byte) error {
	if err := o.checkUnchanged(first, len(dst)/blockSize); err != nil {
		return err
	}
	if err := im.checkFilled(o, first, len(dst)/blockSize); err != nil {
		return err
	}
	if len(o.chain) == 0 {
		clear(dst)
		return nil
	}
	err := o.data.Read(o.key, o.chain, first, len(dst)/blockSize, dst, nil, false)
	if errors.Is(err, objstore.ErrEncoded) {
		return im.view.readEncoded(o, first, dst)
	}
	return err
}

// checkFilled refuses blocks that a restore or an import had not brought yet (F6). With a count of
// 0 it refuses an object of which nothing was brought or written.
func (im *Image) checkFilled(o object, first, count int) error {
	at := slices.IndexFunc(im.fills, func(f *state.VDI) bool { return f.Fill.Pending.Has(o.key.Index()) })
	if at < 0 {
		return nil
	}
	fill := im.fills[at]
	upper := slices.DeleteFunc(slices.Clone(o.chain), func(l objstore.VidGen) bool { return l.Gen < fill.Gen })
	lacks := len(upper) == 0
	if !lacks && count > 0 {
		err := o.data.Extents(o.key, upper, first, count, func(_, _ int, st objstore.State, _ objstore.Vid) { lacks = lacks || st == objstore.Absent })
		if err != nil {
			return err
		}
	}
	if lacks {
		return fmt.Errorf("it had not been copied from %s yet", fill.Fill.Source)
	}
	return nil
}

// sources yields the copies that an object may be read from, the best first, or the reasons why
// they cannot be used. It yields at least once.
func (im *Image) sources(index uint32) iter.Seq2[object, error] {
	return func(yield func(object, error) bool) {
		key := objstore.MakeKey(im.vdi.Root, index)
		g := &im.groups[state.GroupOf(im.m.Pool(im.vdi.Pool), im.vdi.Root, index).Index()]
		switch {
		case len(g.copies) == 0:
			yield(object{}, fmt.Errorf("no directory has a copy of placement group %x", uint32(g.id)))
			return
		case !g.copies[0].trusted() && !im.options.Stale:
			yield(object{}, fmt.Errorf("the only copies of placement group %x are stale", uint32(g.id)))
			return
		}
		best := g.copies[0]
		if o, ok := im.movedObject(g, key); ok {
			yield(o, nil)
			return
		}
		for _, r := range g.copies {
			if best.trusted() && !r.trusted() {
				if !sameVersion(best, r, key) {
					continue
				}
				r.rating = best.rating // equal versions are equal bytes (store rule 10)
			}
			if !yield(im.objectIn(r, key)) {
				return
			}
			if o, ok := im.formerIn(r, key); ok && !yield(o, nil) {
				return
			}
		}
	}
}

func sameVersion(a, b replica, key objstore.Key) bool {
	if a.data == nil || b.data == nil {
		return false
	}
	version := a.data.VersionOf(key)
	return !version.IsZero() && version == b.data.VersionOf(key)
}

func (im *Image) objectIn(r replica, key objstore.Key) (object, error) {
	o := object{drive: r.drive, data: r.data, key: key}
	if r.data == nil {
		return o, im.checkFilled(o, 0, 0)
	}
	layers, err := r.data.Layers(key)
	if err == nil && len(layers) == 0 && r.rating == partial {
		err = fmt.Errorf("its copy of placement group %x is partial", uint32(r.data.ID()))
	}
	if err == nil {
		o.chain, err = im.lineage.through(layers, r.rating == current)
	}
	if err != nil {
		return o, fmt.Errorf("%s: %w", r.drive.Path, err)
	}
	return o, im.checkFilled(o, 0, 0)
}

// movedObject finds an object that has changed its group after the map ends. The old group frees an
// object only when the new one has all of it (R25). So if another pool has data in a layer that the
// old group lacks, that pool has the object.
func (im *Image) movedObject(g *group, key objstore.Key) (object, bool) {
	for _, r := range g.moved {
		there, err := im.objectIn(r, key)
		here, hereErr := im.objectIn(g.copies[0], key)
		if err != nil || hereErr != nil {
			continue
		}
		for _, l := range there.chain {
			if slices.Contains(here.chain, l) {
				continue
			}
			if empty, err := r.data.Empty(key, []objstore.VidGen{l}, 0, objstore.BlocksPerObject); err == nil && !empty {
				return there, true
			}
		}
	}
	return object{}, false
}

// ReadAt implements io.ReaderAt. Every block is verified. Missing data gives a *Gap.
func (im *Image) ReadAt(p []byte, off int64) (n int, err error) {
	if off < 0 {
		return 0, fmt.Errorf("read at offset %d: %w", off, fs.ErrInvalid)
	}
	for n < len(p) {
		at := off + int64(n)
		if at >= im.size {
			return n, io.EOF
		}
		part := p[n:][:min(int64(len(p)-n), im.size-at, objectSize-at%objectSize)]
		if err := im.readPart(part, at); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// readPart reads any range within one object.
func (im *Image) readPart(p []byte, off int64) error {
	skip := int(off % blockSize)
	if skip == 0 && len(p)%blockSize == 0 {
		return im.readBlocks(p, off)
	}
	blocks := make([]byte, (skip+len(p)+blockSize-1)/blockSize*blockSize)
	err := im.readBlocks(blocks, off-int64(skip))
	copy(p, blocks[skip:])
	return err
}

// readBlocks reads whole blocks within one object. If no copy has all of them, it reads the two
// halves separately: copies have their bad blocks in different places.
func (im *Image) readBlocks(p []byte, off int64) error {
	var cause error
	readable := false
	for o, err := range im.sources(uint32(off / objectSize)) {
		if err == nil {
			if err = im.read(o, int(off%objectSize/blockSize), p); err == nil {
				im.decrypt(p, off)
				return nil
			}
			readable = true
		}
		cause = cmp.Or(cause, err)
	}
	if half := len(p) / blockSize / 2 * blockSize; readable && half > 0 {
		if err := im.readBlocks(p[:half], off); err != nil {
			clear(p[half:])
			return err
		}
		return im.readBlocks(p[half:], off+int64(half))
	}
	clear(p)
	gap := Gap{Offset: off, Length: min(int64(len(p)), im.size-off), Cause: cause}
	if im.options.Holes == nil {
		return &gap
	}
	im.options.Holes(gap)
	return nil
}

var zeroBlock [blockSize]byte

// decrypt decrypts blocks in place. A stored block of zeros is a hole, as in package client.
func (im *Image) decrypt(p []byte, off int64) {
	for at := 0; im.cipher != nil && at < len(p); at += blockSize {
		if block := p[at : at+blockSize]; !bytes.Equal(block, zeroBlock[:]) {
			im.cipher.Decrypt(block, uint64(off+int64(at))/blockSize)
		}
	}
}

// Extent is a range of an Image.
type Extent struct {
	Offset, Length int64
	Zero           bool  // it reads as zeros, because nothing is stored there
	Missing        error // why no copy of its object can be used; nil: one can
}

// Extents yields consecutive ranges that cover n bytes from off, or up to the image's end. None
// crosses an object's boundary. It reads no data, so bad blocks count as data.
func (im *Image) Extents(off, n int64) iter.Seq[Extent] {
	return func(yield func(Extent) bool) {
		for at, end := max(off, 0), min(off+n, im.size); at < end; {
			base := at - at%objectSize
			for _, e := range im.objectExtents(base) {
				if to := min(e.Offset+e.Length, end); to > at {
					e.Offset, e.Length, at = at, to-at, to
					if !yield(e) {
						return
					}
				}
			}
		}
	}
}

// objectExtents describes the whole object that begins at base.
func (im *Image) objectExtents(base int64) (list []Extent) {
	var cause error
	for o, err := range im.sources(uint32(base / objectSize)) {
		if err == nil && (o.later != nil || im.checkFilled(o, 0, objstore.BlocksPerObject) != nil) { // reads find the gaps
			return []Extent{{Offset: base, Length: objectSize}}
		}
		if err == nil && len(o.chain) == 0 {
			return []Extent{{Offset: base, Length: objectSize, Zero: true}}
		}
		if err == nil {
			list = nil
			err = o.data.Extents(o.key, o.chain, 0, objstore.BlocksPerObject, func(first, count int, st objstore.State, _ objstore.Vid) {
				e := Extent{Offset: base + int64(first)*blockSize, Length: int64(count) * blockSize, Zero: st == objstore.Absent || st == objstore.Zero}
				if last := len(list) - 1; last >= 0 && list[last].Zero == e.Zero {
					list[last].Length += e.Length
				} else {
					list = append(list, e)
				}
			})
		}
		if err == nil {
			return list
		}
		cause = cmp.Or(cause, err)
	}
	return []Extent{{Offset: base, Length: objectSize, Missing: cause}}
}
